/* key_op.h: the write path of a key op, and the steps that reads and writes share. */
#ifndef KHO_CLIENT_KV_KEY_OP_H
#define KHO_CLIENT_KV_KEY_OP_H

#include "client/kv/types.h"

/* Notes that a session has become unavailable (session_unavailable()). Each key op that uses it
 * continues with its other replicas, or ends if they cannot form a quorum. */
void key_ops_session_unavailable(struct client *client, struct session *session,
                                 struct kho_now now);
/* Starts a key op that is at the front of its key queue, or restarts it under a new map. */
void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Starts the key ops that reached the front of their key queue in this step. */
void key_ops_run_ready(struct client *client, struct kho_now now);
void key_op_end_read(struct client *client, struct key_op *key_op, int status);
/* Ends a key op with an error, such as a missed deadline, a cancellation or the lack of a quorum. A
 * write that some replica may have stored ends in doubt. It does nothing if the key op has already
 * ended. */
void key_op_abort(struct client *client, struct key_op *key_op, int status, struct kho_now now);
/* Stops sending an applied write to its lagging replicas. */
void key_op_retained_end(struct client *client, struct key_op *key_op);
/* Sends a retained write again after the map has changed. A retained write is applied, but some
 * replicas have not acknowledged it. It goes to all replicas, including those that already have
 * it. */
void key_op_retained_restart(struct client *client, struct key_op *key_op, struct kho_now now);
/* Returns true if some replica may have stored the write. */
bool key_op_may_be_stored(const struct key_op *key_op);
void key_op_probe_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_probe_response *response, bool suspect,
                           uint64_t wall_ms, struct kho_now now);
void key_op_write_response(struct client *client, struct replica_op *replica_op, int status,
                           struct kho_now now);
/* Ends the key op if too few replicas are left for a quorum. For a read, it also takes the next
 * action (reader_advance()). */
void key_op_check_quorum(struct client *client, struct key_op *key_op, struct kho_now now);

#endif
