/* verify.h: the calls that collect the digests of the replicas and compare them. */
#ifndef KHO_CLIENT_LIB_ADMIN_VERIFY_VERIFY_H
#define KHO_CLIENT_LIB_ADMIN_VERIFY_VERIFY_H

#include "client/lib/base/result.h"

/* Submits the call that `verb` names: CLIENT_DIGESTS or CLIENT_VERIFY. If `collection` is NULL, all
 * collections are included. */
int client_verify(struct client *client, enum client_verb verb, const char *collection,
                  uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call);

#endif
