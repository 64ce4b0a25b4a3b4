/* replica_op.h: the part of a key op that concerns one replica. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_OP_H
#define KHO_CLIENT_LIB_KV_REPLICA_OP_H

#include "client/lib/kv/state/types.h"

/* Queues a request of this kind for the replica, and withdraws any earlier one. */
void replica_op_submit(struct client *client, struct replica_op *replica_op,
                       enum replica_op_kind kind, struct kho_now now);
/* Withdraws the op's request. A response to it will be ignored. */
void replica_op_detach(struct client *client, struct replica_op *replica_op);
/* Notes that the request was packed into a send buffer. */
void replica_op_mark_sent(struct replica_op *replica_op);
/* Notes that the op was packed as entry `index` of a frame. */
void replica_op_sent(struct replica_op *replica_op, struct request_frame *frame, uint32_t index);
/* Returns the size of what precedes the record in a write, which is any attestations. */
uint32_t replica_op_preamble_size(const struct replica_op *replica_op);
/* Writes what precedes the record (see replica_op_preamble_size()), and returns its size. */
uint32_t replica_op_preamble_encode(const struct replica_op *replica_op, uint8_t *to);
/* Returns the flags of a frame that carries the op. */
static inline uint8_t replica_op_frame_flags(const struct replica_op *replica_op)
{
    return replica_op->attested ? KHO_FRAME_ATTESTED : 0;
}
/* Records why the replica could not serve the request, for the result's detail and for the node's
 * counters and events. It has no effect on how the key op continues. */
void replica_op_note_error(struct replica_op *replica_op, int status);

#endif
