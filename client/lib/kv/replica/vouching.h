/* vouching.h: keeps the vouchers with which a service writes to a locked collection (R20).
 *
 * One voucher answers a whole PREPARE, so the key ops share it. A frame of writes carries each of
 * their vouchers once. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_VOUCHING_H
#define KHO_CLIENT_LIB_KV_REPLICA_VOUCHING_H

#include <internal/proto/voucher.h>

#include "client/lib/kv/state/types.h"

struct shared_voucher;

/* Begins a ballot that will propose `record`, and forgets the vouchers of earlier ones. Returns 0
 * or -ENOMEM. */
int vouching_begin(struct client *client, struct key_op *key_op, const struct record *record);
/* Returns the digest of that record. */
const uint8_t *vouching_digest(const struct key_op *key_op);
/* Frees what vouching_begin() has allocated for the call. */
void vouchings_free(struct client *client, struct kv_call *call);

/* Returns true if a PREPARE with `count` entries should take no more, because its voucher or its
 * records of `record_bytes` would not fit into one frame of writes. */
bool vouching_prepare_is_full(const struct client *client, uint32_t count, uint64_t record_bytes);

/* Returns a copy of `len` bytes with one reference, or NULL if memory runs out. */
struct shared_voucher *shared_voucher_create(struct client *client, const uint8_t *bytes,
                                             uint32_t len);
/* Gives up a reference. NULL is allowed. */
void shared_voucher_release(struct client *client, struct shared_voucher *voucher);
/* Keeps a reference to a voucher that lists the key op's current ballot. */
void vouching_add(struct key_op *key_op, struct shared_voucher *voucher);
/* Returns true if both key ops have the same vouchers, or need none. */
bool vouching_is_shared(const struct key_op *a, const struct key_op *b);

/* The vouchers of one frame. They are borrowed from its key ops. */
struct voucher_set {
    uint32_t count;
    const struct shared_voucher *items[ATTESTATIONS_PER_FRAME_MAX];
};

/* Returns the encoded size of the key op's vouchers, and writes them unless `to` is NULL. */
uint32_t vouching_encode(const struct key_op *key_op, uint8_t *to);
/* Works like request_frame_fits(), and adds the vouchers of `key_op` if the frame takes vouchers.
 */
bool vouching_frame_admit(struct request_frame *frame, const struct key_op *key_op, uint32_t bytes,
                          uint32_t label_bytes, uint32_t capacity);
/* Inserts the frame's vouchers before the `len` bytes of its entries. Returns the new length. */
uint32_t vouching_frame_finish(struct request_frame *frame, uint8_t *body, uint32_t len);

#endif
