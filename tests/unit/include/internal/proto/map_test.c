/* map_test.c: tests that a cluster map survives encoding and decoding, and that an invalid map is
 * refused. */
#include "tests/lib/unit.h"

#include <internal/proto/map_grants.h>

struct made {
    struct map_node nodes[4];
    struct map_collection collections[2];
    uint16_t table[16 * 3];
    uint32_t since[16 * 3];
    struct map_parts parts;
    uint8_t *bytes;
    size_t length;
};

static void make_parts(struct made *m)
{
    memset(m, 0, sizeof *m);
    struct kho_random random;
    kho_random_init(&random, 7);
    for (int i = 0; i < 4; i++) {
        struct map_node *n = &m->nodes[i];
        snprintf(n->name, sizeof n->name, "%c", 'a' + i);
        n->incarnation = kho_random_id(&random);
        snprintf(n->address, sizeof n->address, "127.0.0.%d", i + 1);
        n->port = 7700;
        n->shards = 1;
        n->weight = 1;
        n->state = MAP_NODE_UP;
        n->since = 1;
    }
    for (int i = 0; i < 2; i++) {
        struct map_collection *c = &m->collections[i];
        snprintf(c->name, sizeof c->name, "%s", i == 0 ? "population" : "eid");
        c->id = (uint32_t)i + 1;
        c->replicas = 3;
        c->separator = i == 0 ? KHO_NO_SEPARATOR : '/';
        c->since = 2;
    }
    for (int p = 0; p < 16; p++)
        for (int k = 0; k < 3; k++) {
            m->table[p * 3 + k] = (uint16_t)((p + k) % 4);
            m->since[p * 3 + k] = 1;
        }
    m->parts = (struct map_parts){.cluster = kho_random_id(&random),
                                  .epoch = 3,
                                  .seed = 99,
                                  .partitions = 16,
                                  .replicas = 3,
                                  .width = 3,
                                  .authority = 1,
                                  .node_count = 4,
                                  .collection_count = 2,
                                  .nodes = m->nodes,
                                  .collections = m->collections,
                                  .table = m->table,
                                  .since = m->since};
}
static int encode_and_decode(struct made *m, struct map *ret)
{
    free(m->bytes);
    m->length = map_size(&m->parts);
    m->bytes = malloc(m->length);
    map_encode(&m->parts, m->bytes);
    return map_decode(m->bytes, m->length, ret);
}

/* All parts of a map are decoded, and lookups find them. */
static void test_round_trip(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    make_parts(&made);
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_int_equal(m.epoch, 3);
    assert_int_equal(m.authority, 1);
    assert_int_equal(map_node_by_name(&m, "c"), 2);
    assert_int_equal(map_node_by_name(&m, "z"), -1);
    assert_int_equal(map_node_by_incarnation(&m, &made.nodes[3].incarnation), 3);
    assert_int_equal(map_collection_by_name(&m, "eid"), 1);
    assert_int_equal(map_collection_by_name(&m, "ei"), -1);
    assert_int_equal(map_collection_by_id(&m, 2), 1);
    assert_int_equal(map_collection_by_id(&m, 3), -1);
    struct map_collection c;
    map_collection(&m, 1, &c);
    assert_int_equal(c.separator, '/');
    assert_int_equal(c.replicas, 3);
    assert_true(map_is_replica(&m, 5, 3, 2));
    assert_false(map_is_replica(&m, 5, 3, 0));
    free(made.bytes);
}

/* Collections are found by any id and by names of any length, and they keep their own number of
 * replicas. */
static void test_collections(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    struct map_collection c;
    char longest[KHO_NAME_MAX + 2];
    memset(longest, 'x', sizeof longest - 1);
    longest[KHO_NAME_MAX + 1] = 0;
    make_parts(&made);
    made.collections[0].id = 5;
    made.collections[1].id = 9;
    made.collections[1].replicas = 2;
    memcpy(made.collections[1].name, longest, KHO_NAME_MAX);
    made.collections[1].name[KHO_NAME_MAX] = 0;
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_int_equal(map_collection_by_id(&m, 5), 0);
    assert_int_equal(map_collection_by_id(&m, 9), 1);
    assert_int_equal(map_collection_by_id(&m, 0), -1);
    assert_int_equal(map_collection_by_id(&m, 1), -1);
    map_collection(&m, 0, &c);
    assert_int_equal(c.replicas, 3);
    map_collection(&m, 1, &c);
    assert_int_equal(c.replicas, 2);
    assert_int_equal(map_collection_by_name(&m, c.name), 1);
    assert_int_equal(map_collection_by_name(&m, longest), -1);
    longest[KHO_NAME_MAX - 1] = 0;
    assert_int_equal(map_collection_by_name(&m, longest), -1);
    free(made.bytes);
}

