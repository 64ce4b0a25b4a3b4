/* verify.h: the calls that collect the digests of the replicas and compare them. */
#ifndef KHO_CLIENT_ADMIN_VERIFY_H
#define KHO_CLIENT_ADMIN_VERIFY_H

#include "client/base/result.h"

/* verb CLIENT_DIGESTS or CLIENT_VERIFY; collection NULL: all. */
int client_compare(struct client *client, enum client_verb verb, const char *collection,
                   uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call);

#endif
