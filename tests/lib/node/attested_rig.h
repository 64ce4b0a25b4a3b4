/* attested_rig.h: the shard of server_rig.h in a secured cluster, with a service that may only
 * read. The rig has the keys of all nodes, so it can make the attestations of the other replicas.
 */
#ifndef KHO_TESTS_LIB_NODE_ATTESTED_RIG_H
#define KHO_TESTS_LIB_NODE_ATTESTED_RIG_H

#include "tests/lib/fake_crypto.h"
#include "tests/lib/node/server_rig.h"

#include <internal/proto/attestation.h>
#include <internal/proto/map_signature.h>

static struct fake_crypto attested_nodes[3], attested_admin, attested_reader;

static inline void attested_connect(struct serving *s, int32_t conn,
                                    const struct fake_crypto *party)
{
    struct wire_hello_client hello = {WIRE_HELLO_CLIENT_OWN};
    s->conns[conn] = (struct serving_conn){.open = true, .taken = KHO_HELLO_NODE_SIZE};
    shard_accepted(s->shard, conn, &hello, &party->crypto.self, s->now);
    serving_step(s);
    assert_true(s->conns[conn].receiving);
}

/* Encodes a signed map of three nodes and one partition, with the collections 1 and SERVING_CAS. */
static inline void attested_map(struct serving *s)
{
    static const uint16_t table[] = {0, 1, 2};
    static const uint32_t since[] = {1, 1, 1};
    struct map_node nodes[3];
    struct map_collection collections[] = {{.name = "one", .id = 1},
                                           {.name = "five", .id = SERVING_CAS}};
    uint8_t grants[2][MAP_GRANT];
    for (uint8_t i = 0; i < 3; i++) {
        nodes[i] = (struct map_node){.name = {(char)('a' + i)},
                                     .address = "localhost",
                                     .incarnation = {{(uint8_t)(11 + i)}},
                                     .port = (uint16_t)(7000 + i),
                                     .shards = 1,
                                     .weight = 1,
                                     .state = MAP_NODE_UP,
                                     .since = 1};
        const struct crypto *crypto = &attested_nodes[i].crypto;
        assert_int_equal(crypto_node_key_id(crypto, crypto->node_key, &nodes[i].key_id), 0);
    }
    for (int i = 0; i < 2; i++) {
        struct kho_grant grant = {"reader", "test", collections[i].id, KHO_RIGHT_LIST,
                                  FAKE_FOREVER_S};
        map_grant_encode(&grant, grants[i]);
        collections[i].replicas = 3;
        collections[i].separator = KHO_NO_SEPARATOR;
        collections[i].since = 1;
    }
    struct map_parts parts = {
        .cluster = {{1, 2, 3}},
        .epoch = 1,
        .changed_ms = s->now.wall_ms,
        .partitions = 1,
        .replicas = 3,
        .width = 3,
        .node_count = 3,
        .collection_count = 2,
        .nodes = nodes,
        .collections = collections,
        .table = table,
        .since = since,
        .security = {.level = KHO_SECURITY_ENFORCED, .grant_count = 2, .grants = grants[0]}};
    map_parts_set_signer(&parts, &attested_admin.crypto);
    size_t length = map_size(&parts);
    s->map_bytes = malloc(length);
    KHO_ASSERT(s->map_bytes != NULL);
    map_encode(&parts, s->map_bytes);
    assert_int_equal(map_sign(&attested_admin.crypto, s->map_bytes, length), 0);
    assert_int_equal(map_decode(s->map_bytes, length, &s->map), 0);
}

/* Returns the shard of node 0. Connection 0 is the admin's, and connection 1 the reader's. */
static inline struct serving *attested_ready(void)
{
    struct wire_header header;
    for (int i = 0; i < 3; i++)
        fake_crypto_init(&attested_nodes[i], KHO_ROLE_NODE, (char[]){(char)('a' + i), 0}, 0);
    fake_crypto_init(&attested_admin, KHO_ROLE_ADMIN, "admin", 0);
    fake_crypto_init(&attested_reader, KHO_ROLE_SERVICE, "reader", 0);
    struct serving *s = serving_create_with(1, &attested_nodes[0].crypto);
    attested_map(s);
    attested_connect(s, 0, &attested_admin);
    uint64_t request = serving_push_map(s, 0, s->map_bytes, s->map.length, false, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    attested_connect(s, 1, &attested_reader);
    return s;
}

static inline struct attestation_subject attested_subject(const struct serving *s,
                                                          const struct record *record)
{
    struct attestation_subject subject;
    uint8_t lineage[KHO_LINEAGE_SIZE];
    struct record stored = *record;
    record_encode_lineage(record, lineage);
    stored.lineage = lineage;
    assert_int_equal(attestation_subject_of(&attested_reader.crypto, &s->map, &stored, &subject),
                     0);
    return subject;
}

static inline void attested_sign(const struct serving *s, uint32_t node, enum attestation_kind kind,
                                 const struct record *record, uint8_t *ret_attestation)
{
    struct attestation_subject subject = attested_subject(s, record);
    assert_int_equal(attestation_sign(&attested_nodes[node].crypto, &s->map, node, kind, &subject,
                                      ret_attestation),
                     0);
}

/* Adds a valid entry of an attested WRITE, which is a rewrite. */
static inline void frame_add_attested_record(struct serving_frame *f, const struct serving *s,
                                             const struct record *record)
{
    uint8_t proof[2][ATTESTATION_SIZE];
    struct attestations list = {proof[0], 2};
    for (uint32_t i = 0; i < list.count; i++)
        attested_sign(s, 1 + i, ATTESTATION_PROMISE, record, proof[i]);
    uint8_t *to = frame_add(f, attestations_size(list) + (uint32_t)record_size(record));
    record_encode(record, to + attestations_encode(list, to));
}

/* Adds a valid entry of an attested PREPARE, and returns its bytes. */
static inline uint8_t *frame_add_attested_prepare(struct serving_frame *f, const struct serving *s,
                                                  const struct record *record, uint64_t ballot)
{
    uint8_t attestation[ATTESTATION_SIZE];
    struct wire_attested_prepare entry = {attested_subject(s, record), attestation, {ballot, 7}};
    uint8_t *at = frame_add(f, WIRE_ATTESTED_PREPARE_REQUEST);
    attested_sign(s, 1, ATTESTATION_RECORD, record, attestation);
    wire_attested_prepare_encode(&entry, at);
    return at;
}

#endif