/* A map whose length field exceeds the maximum is refused. */
static void test_too_long(void **state)
{
    (void)state;
    struct map m;
    size_t length = KHO_MAP_SIZE_MAX + 1;
    uint8_t *bytes = calloc(1, length);
    assert_non_null(bytes);
    kho_store32(bytes, KHO_MAP_MAGIC);
    kho_store32(bytes + 76, (uint32_t)length);
    assert_int_equal(map_decode(bytes, length, &m), KHO_EMALFORMED);
    free(bytes);
}

/* A flipped bit is reported as corruption. A map counts as another format only if its hash is
 * valid. */
static void test_flipped_bits(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    make_parts(&made);
    assert_int_equal(encode_and_decode(&made, &m), 0);
    for (size_t bit = 0; bit < made.length * 8; bit += 3) {
        made.bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
        int status = map_decode(made.bytes, made.length, &m);
        assert_true(status == KHO_ECHECKSUM || status == KHO_EMALFORMED);
        made.bytes[bit / 8] ^= (uint8_t)(1u << (bit % 8));
    }
    for (size_t len = 0; len < made.length; len += 5)
        assert_int_equal(map_decode(made.bytes, len, &m), KHO_EMALFORMED);
    for (uint16_t format = 0; format <= KHO_MAP_FORMAT + 1; format++) {
        kho_store16(made.bytes + 4, format);
        memcpy(made.bytes + 32, map_hash(made.bytes, made.length).bytes, 16);
        assert_int_equal(map_decode(made.bytes, made.length, &m),
                         format == KHO_MAP_FORMAT ? 0 : KHO_EVERSION);
    }
    free(made.bytes);
}

static void expect_refused(struct made *made)
{
    struct map m = {.epoch = 777};
    assert_int_equal(encode_and_decode(made, &m), KHO_EMAP);
    assert_int_equal(m.epoch, 777);
    free(made->bytes);
}

/* A map with a valid hash is refused if a field violates a rule. */
static void test_rules(void **state)
{
    (void)state;
    struct made made;
    make_parts(&made);
    made.parts.epoch = 0;
    expect_refused(&made);
    make_parts(&made);
    made.parts.partitions = 12; /* not a power of two */
    expect_refused(&made);
    make_parts(&made);
    made.parts.authority = 4;
    expect_refused(&made);
    make_parts(&made);
    made.table[7] = 4; /* no such node */
    expect_refused(&made);
    make_parts(&made);
    made.table[1] = made.table[0]; /* the same replica twice */
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].incarnation = made.nodes[1].incarnation;
    expect_refused(&made);
    make_parts(&made);
    snprintf(made.nodes[2].name, sizeof made.nodes[2].name, "a");
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].port = 0;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].address[0] = 0;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].name[0] = 0;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].shards = 0;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].shards = 257;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[2].state = MAP_NODE_OUT + 1;
    expect_refused(&made);
    make_parts(&made);
    memset(&made.nodes[2].incarnation, 0, sizeof made.nodes[2].incarnation);
    expect_refused(&made);
    make_parts(&made);
    snprintf(made.nodes[2].zone, sizeof made.nodes[2].zone, "a b");
    expect_refused(&made);
    make_parts(&made);
    snprintf(made.collections[1].name, sizeof made.collections[1].name, "population");
    expect_refused(&made);
    make_parts(&made);
    made.collections[1].replicas = 4; /* more than the table lists */
    expect_refused(&made);
    make_parts(&made);
    made.collections[1].separator = 256;
    expect_refused(&made);
    make_parts(&made);
    made.collections[1].expiry = 2;
    expect_refused(&made);
    make_parts(&made);
    made.parts.replicas = 4; /* more than the table lists */
    expect_refused(&made);
    make_parts(&made);
    snprintf(made.collections[0].name, sizeof made.collections[0].name, "Bad Name");
    expect_refused(&made);
    make_parts(&made);
    made.collections[1].id = 1; /* ids must increase */
    expect_refused(&made);
    make_parts(&made);
    /* A node discards the data that it stored before its `since` epoch, so a future epoch would
     * discard all writes until then. */
    made.since[20] = 4;
    expect_refused(&made);
    make_parts(&made);
    made.nodes[1].readmitted = 4;
    expect_refused(&made);
    make_parts(&made);
    memset(&made.parts.cluster, 0, sizeof made.parts.cluster);
    expect_refused(&made);
}

