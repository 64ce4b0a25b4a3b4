/* fake_receipt.h: makes receipts without a cluster, with the signatures of fake_crypto.h.
 *
 * A test describes a receipt, changes what it wants to forge, and builds it. Unchanged, the receipt
 * is complete: it erases two keys of one group, on three nodes with two shards each. */
#ifndef KHO_TESTS_LIB_FAKE_RECEIPT_H
#define KHO_TESTS_LIB_FAKE_RECEIPT_H

#include <internal/proto/map_signature.h>

#include "client/lib/erasure/receipt.h"
#include "tests/lib/fake_crypto.h"

enum { FAKE_RECEIPT_NODES = 3, FAKE_RECEIPT_SHARDS = 2, FAKE_RECEIPT_PARTITIONS = 8 };

#define FAKE_RECEIPT_MS UINT64_C(1800000000000)

/* The object points into itself, so it must not be copied. */
struct fake_receipt {
    struct fake_crypto admin, nodes[FAKE_RECEIPT_NODES];
    struct map_node map_nodes[FAKE_RECEIPT_NODES];
    struct map_collection collection;
    uint16_t table[FAKE_RECEIPT_PARTITIONS * 2];
    uint32_t since[FAKE_RECEIPT_PARTITIONS * 2];
    uint8_t lost[MAP_LOST]; /* listed if parts.security.lost_count is 1 */
    struct map_parts parts;
    struct kho_receipt_key group, keys[2];
    struct receipt_claim claim;
    /* If not NULL, it may change each statement before it is signed. */
    void (*edit)(struct erasure_statement *statement, uint32_t node);
};

/* The third node is drained. */
static inline void fake_receipt_init(struct fake_receipt *fake)
{
    const struct kho_version version = {version_counter_at(FAKE_RECEIPT_MS + 1), 7};
    *fake = (struct fake_receipt){
        .collection = {.name = "persons", .id = 1, .replicas = 2, .separator = '/', .since = 1},
        .group = {.key = "42", .key_len = 2},
        .keys = {{"42/name", 7, version, 0, 0, 0}, {"42/address", 10, version, 0, 0, 0}}};
    fake_crypto_init(&fake->admin, KHO_ROLE_ADMIN, "alice", 1);
    for (uint8_t i = 0; i < FAKE_RECEIPT_NODES; i++) {
        struct map_node *node = &fake->map_nodes[i];
        *node = (struct map_node){.name = {(char)('a' + i)},
                                  .incarnation = {{(uint8_t)(1 + i)}},
                                  .address = "127.0.0.1",
                                  .port = (uint16_t)(7700 + i),
                                  .shards = FAKE_RECEIPT_SHARDS,
                                  .weight = 1,
                                  .state = MAP_NODE_UP,
                                  .since = 1};
        fake_crypto_init(&fake->nodes[i], KHO_ROLE_NODE, node->name, 1);
        crypto_node_key_id(&fake->admin.crypto, fake->nodes[i].crypto.node_key, &node->key_id);
    }
    for (size_t i = 0; i < KHO_COUNT_OF(fake->table); i++) {
        fake->table[i] = i % 2;
        fake->since[i] = 1;
    }
    map_lost_directory_encode(&(struct kho_lost_directory){{9}, "old", 1}, fake->lost);
    fake->parts =
        (struct map_parts){.cluster = {{5}},
                           .epoch = 4,
                           .seed = 6,
                           .changed_ms = FAKE_RECEIPT_MS,
                           .partitions = FAKE_RECEIPT_PARTITIONS,
                           .replicas = 2,
                           .width = 2,
                           .node_count = FAKE_RECEIPT_NODES,
                           .collection_count = 1,
                           .nodes = fake->map_nodes,
                           .collections = &fake->collection,
                           .table = fake->table,
                           .since = fake->since,
                           .security = {.level = KHO_SECURITY_ENFORCED, .lost = fake->lost}};
    fake->claim = (struct receipt_claim){.id = {{8}},
                                         .cluster = fake->parts.cluster,
                                         .time_ms = FAKE_RECEIPT_MS,
                                         .name = "persons",
                                         .scheme = {.collection = 1, .separator = '/'},
                                         .parts = 1,
                                         .groups = &fake->group,
                                         .group_count = 1,
                                         .keys = fake->keys,
                                         .key_count = 2};
}

/* Has every shard sign a statement of this kind for the receipt as it is now. */
static inline void fake_receipt_sign(const struct fake_receipt *fake, struct receipt *receipt,
                                     enum erasure_kind kind)
{
    bool boundary = kind == ERASURE_BOUNDARY;
    int status = receipt_bind(&fake->admin.crypto, receipt);
    for (uint32_t i = 0; i < receipt->slot_count && status == 0; i++) {
        uint32_t node = i / FAKE_RECEIPT_SHARDS;
        struct erasure_statement statement = {.kind = (uint8_t)kind,
                                              .shard = i % FAKE_RECEIPT_SHARDS,
                                              .cluster = receipt->map.cluster,
                                              .incarnation = fake->map_nodes[node].incarnation,
                                              .epoch = receipt->map.epoch,
                                              .map_tag = map_signature_tag(&receipt->map),
                                              .generation = 1,
                                              .segment = 10,
                                              .time_ms = FAKE_RECEIPT_MS + 2};
        memcpy(statement.subject, boundary ? receipt->boundary_subject : receipt->progress_subject,
               CRYPTO_DIGEST_SIZE);
        if (fake->edit != NULL)
            fake->edit(&statement, node);
        status = erasure_statement_sign(&fake->nodes[node].crypto, &statement,
                                        boundary ? receipt->slots[i].boundary
                                                 : receipt->slots[i].progress);
    }
    KHO_ASSERT(status == 0);
}

/* Returns the receipt, which the caller frees with free(). */
static inline struct receipt *fake_receipt_build(struct fake_receipt *fake)
{
    struct receipt *receipt = NULL;
    struct map map;
    bool is_signed = fake->parts.security.level != KHO_SECURITY_OFF;
    if (is_signed)
        map_parts_set_signer(&fake->parts, &fake->admin.crypto);
    size_t len = map_size(&fake->parts);
    uint8_t *bytes = malloc(len);
    KHO_ASSERT(bytes != NULL);
    map_encode(&fake->parts, bytes);
    int status = is_signed ? map_sign(&fake->admin.crypto, bytes, len) : 0;
    if (status == 0)
        status = map_decode(bytes, len, &map);
    if (status == 0)
        status = receipt_create(NULL, &fake->claim, &map, &receipt);
    KHO_ASSERT(status == 0);
    free(bytes);
    fake_receipt_sign(fake, receipt, ERASURE_BOUNDARY);
    fake_receipt_sign(fake, receipt, ERASURE_PROGRESS);
    return receipt;
}

#endif
