/* key_op.h: starts and ends a key op, which is the part of a call that handles one key. */
#ifndef KHO_CLIENT_LIB_KV_KEY_OP_H
#define KHO_CLIENT_LIB_KV_KEY_OP_H

#include "client/lib/kv/state/types.h"

/* Notes that a session has become unavailable (session_unavailable()). Each key op that uses it
 * continues with its other replicas, or ends if they cannot form a quorum. */
void key_ops_session_unavailable(struct client *client, struct session *session,
                                 struct kho_now now);
/* Starts a key op that is at the front of its key queue, or restarts it under a new map. */
void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Withdraws the key op's requests, and forgets what its replicas have reported. */
void key_op_reset_replicas(struct client *client, struct key_op *key_op);
/* Ends a write whose record has reached the replicas in `acks`. The write continues in the
 * background while requests to other replicas are outstanding, or until its catch-up starts. */
void key_op_applied(struct client *client, struct key_op *key_op, struct kho_now now);
void key_op_end_read(struct client *client, struct key_op *key_op, int status);
/* Ends a key op with an error, such as a missed deadline, a cancellation or the lack of a quorum. A
 * write that some replica may have stored ends in doubt. It does nothing if the key op has already
 * ended. */
void key_op_abort(struct client *client, struct key_op *key_op, int status, struct kho_now now);
/* Handles a key op that the available replicas cannot complete. If a replica is unavailable only
 * because it is slow, the key op waits for it. Otherwise the key op is aborted with `status`. */
void key_op_fail(struct client *client, struct key_op *key_op, int status, struct kho_now now);
/* Stops sending an applied write to its lagging replicas. */
void key_op_retained_end(struct client *client, struct key_op *key_op);
/* Schedules a catch-up for a retained write, which cannot be sent in a new epoch (R8.6). */
void key_op_retained_restart(struct client *client, struct key_op *key_op, struct kho_now now);
/* Returns the number of replica ops that are waiting or in flight. */
uint32_t key_op_pending_replicas(const struct key_op *key_op);
/* Records a replica's response to a write. Returns false if the refusal was temporary, and the
 * request has been queued again. */
bool key_op_note_write(struct client *client, struct replica_op *replica_op, int status,
                       struct kho_now now);
/* Returns true if the key op is in the phase WRITE, and a replica may have stored its record. */
bool key_op_attempt_may_be_stored(const struct key_op *key_op);

static inline bool key_op_running(const struct key_op *key_op)
{
    return key_op->phase >= KEY_OP_QUERY && key_op->phase < KEY_OP_ENDED;
}
/* Sets the phase, and updates the call's `querying_count`. */
static inline void key_op_set_phase(struct client *client, struct key_op *key_op,
                                    enum key_op_phase phase)
{
    struct kv_call *call = key_op->call;
    call->querying_count += phase == KEY_OP_QUERY;
    if (key_op->phase == KEY_OP_QUERY && --call->querying_count == 0)
        client->writes_due = true;
    key_op->phase = (uint8_t)phase;
    if (key_op_running(key_op))
        return;
    write_window_leave(&client->write_window, key_op->window_period);
    key_op->window_period = 0;
}
/* Returns true if a replica may have stored an earlier attempt of the write. */
static inline bool key_op_in_doubt(const struct key_op *key_op)
{
    return key_op->doubt != DOUBT_NONE;
}

#endif