/* Builds the rows of a previous placement: partition 3 was on a, b, d and partition 9 on b, c,
 * a. */
static void make_previous(uint8_t rows[2 * 64])
{
    static const uint16_t nodes[2][3] = {{0, 1, 3}, {1, 2, 0}};
    static const uint32_t partitions[2] = {3, 9}, since[2] = {1, 2};
    size_t size = map_row_size(3);
    for (uint32_t i = 0; i < 2; i++) {
        kho_store32(rows + i * size, partitions[i]);
        for (uint32_t k = 0; k < 3; k++) {
            kho_store16(rows + i * size + 4 + k * 2, nodes[i][k]);
            kho_store32(rows + i * size + 10 + k * 4, since[i]);
        }
    }
}

/* During rebalancing, the nodes of both placements are listed, each with its own starting epoch. */
static void test_previous_placement(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    uint8_t rows[2 * 64];
    make_parts(&made); /* partition p is on p, p + 1, p + 2 of 4 nodes */
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_null(map_previous(&m, 3));
    make_previous(rows);
    made.parts.previous = rows;
    made.parts.previous_count = 2;
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_int_equal(m.previous_count, 2);
    for (uint32_t p = 0; p < 16; p++)
        assert_int_equal(map_previous(&m, p) != NULL, p == 3 || p == 9);
    assert_int_equal(map_row_replica(map_previous(&m, 3), 2), 3);
    assert_int_equal(map_row_since(&m, map_previous(&m, 9), 1), 2);
    /* Partition 9 moves from b, c, a to b, c, d. Each of the four nodes is in at least one
     * placement, and node a has been a replica since epoch 2. */
    assert_false(map_is_replica(&m, 9, 3, 0));
    for (uint32_t n = 0; n < 4; n++)
        assert_true(map_is_replica_in_any_placement(&m, 9, 3, n));
    assert_int_equal(map_node_replica_since(&m, 9, 0), 2);
    assert_int_equal(map_node_replica_since(&m, 9, 1), 1);
    /* For a collection with two replicas, node a is in neither placement. */
    assert_false(map_is_replica_in_any_placement(&m, 9, 2, 0));
    assert_false(map_is_replica_in_any_placement(&m, 8, 3, 3));
    free(made.bytes);
}

/* Invalid rows of a previous placement are refused. The cases are a wrong order, an unknown
 * partition, a repeated or unknown node, a future epoch, and a header that disagrees with the
 * rows. */
static void test_previous_rules(void **state)
{
    (void)state;
    static const struct {
        size_t at;
        uint32_t value, bytes;
    } bad[] = {{22, 3, 4}, {22, 2, 4}, {22, 16, 4}, {4, 1, 2}, {6, 4, 2}, {10, 4, 4}};
    struct made made;
    struct map m;
    uint8_t rows[2 * 64];
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        make_parts(&made);
        make_previous(rows);
        if (bad[i].bytes == 4)
            kho_store32(rows + bad[i].at, bad[i].value);
        else
            kho_store16(rows + bad[i].at, (uint16_t)bad[i].value);
        made.parts.previous = rows;
        made.parts.previous_count = 2;
        assert_int_equal(encode_and_decode(&made, &m), KHO_EMAP);
        free(made.bytes);
        made.bytes = NULL;
    }
    make_parts(&made);
    make_previous(rows);
    made.parts.previous = rows;
    made.parts.previous_count = 2;
    assert_int_equal(encode_and_decode(&made, &m), 0);
    static const struct {
        size_t at;
        uint16_t value;
    } header[] = {{70, 1}, {88, 1}, {88, 3}, {88, 0}};
    for (size_t i = 0; i < KHO_COUNT_OF(header); i++) {
        uint8_t *bytes = malloc(made.length);
        assert_non_null(bytes);
        memcpy(bytes, made.bytes, made.length);
        kho_store16(bytes + header[i].at, header[i].value);
        struct kho_id hash = map_hash(bytes, made.length);
        memcpy(bytes + 32, hash.bytes, 16);
        assert_true(map_decode(bytes, made.length, &m) < 0);
        free(bytes);
    }
    free(made.bytes);
}

