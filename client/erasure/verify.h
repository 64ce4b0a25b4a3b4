/* verify.h: decides what a receipt proves, without a cluster (R14). */
#ifndef KHO_CLIENT_ERASURE_VERIFY_H
#define KHO_CLIENT_ERASURE_VERIFY_H

#include <kho/erasure.h>
#include <proto/crypto.h>

/* Works like kho_receipt_read, and verifies nothing if `crypto` is NULL. *ret_receipt is one block
 * from `heap`, or from malloc() if that is NULL, and has a copy of the bytes. Returns 0, -ENOMEM,
 * or KHO_ERECEIPT with a static text in *ret_reason. */
int receipt_verify(const struct crypto *crypto, const struct kho_heap *heap, const uint8_t *bytes,
                   size_t len, struct kho_receipt **ret_receipt, const char **ret_reason);
/* Works like kho_receipt_erases. */
bool receipt_erases(const struct kho_receipt *receipt, const void *key, size_t key_len,
                    struct kho_version version);

#endif
