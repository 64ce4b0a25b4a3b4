/* erase.h: the calls that erase records and advance a receipt. They work like kho_erase and
 * kho_receipt_advance. Both have the verb CLIENT_ERASE, and their result is the member `receipt` of
 * struct client_done. */
#ifndef KHO_CLIENT_LIB_ERASURE_ERASE_H
#define KHO_CLIENT_LIB_ERASURE_ERASE_H

#include <internal/api/erase_flags.h>

#include "client/lib/base/result.h"

/* With this flag, the call ends only once the clocks have passed its entries, as kho_erase does. A
 * test omits it to write at a moment at which another client could write too. */
enum { ERASE_AWAIT_CLOCKS = 1 << 30 };

int client_erase(struct client *client, const struct kho_erasure *erasure, uint32_t deadline_ms,
                 void *context, struct kho_now now, kho_call_id *ret_call);
int client_receipt_advance(struct client *client, const void *bytes, size_t len, unsigned flags,
                           uint32_t deadline_ms, void *context, struct kho_now now,
                           kho_call_id *ret_call);

#endif