/* A map whose authority is etcd records which etcd cluster and since which epoch. It needs both
 * fields. */
static void test_in_etcd(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    make_parts(&made);
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_false(map_in_etcd(&m));
    made.parts.etcd_id = UINT64_MAX - 4;
    made.parts.etcd_since = 2;
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_true(map_in_etcd(&m));
    assert_true(m.etcd_id == UINT64_MAX - 4 && m.etcd_since == 2);
    made.parts.etcd_since = 4; /* a future epoch */
    assert_int_equal(encode_and_decode(&made, &m), KHO_EMAP);
    made.parts.etcd_since = 0;
    assert_int_equal(encode_and_decode(&made, &m), KHO_EMAP);
    free(made.bytes);
}

/* The purge watermark is at most the highest counter. */
static void test_watermark(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    make_parts(&made);
    made.parts.watermark = KHO_COUNTER_MAX;
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_true(m.watermark == KHO_COUNTER_MAX);
    made.parts.watermark++;
    assert_int_equal(encode_and_decode(&made, &m), KHO_EMAP);
    free(made.bytes);
}

/* A host has up to 253 characters, and must end within the map. */
static void test_long_hosts(void **state)
{
    (void)state;
    struct made made;
    struct map m;
    struct map_node node;
    make_parts(&made);
    memset(made.nodes[1].address, 'b', 253);
    memset(made.nodes[3].address, 'd', 65);
    assert_int_equal(encode_and_decode(&made, &m), 0);
    for (uint32_t i = 0; i < 4; i++) {
        map_node(&m, i, &node);
        assert_string_equal(node.address, made.nodes[i].address);
    }
    /* The total length is the same, but one host name is too long. */
    made.bytes[KHO_MAP_HEADER + 104]--;
    memcpy(made.bytes + 32, map_hash(made.bytes, made.length).bytes, 16);
    assert_int_equal(map_decode(made.bytes, made.length, &m), KHO_EMAP);
    made.bytes[KHO_MAP_HEADER + 3 * KHO_MAP_NODE + 104]++;
    memcpy(made.bytes + 32, map_hash(made.bytes, made.length).bytes, 16);
    assert_int_equal(map_decode(made.bytes, made.length, &m), KHO_EMALFORMED);
    free(made.bytes);
}

/* A map has one level, and is refused as a whole if that is above this release's. */
static void test_feature_level(void **state)
{
    (void)state;
    struct made made;
    struct map m = {0};
    make_parts(&made);
    for (uint16_t level = 0; level <= FEATURE_LEVEL; level++) {
        made.parts.feature_level = level;
        assert_int_equal(encode_and_decode(&made, &m), 0);
        assert_int_equal(m.feature_level, level);
    }
    made.parts.feature_level = FEATURE_LEVEL + 1;
    assert_int_equal(encode_and_decode(&made, &m), KHO_EFEATURE);
    free(made.bytes);
}

/* Stored maps list their features in any order, and may have the second without the first. */
static void test_stored_additions(void **state)
{
    (void)state;
    static const uint8_t both[] = {2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0};
    static const uint8_t zero[ADDITION_SIZE], long_value[ADDITION_SIZE] = {1, [8] = 1};
    struct features features;
    assert_true(features_decode(both, sizeof both, &features));
    assert_true(features.level == 2 && features.has_grants);
    assert_true(features_decode(both, ADDITION_SIZE, &features));
    assert_true(features.level == 2 && !features.has_grants);

    assert_false(features_decode(both, sizeof both - 1, &features));
    assert_false(features_decode(zero, sizeof zero, &features));
    assert_false(features_decode(long_value, sizeof long_value, &features));
}

