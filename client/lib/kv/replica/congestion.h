/* congestion.h: keeps the calls that an overloaded shard cannot take in the client (R18).
 *
 * Each session has a congestion window (congestion_window.h) for reads, and one for writes. They
 * count the replica ops that the shard has not answered, even if their key ops have ended, because
 * the shard must still work through those. An overloaded shard thus holds back no call of another.
 *
 * A key op starts only if a quorum of its replicas has room. Otherwise it is held. Once it has
 * started, it sends whatever it needs to finish. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_CONGESTION_H
#define KHO_CLIENT_LIB_KV_REPLICA_CONGESTION_H

#include "client/lib/kv/state/types.h"

/* A call of up to this many items is of use only as a whole, so its held key ops start together. */
enum { CONGESTION_SMALL_CALL_MAX = 64 };

/* Returns the window in which requests of this kind count. */
static inline struct congestion_window *congestion_window_of(struct session *session,
                                                             enum replica_op_kind kind)
{
    bool writes = kind == REPLICA_OP_PREPARE || kind == REPLICA_OP_WRITE;
    return &session->windows[writes ? TRAFFIC_WRITES : TRAFFIC_READS];
}

/* Returns true if some window may have a limit. If none has, no key op needs to be held. */
static inline bool congestion_possible(const struct client *client, struct kho_now now)
{
    return now.mono_ns < client->held.limited_until_ns;
}

/* Returns true if the session's window has no room for another key op. */
bool congestion_window_is_full(const struct session *session, enum traffic traffic,
                               struct kho_now now);

/* Returns the timing of a running key op, for its requests. No caller waits for a catch-up, so it
 * has none. */
struct call_timing key_op_timing(const struct key_op *key_op);

/* --- Holding key ops -------------------------------------------------------------------------- */

/* Holds a queued key op and returns true, unless it may start now. */
bool congestion_hold(struct client *client, struct key_op *key_op, struct kho_now now);
/* Holds a queued key op whose first round was shed. It keeps its place before the later ones. */
void congestion_hold_again(struct client *client, struct key_op *key_op);
/* Returns the held key op that should start next, or NULL if none may. The caller dequeues it.
 * `skipped_queues` must be 0 in the first call of a step, and be passed on to the next ones. */
struct key_op *congestion_next(struct client *client, uint64_t *skipped_queues, struct kho_now now);

/* --- Feedback --------------------------------------------------------------------------------- */

/* Notes that a running key op has got its quorum. */
void congestion_note_success(struct client *client, const struct key_op *key_op,
                             struct kho_now now);
/* Notes that a key op is about to end because its deadline has passed. */
void congestion_note_timeout(struct client *client, const struct key_op *key_op,
                             struct kho_now now);
/* Notes that the replica has shed the op's request. */
void congestion_note_shed(struct client *client, const struct replica_op *replica_op,
                          struct kho_now now);
/* Returns true if a key op whose request was shed should give way to others, instead of trying
 * again soon. It should if no replica works for it, or if it is unlikely to finish in time. */
bool congestion_should_yield(const struct client *client, const struct key_op *key_op,
                             struct kho_now now);

#endif
