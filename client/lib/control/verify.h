/* verify.h: the call that collects the digests of the replicas and compares them. */
#ifndef KHO_CLIENT_LIB_CONTROL_VERIFY_H
#define KHO_CLIENT_LIB_CONTROL_VERIFY_H

#include "client/lib/base/result.h"

/* Implements kho_verify(). If `collection` is NULL, all collections are included. */
int client_verify(struct client *client, const char *collection, uint32_t deadline_ms,
                  void *context, struct kho_now now, kho_call_id *ret_call);

#endif
