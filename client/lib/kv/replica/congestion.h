/* congestion.h: keeps the calls that a link or a shard cannot take yet in the client (R18).
 *
 * Each session has a congestion window (congestion_window.h) for reads, and one for writes. Their
 * load is the replica ops that the shard has not answered, even if their key ops have ended,
 * because the shard must still work through those. An overloaded shard thus holds back no call of
 * another. Each request of a write counts with the value, which is about to follow.
 *
 * A key op starts only if a quorum of its replicas has room. Otherwise it is held. Once it has
 * started, it sends whatever it needs to finish. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_CONGESTION_H
#define KHO_CLIENT_LIB_KV_REPLICA_CONGESTION_H

#include "client/lib/kv/state/types.h"

/* A call of up to this many items is of use only as a whole, so its held key ops start together. */
enum { CONGESTION_SMALL_CALL_MAX = 64 };

/* --- The windows ------------------------------------------------------------------------------ */

/* Returns the window in which the op's request counts. */
static inline enum traffic congestion_traffic(const struct replica_op *replica_op)
{
    bool writes = replica_op->kind == REPLICA_OP_PREPARE || replica_op->kind == REPLICA_OP_WRITE ||
                  kv_call_is_write(replica_op->key_op->call);
    return writes ? TRAFFIC_WRITES : TRAFFIC_READS;
}

/* Returns what a request of the key op adds to the load of that window. Small requests can pass a
 * large value on the way (send.c), so one such value must not fill an open window. */
static inline uint32_t congestion_bytes(const struct key_op *key_op, enum traffic traffic)
{
    uint32_t value_len = traffic == TRAFFIC_WRITES ? key_op->record.stored_len : 0;
    return (uint32_t)kho_min(WINDOW_REQUEST_BYTES + value_len, WINDOW_OPEN_BYTES / 2);
}

/* Adds a new request to its window's load, and sets the op's `load`. */
static inline void congestion_load(struct client *client, struct replica_op *replica_op,
                                   struct kho_now now)
{
    enum traffic traffic = congestion_traffic(replica_op);
    struct congestion_window *window = &replica_op->session->windows[traffic];
    replica_op->load = congestion_bytes(replica_op->key_op, traffic);
    window->load += replica_op->load;

    /* A window with a lower limit was noted when it got that. */
    if (window->load >= WINDOW_OPEN_BYTES)
        held_key_ops_note_window(&client->held, window, now.mono_ns);
}

/* Subtracts requests that were answered, lost, or withdrawn before they were sent. */
static inline void congestion_unload(struct session *session, enum traffic traffic, uint64_t load)
{
    KHO_ASSERT(session->windows[traffic].load >= load);
    session->windows[traffic].load -= load;
}

/* Returns true if some window may be full or limited. Otherwise no key op needs to be held. */
static inline bool congestion_possible(const struct client *client, struct kho_now now)
{
    return now.mono_ns < client->held.possible_until_ns;
}

/* Returns true if first rounds of this kind must not be sent yet, because one was shed. */
static inline bool congestion_pauses(const struct session *session, enum replica_op_kind kind)
{
    return session->windows[kind == REPLICA_OP_PREPARE ? TRAFFIC_WRITES : TRAFFIC_READS].retry_ns !=
           0;
}

/* Returns the attempt that the op's request belongs to. No caller waits for a catch-up, so it has
 * none. */
struct window_attempt congestion_attempt(const struct client *client,
                                         const struct replica_op *replica_op, struct kho_now now);
/* Returns how far ahead of the clock the key op should draw its ballot. */
uint64_t congestion_lead_ns(const struct client *client, const struct key_op *key_op,
                            struct kho_now now);

/* --- Holding key ops -------------------------------------------------------------------------- */

/* Holds a queued key op and returns true, unless it may start now. */
bool congestion_hold(struct client *client, struct key_op *key_op, struct kho_now now);
/* Holds a queued key op whose first round was shed. It goes before those that wait. */
void congestion_hold_again(struct client *client, struct key_op *key_op);
/* Returns the held key op that should start next, or NULL if none may. The caller dequeues it.
 * `skipped_queues` must be 0 in the first call of a step, and be passed on to the next ones. */
struct key_op *congestion_next(struct client *client, uint64_t *skipped_queues, struct kho_now now);
/* Returns true if a write whose turn has come in a late key queue must leave it to the next. */
bool congestion_must_give_way(const struct client *client, const struct key_op *key_op,
                              struct kho_now now);

/* --- Feedback --------------------------------------------------------------------------------- */

/* Notes that a running key op has got its quorum. */
void congestion_note_success(struct client *client, const struct key_op *key_op,
                             struct kho_now now);
/* Limits the key's next run (run.h) to the puts that fit into a quarter of a timeout, at the pace
 * of this write's proposal, which has succeeded or is given up. A shard works for each put of a
 * run, so an overloaded key's runs would otherwise grow until all of them end too late. */
void congestion_limit_runs(const struct client *client, struct key_op *key_op, struct kho_now now);
/* Notes that a call is about to end because it is cancelled, or because its deadline has passed. */
void congestion_note_failure(struct client *client, struct kv_call *call, bool cancelled,
                             struct kho_now now);
/* Notes that the replica has refused the op's proposal because of a higher promise. */
void congestion_note_overtaken(struct client *client, const struct replica_op *replica_op,
                               struct kho_now now);
/* Notes that the replica has shed the op's request. */
void congestion_note_shed(struct client *client, const struct replica_op *replica_op,
                          struct kho_now now);
/* Returns true if a key op whose request was shed should give way to others, instead of trying
 * again soon. It should if no replica works for it, or if it is unlikely to finish in time. */
bool congestion_should_yield(const struct client *client, const struct key_op *key_op,
                             struct kho_now now);

#endif
