/* verify.h: decides what a receipt proves, without a cluster (R14). */
#ifndef KHO_CLIENT_LIB_ERASURE_VERIFY_H
#define KHO_CLIENT_LIB_ERASURE_VERIFY_H

#include <internal/api/client.h>
#include <internal/proto/erasure.h>
#include <kho/erasure.h>

struct receipt;
struct receipt_slot;
struct map;

/* Works like kho_receipt_read, and verifies nothing if `crypto` is NULL. *ret_receipt is one
 * allocation from `heap`, or from malloc() if that is NULL, and has a copy of the bytes. Returns 0,
 * -ENOMEM, or KHO_ERECEIPT with a static text in *ret_reason. */
int receipt_verify(const struct crypto *crypto, const struct kho_heap *heap, const uint8_t *bytes,
                   size_t len, struct kho_receipt **ret_receipt, const char **ret_reason);

/* --- For the other files of this directory ---------------------------------------------------- */

/* Verifies a decoded receipt, and sets its state and nodes. Errors are as for receipt_verify(). */
int receipt_judge(const struct crypto *crypto, struct receipt *receipt, const char **ret_reason);
/* Checks that a statement of this kind may be stored in the slot of a shard. Call receipt_bind()
 * first. Errors are as for receipt_verify(). */
int receipt_check_statement(const struct crypto *crypto, const struct receipt *receipt,
                            uint32_t node, uint32_t shard, enum erasure_kind kind,
                            const uint8_t bytes[ERASURE_STATEMENT_SIZE], const char **ret_reason);
/* Returns true if the slot has no BOUNDARY statement, or its PROGRESS shows it to be outdated. */
bool receipt_needs_boundary(const struct receipt_slot *slot);
/* Returns 0 if the node with this incarnation is drained, -EBUSY if it is still a replica of some
 * partition, or -ENOENT if the map lacks it. */
int receipt_check_drained(const struct map *map, const struct kho_id *incarnation);

#endif
