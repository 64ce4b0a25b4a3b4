/* call.h: what every call has: an id, one timer, and a result that is reported once. */
#ifndef KHO_CLIENT_BASE_CALL_H
#define KHO_CLIENT_BASE_CALL_H

#include "client/base/result.h"

struct call;

/* What a kind of call does. Every member but `timer`, `cancel` and `release` may be NULL. */
struct call_kind {
    /* call_timer_set()'s moment has come (once: set it anew). Past the deadline it must end the
     * call. */
    void (*timer)(struct client *client, struct call *call, struct kho_now now);
    /* The caller asked: must end the call, with KHO_ECANCELED, within this function. */
    void (*cancel)(struct client *client, struct call *call, struct kho_now now);
    /* A newer map is in force. Requests under way have ended with KHO_EEPOCHOLD before. */
    void (*map_changed)(struct client *client, struct call *call, struct kho_now now);
    bool older_will_do; /* where most nodes still serve the map in force (epoch.h) */
    /* Frees the call. Its done was delivered (or the client is destroyed); requests of its own that
     * are still under way must be dropped here with request_drop(). */
    void (*release)(struct client *client, struct call *call);
};

/* Do calls of the kind want the newest map at once? */
static inline bool call_wants_newest(const struct call_kind *kind)
{
    return kind->map_changed != NULL && !kind->older_will_do;
}

/* The base of every call: embedded first in its kind's struct, which the kind allocates and fills
 * before call_begin(). */
struct call {
    struct queue link; /* client->calls while under way, then ended, then told, then nowhere */
    const struct call_kind *kind;
    uint32_t slot;           /* in client->call_table */
    struct queue timer_link; /* in client->timers.run, or alone */
    uint32_t timer_index;    /* in client->timers.heap; UINT32_MAX: it isn't there */
    uint64_t timer_ns;       /* CLIENT_NEVER: none is set */
    uint64_t deadline_ns;    /* CLIENT_NEVER: none (repair) */
    bool ended;
    bool lasting; /* release doesn't free it yet: it calls call_forget itself when it does */
    struct client_done done; /* filled by the kind before call_end() */
};

/* Takes a call under way: gives it its id (done.call), verb, context, deadline (ms from now, a day
 * at most; 0: the option's) and sets its timer to the deadline. 0, -ENOMEM, or KHO_ECLOSED when the
 * client is closing: then nothing happened and the caller frees it. */
int call_begin(struct client *client, struct call *call, const struct call_kind *kind,
               enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now);
/* Like call_begin(), for a call that is the first member of a block from client_allocate(). Frees
 * the block on failure. On success, stores the id in `ret_call` unless that is NULL. */
int call_submit(struct client *client, struct call *call, const struct call_kind *kind,
                enum client_verb verb, uint32_t deadline_ms, void *context, struct kho_now now,
                kho_call_id *ret_call);
/* The `release` of a call that owns nothing but such a block. */
void call_free(struct client *client, struct call *call);
/* Sets (CLIENT_NEVER: clears) the one timer. Never fails: call_begin reserved its place. */
void call_timer_set(struct client *client, struct call *call, uint64_t mono_ns);
/* The call is over: its done goes out with this status after the step. Exactly once. */
void call_end(struct client *client, struct call *call, int status);
/* Gives back the id and the timer's place; done for all but lasting calls before release. */
void call_forget(struct client *client, struct call *call);
/* Cancels the call with this id. Does nothing if there is no such call, or if it has ended. */
void call_cancel(struct client *client, kho_call_id id, struct kho_now now);
/* The done of a call that has ended and isn't told yet, or NULL. */
struct client_done *call_untold(struct client *client, kho_call_id id);
/* Hands out a done before the end (repair's progress): `done` is copied; last is made false. It is
 * dropped silently when memory is short. */
void call_progress(struct client *client, struct call *call);

/* For client.c. */
void call_timers_run(struct client *client, struct kho_now now);
uint64_t call_timers_next(const struct client *client);

#endif