/* A row has the bytes that name_rows.h describes, and a map keeps any number up to the limit. */
static void test_name_rows(void **state)
{
    (void)state;
    static const uint8_t expected[NAME_ROW_SIZE] = {
        1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 2, 21, 22, 23, 24};
    static uint8_t bytes[(NAME_ROWS_MAX + 1) * NAME_ROW_SIZE];
    struct name_row row = {0x0807060504030201, 0x100F0E0D0C0B0A09, 0x14131211, NAME_RELEASED,
                           0x18171615};
    for (size_t i = 0; i <= NAME_ROWS_MAX; i++, row.hash++)
        name_row_encode(row, bytes + i * NAME_ROW_SIZE);
    assert_memory_equal(bytes, expected, sizeof expected);

    struct made made;
    struct map m = {0};
    make_parts(&made);
    made.parts.feature_level = FEATURE_LEVEL;
    made.parts.names = (struct name_rows){bytes, NAME_ROWS_MAX};
    assert_int_equal(encode_and_decode(&made, &m), 0);
    assert_int_equal(m.names.count, NAME_ROWS_MAX);
    assert_int_equal(name_rows_find(m.names, row.hash), NAME_ROWS_MAX);
    assert_int_equal(name_rows_find(m.names, row.hash - 2), NAME_ROWS_MAX - 1);
    const struct name_row last = name_row_at(m.names, NAME_ROWS_MAX - 1);
    assert_true(last.dataset == row.dataset && last.renamed == row.renamed &&
                last.added_s == row.added_s);
    assert_int_equal(last.role, NAME_RELEASED);

    made.parts.names.count++;
    assert_int_not_equal(encode_and_decode(&made, &m), 0);
    free(made.bytes);

    static const uint8_t part_of_row[ADDITION_SIZE + 1] = {FEATURE_ARCHIVE, [8] = 1};
    assert_false(features_decode(part_of_row, sizeof part_of_row, &(struct features){0}));
}

/* Returns how many grants fit into the cluster of node/doc/sizing.md, with this placement. */
static size_t grants_max(size_t partitions, size_t replicas)
{
    const struct map_usage usage = {.other = KHO_MAP_HEADER + 24 * (KHO_MAP_NODE + 20) +
                                             55 * KHO_MAP_COLLECTION + partitions * replicas * 6};
    return map_rules_room(usage) / MAP_GRANT;
}

/* Grants have the room that the sizing guide states, and can always be withdrawn. */
static void test_room_for_grants(void **state)
{
    (void)state;
    assert_in_range(grants_max(4096, 3), 1590, 1599);
    assert_in_range(grants_max(4096, 5), 1080, 1089);
    assert_in_range(grants_max(8192, 3), 820, 829);
    assert_int_equal(grants_max(4096, 7), 682);
    assert_int_equal(grants_max(8192, 5), 0);
    const struct map_usage full = {.rules = 160000, .other = 100000};
    const struct map_usage less = {.rules = full.rules - MAP_GRANT, .other = full.other};
    assert_int_equal(map_excess(full, less, MAP_RESERVE_BYTES), 0);
    assert_true(map_excess(less, full, MAP_RESERVE_BYTES) > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_in_etcd),
        cmocka_unit_test(test_round_trip),
        cmocka_unit_test(test_collections),
        cmocka_unit_test(test_too_long),
        cmocka_unit_test(test_flipped_bits),
        cmocka_unit_test(test_rules),
        cmocka_unit_test(test_previous_placement),
        cmocka_unit_test(test_previous_rules),
        cmocka_unit_test(test_watermark),
        cmocka_unit_test(test_long_hosts),
        cmocka_unit_test(test_feature_level),
        cmocka_unit_test(test_stored_additions),
        cmocka_unit_test(test_name_rows),
        cmocka_unit_test(test_room_for_grants),
    };
    return cmocka_run_group_tests_name("map", tests, NULL, NULL);
}
