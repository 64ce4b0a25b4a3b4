/* result.h: what the caller learns about a key op. Its replica ops must still be intact. */
#ifndef KHO_CLIENT_LIB_KV_RESULT_H
#define KHO_CLIENT_LIB_KV_RESULT_H

#include "client/lib/kv/state/types.h"

void result_set_version(struct key_op *key_op, struct version version);
/* Reports the caller's record as applied, even if the key op holds a later one. */
void result_set_applied(struct key_op *key_op);
/* Reports a write that has failed with `status`. */
void result_set_not_applied(struct client *client, struct key_op *key_op, int status);
/* Reports the key op's record if `status` is 0 or KHO_ENOTFOUND, and otherwise that error. */
void result_set_read(struct client *client, struct key_op *key_op, int status);
/* Counts an applied write that the client stops sending, although some replica lacks it. */
void result_count_abandoned(struct client *client, const struct key_op *key_op);
/* Returns a more specific error than `status` (such as KHO_EUNAVAILABLE) if there is one. That is
 * KHO_EDENIED if any replica has denied access. It is KHO_EAUDIT or a certificate or signature
 * error if the replicas with such errors are enough to prevent a quorum. At the deadline, it is the
 * error of an overloaded node that has refused the connection. */
int result_precise_status(const struct client *client, const struct key_op *key_op, int status);

#endif
