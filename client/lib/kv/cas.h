/* cas.h: the entry points of the consensus protocol that reads and writes one key (R8). */
#ifndef KHO_CLIENT_LIB_KV_CAS_H
#define KHO_CLIENT_LIB_KV_CAS_H

#include "client/lib/kv/state/types.h"

/* Sets up the call's `proposers`. Returns 0 or -ENOMEM. */
int cas_bind(struct client *client, struct kv_call *call);
/* Starts a key op, or restarts it under a new map. Its replica ops must be newly initialised. */
void cas_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Must run before a running key op is aborted or restarted, while its replica ops are intact. For a
 * write, it restores the caller's record if a read has replaced it, and sets `sent_before` if a
 * replica may have stored that record. */
void cas_withdraw(struct key_op *key_op);
/* Continues the key ops whose pause (cas_sleep()) is over. The call's timer runs it. */
void cas_timer(struct client *client, struct kv_call *call, struct kho_now now);

/* Encodes the entry of a PREPARE request for one of the key op's replicas. */
void cas_prepare_encode(const struct key_op *key_op, uint8_t *to);

#endif
