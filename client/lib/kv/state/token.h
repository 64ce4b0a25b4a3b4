/* token.h: the token with which a caller retries a write that ended in doubt. */
#ifndef KHO_CLIENT_LIB_KV_STATE_TOKEN_H
#define KHO_CLIENT_LIB_KV_STATE_TOKEN_H

#include "client/lib/kv/state/types.h"

void token_make(const struct key_op *key_op, struct kho_token *ret);
/* Checks that the token belongs to this write, and stores its version in the key op. It replaces
 * the write's entry in the call's `conditions`, which must exist. Returns 0 or KHO_ETOKEN. */
int token_check(const struct kho_token *token, struct key_op *key_op);

#endif
