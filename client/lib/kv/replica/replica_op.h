/* replica_op.h: the part of a key op that concerns one replica. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_REPLICA_OP_H
#define KHO_CLIENT_LIB_KV_REPLICA_REPLICA_OP_H

#include "client/lib/kv/state/proposer.h"

/* Queues a request of this kind for the replica, and withdraws any earlier one. */
void replica_op_submit(struct client *client, struct replica_op *replica_op,
                       enum replica_op_kind kind, struct kho_now now);
/* Withdraws the op's request. A response to it will be ignored. */
void replica_op_detach(struct client *client, struct replica_op *replica_op);
/* Frees the op's request for a large value, and withdraws it unless it has ended. */
void replica_op_release_large(struct client *client, struct replica_op *replica_op);
/* Notes that the request was packed into a send buffer. */
void replica_op_mark_sent(struct replica_op *replica_op);
/* Moves the op from its session's queue to the end of a frame. */
void replica_op_sent(struct replica_op *replica_op, struct request_frame *frame);
/* Returns the size of what precedes the record in a write, which is any attestations, vouchers or
 * superseded puts. */
uint32_t replica_op_preamble_size(const struct replica_op *replica_op);
/* Writes what precedes the record (see replica_op_preamble_size()), and returns its size. */
uint32_t replica_op_preamble_encode(const struct replica_op *replica_op, uint8_t *to);
/* Returns how many entries for superseded puts (run.h) precede the op's own in a frame. */
static inline uint32_t replica_op_superseded(const struct replica_op *replica_op)
{
    return replica_op->kind == REPLICA_OP_WRITE ? ballot_superseded(replica_op->key_op) : 0;
}
/* Returns the most bytes that the labels of all these entries add to a frame. */
static inline uint32_t replica_op_label_bytes(const struct replica_op *replica_op)
{
    const struct key_op *key_op = replica_op->key_op;
    return label_size(&key_op->call->label) +
           (replica_op_superseded(replica_op) > 0 ? key_op->run->label_bytes : 0);
}
/* Returns the flags of a frame that carries the op. */
static inline uint8_t replica_op_frame_flags(const struct replica_op *replica_op)
{
    return (uint8_t)((replica_op->attested ? KHO_FRAME_ATTESTED : 0) |
                     (replica_op->vouched ? KHO_FRAME_VOUCHED : 0));
}
/* Records why the replica could not serve the request, for the result's detail and for the node's
 * counters and events. It does not advance the key op, but a ballot or a catch-up may later consult
 * the error. */
void replica_op_note_error(struct client *client, struct replica_op *replica_op, int status);
/* Sets aside a write that its shard has answered with KHO_EBUSY, until response_tick() repeats it.
 * The session's other requests go on meanwhile, so a delete or a get does not wait for it. */
void replica_op_defer(struct client *client, struct replica_op *replica_op, struct kho_now now);
/* Notes that the shard has stored or finally refused a write, which lets deferred ones follow. */
void replica_op_note_taken(const struct replica_op *replica_op);
/* Returns the deferred write that the caller must submit again now, or NULL (deferral.h). */
struct replica_op *replica_op_next_repeat(struct session *session, struct kho_now now);

/* Returns how long a session with requests in flight may be silent before it seems to have hung. */
static inline uint64_t replica_session_silence_ns(const struct client *client,
                                                  const struct session *session)
{
    return kho_max(client->hedge_ns, session->patience_ns);
}

/* Returns true if the session is healthy: it is up and available, its key ops are not paused, and
 * it does not seem to have hung. */
static inline bool replica_session_healthy(const struct client *client,
                                           const struct session *session, struct kho_now now)
{
    return session->state == SESSION_UP && !session->incarnation_mismatch &&
           !session->unavailable && session->paused_until_ns == 0 &&
           (session->inflight_count == 0 ||
            now.mono_ns - session->waiting_since_ns < replica_session_silence_ns(client, session));
}

/* --- All replicas of a key op ----------------------------------------------------------------- */

/* Gives the key op one replica op per replica of the current map. Returns false without memory. */
bool replica_ops_init(struct client *client, struct key_op *key_op, struct kho_now now);
/* Withdraws the key op's requests, and leaves it without replica ops. */
void replica_ops_fini(struct client *client, struct key_op *key_op);
/* Withdraws the key op's requests, and forgets what its replicas have reported. */
void replica_ops_reset(struct client *client, struct key_op *key_op);
void replica_ops_submit(struct client *client, struct key_op *key_op, enum replica_op_kind kind,
                        struct kho_now now);
/* Returns true if a request is waiting or in flight. */
bool replica_ops_outstanding(const struct key_op *key_op);
/* Makes the replicas that are merely slow available again. Returns true if there was one. */
bool replica_ops_require_slow(struct client *client, const struct key_op *key_op);

#endif
