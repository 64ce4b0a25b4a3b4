/* call.h: the state that every call has: an id, one timer, and a result that is reported once. */
#ifndef KHO_CLIENT_LIB_BASE_CALL_H
#define KHO_CLIENT_LIB_BASE_CALL_H

#include "client/lib/base/result.h"

struct call;

/* The callbacks of one kind of call. Only `timer`, `cancel` and `release` are required. */
struct call_kind {
    /* Runs once at the time given to call_timer_set(), and may set the timer again. If the deadline
     * has passed, it must end the call. The deadline may have been postponed meanwhile (bulk.h). */
    void (*timer)(struct client *client, struct call *call, struct kho_now now);
    /* Runs when the application cancels the call. It must end the call with KHO_ECANCELED before it
     * returns. */
    void (*cancel)(struct client *client, struct call *call, struct kho_now now);
    /* Runs when a newer map has become current. Requests in flight have already ended with
     * KHO_EEPOCHOLD. */
    void (*map_changed)(struct client *client, struct call *call, struct kho_now now);
    /* A call with a `map_changed` callback normally makes the client adopt a newer map at once. If
     * this is set, it does not: the client may keep the current map while most nodes still serve it
     * (rpc/epoch.h). */
    bool accepts_older_map;
    /* Frees the call after its result was delivered, or when the client is destroyed. It must drop
     * the call's requests that are still in flight with request_drop(). */
    void (*release)(struct client *client, struct call *call);
};

/* Returns true if calls of this kind need the client to adopt the newest map at once. */
static inline bool call_wants_newest(const struct call_kind *kind)
{
    return kind->map_changed != NULL && !kind->accepts_older_map;
}

/* The common part of every call. Each kind embeds it as the first member of its own struct, which
 * it allocates and fills in before call_begin(). */
struct call {
    /* Links the call into client->calls while it runs, then into client->ended and
     * client->deliverable. After delivery, the call is in no list. */
    struct queue link;
    const struct call_kind *kind;
    uint32_t slot;           /* index in client->call_table */
    struct queue timer_link; /* in client->timers.sorted, or in no list */
    uint32_t timer_index;    /* index in client->timers.heap, or UINT32_MAX */
    uint64_t timer_ns;       /* CLIENT_NEVER if no timer is set */
    uint64_t started_ns;
    uint64_t deadline_ns; /* CLIENT_NEVER if there is no deadline, as in a repair */
    bool ended;
    bool is_under_way; /* it starts in several parts, and the first has started (held_queue.h) */
    /* If set, the call keeps its id and may stay allocated after its result was delivered and
     * `release` has run. The code of its kind must then call call_unregister() before it frees the
     * call. */
    bool outlives_result;
    struct client_done done; /* the result; the kind's code fills it in before call_end() */
};

/* Returns the time from the call's submission to its deadline, but at most a day. */
static inline uint64_t call_timeout_ns(const struct call *call)
{
    uint64_t span_ns = call->deadline_ns - kho_min(call->started_ns, call->deadline_ns);
    return kho_min(span_ns, KHO_DEADLINE_MAX_MS * UINT64_C(1000000));
}

/* Starts a call. Assigns its id (done.call), verb, context and deadline, and sets its timer to the
 * deadline. `deadline_ms` counts from now and is capped at one day; 0 selects the client's default.
 * Returns 0, -ENOMEM, or KHO_ECLOSED if the client is closing. After an error nothing has changed,
 * and the caller frees the call. */
int call_begin(struct client *client, struct call *call, const struct call_kind *kind,
               enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now);
/* The part of call_begin() that gives a call its id and its timer. It works while the client is
 * closing, and links the call into no list. Returns 0 or -ENOMEM. */
int call_register(struct client *client, struct call *call, const struct call_kind *kind,
                  uint64_t deadline_ns, struct kho_now now);
/* Like call_begin(), for a call that is the first member of a struct from client_allocate(). Frees
 * that struct on failure. On success, stores the id in `ret_call` unless that is NULL. */
int call_submit(struct client *client, struct call *call, const struct call_kind *kind,
                enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now,
                kho_call_id *ret_call);
/* A `release` callback that only frees the call's struct, which came from client_allocate(). */
void call_free(struct client *client, struct call *call);
/* Sets the call's timer, or clears it if `mono_ns` is CLIENT_NEVER. It cannot fail, because
 * call_begin() has reserved the memory. */
void call_timer_set(struct client *client, struct call *call, uint64_t mono_ns);
/* Ends the call with `status`. The result is delivered after the current step. Each call is ended
 * exactly once. */
void call_end(struct client *client, struct call *call, int status);
/* Releases the call's id for reuse and clears its timer. It does not free the call. The client does
 * this before `release`, unless `outlives_result` is set. */
void call_unregister(struct client *client, struct call *call);
/* Cancels the call with this id. Does nothing if there is no such call, or if it has ended. */
void call_cancel(struct client *client, kho_call_id id, struct kho_now now);
/* Clears the timers of all calls and invalidates their ids, so that call_cancel() does nothing. The
 * calls can then be freed in any order. It is for client_destroy(). */
void calls_abandon(struct client *client);
/* Returns the result of a call that has ended but has not been delivered yet, or NULL. */
struct client_done *call_undelivered(struct client *client, kho_call_id id);
/* Queues a copy of `call->done`, with `last` set to false, as a progress report. Repair uses this.
 * The report is silently skipped if memory runs out. */
void call_progress(struct client *client, struct call *call);

/* For client.c: run the timers that are due, and return when the next one is due. */
void call_timers_run(struct client *client, struct kho_now now);
uint64_t call_timers_next(const struct client *client);

#endif
