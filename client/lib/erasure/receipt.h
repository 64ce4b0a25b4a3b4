/* receipt.h: the format of a receipt (R14). All integers are little-endian.
 *
 * A receipt has a claim, which says what is erased, and evidence. The evidence is a signed map and
 * one slot per shard of that map. A slot stores the shard's two signed statements, BOUNDARY and
 * PROGRESS (proto/erasure.h).
 *
 * A shard signs the challenge of the request, but never sees the claim. The challenge of each
 * BOUNDARY is the SHA-256 of the claim. The challenge of each PROGRESS starts as that hash. For
 * each slot in turn, it is then replaced by the SHA-256 of itself and the slot's boundary. Every
 * byte except the slots' `cause` is therefore signed, and the format needs no checksum.
 *
 * The claim
 *   off len field
 *     0   8 the text "khorcpt" and a zero
 *     8   2 format       4
 *    10   2 separator    of the collection, or KHO_NO_SEPARATOR
 *    12   4 ledger       the id of the ledger that records the erasure, or 0 if it erases no key
 *    16  16 id           random
 *    32  16 cluster
 *    48  16 node         the incarnation of the one drained node that is erased, or zero
 *    64   8 time_ms      the cluster's time when the erasure began
 *    72   4 collection   its id; KHO_ALL if `node` is set, and there are then no entries
 *    76   2 part         the receipt covers only the keys in this part, counted from 0
 *    78   2 parts        into how many parts the keys are divided by hash; a power of two
 *    80   4 group_count
 *    84   4 key_count
 *    88  64 name         of the collection, NUL-padded
 *   152   2 copy_count
 *   154   2 objects      1 if the groups are the names of objects, and otherwise 0
 *   156   … copies       { id 4, separator 2 } for each other collection that is erased too
 *     …   … entries      { counter 8, writer 4, superseded 1, conditional 1, copy 2, key_len 2,
 *                        key } for each group and then for each key, both in the order of
 *                        key_list_order(). `copy` is 0 for `collection`, and for a group
 *
 * The evidence
 *     0  36 rules        the summary of the map's grants and limits (map_security.h)
 *    36   4 map_len
 *    40   … map          without its grants and limits
 *     …   … slots        { cause 4, boundary 224, progress 224 } for each shard of each node of the
 *                        map, in order. A missing statement is all zeros. `cause` is the error of
 *                        the latest request to the shard, or 0 */
#ifndef KHO_CLIENT_LIB_ERASURE_RECEIPT_H
#define KHO_CLIENT_LIB_ERASURE_RECEIPT_H

#include <internal/api/client.h>
#include <internal/proto/erasure.h>
#include <internal/proto/map.h>
#include <kho/erasure.h>

#define RECEIPT_COPY 6u

struct receipt_slot {
    uint8_t cause[4];
    uint8_t boundary[ERASURE_STATEMENT_SIZE], progress[ERASURE_STATEMENT_SIZE];
};

/* What a receipt says is erased. The copies and the entries are borrowed. */
struct receipt_claim {
    struct kho_id id, cluster, node;
    uint64_t time_ms;
    char name[KHO_NAME_MAX + 1];
    struct key_scheme scheme; /* `seed` and `partitions` come from the map */
    uint32_t ledger;
    const uint8_t *copies; /* still encoded; see receipt_scheme() */
    uint32_t copy_count;
    uint16_t part, parts;
    const struct kho_receipt_key *groups, *keys;
    uint32_t group_count, key_count;
    bool objects; /* each of `groups` is the name of an object, and selects only its keys */
};

/* A decoded receipt. One allocation contains this struct and everything that it points to. */
struct receipt {
    struct kho_receipt view; /* must be the first member; receipt_judge() completes it */
    struct receipt_claim claim;
    size_t claim_len;
    struct map map;
    struct receipt_slot *slots; /* part of view.bytes */
    uint32_t slot_count;
    struct kho_receipt_node *nodes;
    char current_name[KHO_NAME_MAX + 1], signer[KHO_PRINCIPAL_NAME_MAX + 1];

    /* The bodies of the BOUNDARY and PROGRESS requests. The subject of a request is the hash of it
     * that the shards sign. receipt_bind() sets these members. */
    uint8_t *boundary_request;
    uint32_t boundary_request_len;
    uint8_t progress_request[ERASURE_REQUEST_SIZE];
    uint8_t boundary_subject[CRYPTO_DIGEST_SIZE], progress_subject[CRYPTO_DIGEST_SIZE];
};

/* Returns true if the bytes start like a receipt of another format version. */
bool receipt_has_other_format(const uint8_t *bytes, size_t len);
/* Both functions allocate *ret_receipt from `heap`, or with malloc() if that is NULL or zeroed.
 * They return 0, -ENOMEM or KHO_ERECEIPT. A created receipt has no statements. */
int receipt_decode(const struct kho_heap *heap, const uint8_t *bytes, size_t len,
                   struct receipt **ret_receipt);
int receipt_create(const struct kho_heap *heap, const struct receipt_claim *claim,
                   const struct map *map, struct receipt **ret_receipt);
/* Frees a receipt that was allocated from `heap`. NULL is allowed. */
void receipt_destroy(const struct kho_heap *heap, struct receipt *receipt);

/* Builds the receipt's BOUNDARY and PROGRESS requests and their hashes, from its claim and the
 * boundaries that it has so far. Returns 0 or -ENOMEM. */
int receipt_bind(const struct crypto *crypto, struct receipt *receipt);

/* Returns the slot of a node's first shard. Its other shards follow. */
struct receipt_slot *receipt_slots(const struct receipt *receipt, uint32_t node);
/* Returns true if the claim needs statements from this node. */
bool receipt_concerns(const struct receipt_claim *claim, const struct map_node *node);
/* Keys are divided by hash into claim->parts parts. Returns true if `key` is in claim->part. */
bool receipt_part_has_key(const struct receipt_claim *claim, const void *key, size_t key_len);
/* Returns the key scheme of the claim's collection if `copy` is 0, or else of that copy. */
struct key_scheme receipt_scheme(const struct receipt_claim *claim, unsigned copy);

/* Returns true if the statement is present. A missing statement is all zeros. */
static inline bool receipt_is_present(const uint8_t statement[ERASURE_STATEMENT_SIZE])
{
    return statement[0] != 0 || memcmp(statement, statement + 1, ERASURE_STATEMENT_SIZE - 1) != 0;
}

#endif
