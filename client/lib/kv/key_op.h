/* key_op.h: the inputs of a key op, which is the state machine that handles one key of a call.
 *
 * Any input may give the key op its result, and the last result ends the call. An input to a
 * retained key op may also free the call (lifetime.h). */
#ifndef KHO_CLIENT_LIB_KV_KEY_OP_H
#define KHO_CLIENT_LIB_KV_KEY_OP_H

#include "client/lib/kv/state/types.h"

/* Notes that the key op waits for its turn. The caller puts it into a queue (admission.h). */
void key_op_enqueue(struct client *client, struct key_op *key_op);
/* Takes a queued key op out of the queue that it waits in. */
void key_op_dequeue(struct key_op *key_op);
/* Takes a write whose turn has come out of its key queue, so that it never starts. If its caller
 * does not give up when expected, it ends soon afterwards with KHO_EUNAVAILABLE. */
void key_op_skip(struct client *client, struct key_op *key_op, struct kho_now now);
/* Lets a queued write keep its turn until `resume_ns`, when it becomes ready again. */
void key_op_pause(struct client *client, struct key_op *key_op, uint64_t resume_ns);
/* Starts a queued key op. A write must be at the front of its key queue. */
void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Ends a key op with an error, such as a missed deadline, a cancellation or the lack of a quorum. A
 * write that some replica may have stored ends in doubt. It does nothing if the key op already has
 * its result. */
void key_op_abort(struct client *client, struct key_op *key_op, int status);

/* Ends a retained write that all replicas have, or that a catch-up has taken over. */
void key_op_release(struct client *client, struct key_op *key_op);
/* Ends a retained write, and leaves its lagging replicas to repair. */
void key_op_abandon(struct client *client, struct key_op *key_op);

/* Withdraws the requests of a key op in any state, because the map is about to be replaced. */
void key_op_withdraw(struct client *client, struct key_op *key_op);
/* Continues a withdrawn key op under the new map. A running one starts again, and a retained one
 * gets a catch-up. */
void key_op_restart(struct client *client, struct key_op *key_op, struct kho_now now);

/* Examines the responses of a running or RETAINED key op again, as after a replica has failed. */
void key_op_advance(struct client *client, struct key_op *key_op, struct kho_now now);
/* Continues a running, paused or skipped key op whose `wake_ns` (proposer.h) has come. */
void key_op_on_timer(struct client *client, struct key_op *key_op, struct kho_now now);

/* Each request that is not withdrawn ends in one of the following events. Its replica op is idle by
 * then, and the response is borrowed. */

/* A replica has responded to a PROBE or a PREPARE. */
void key_op_on_version(struct client *client, struct replica_op *replica_op,
                       const struct version_response *response, struct kho_now now);
/* A replica has responded to a READ. */
void key_op_on_record(struct client *client, struct replica_op *replica_op,
                      const struct record_response *response, struct kho_now now);
/* A replica has acknowledged a proposal if `status` is 0, and else has finally refused it. */
void key_op_on_ack(struct client *client, struct replica_op *replica_op, int status,
                   struct kho_now now);
/* An overloaded replica has refused a PROBE, a PREPARE or a READ without executing it (R18). */
void key_op_on_shed(struct client *client, struct replica_op *replica_op, struct kho_now now);
/* The request or its response was lost, or the node cannot serve it at present. `status` is the
 * node's refusal of the whole frame, or else KHO_EUNAVAILABLE. */
void key_op_on_unanswered(struct client *client, struct replica_op *replica_op, int status,
                          struct kho_now now);

#endif
