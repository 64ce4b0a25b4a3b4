/* token.h: the token with which a caller retries a write that ended in doubt. */
#ifndef KHO_CLIENT_KV_TOKEN_H
#define KHO_CLIENT_KV_TOKEN_H

#include "client/kv/types.h"

void token_make(const struct item *item, struct kho_token *ret);
/* 0 with the version in the item, or KHO_ETOKEN. */
int token_check(const struct kho_token *token, struct item *item);

#endif
