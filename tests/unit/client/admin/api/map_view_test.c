/* map_view_test.c: tests that the accessors of admin.h return what was encoded in a map, and reject
 * invalid maps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <internal/api/admin.h>
#include <internal/proto/map.h>

#define LONG_HOST "a-host-name-that-does-not-fit-in-the-entry-of-its-node.storage.example.org"

static const uint8_t cluster_id[16] = {9, [15] = 8};
static uint8_t bytes[KHO_MAP_SIZE_MAX];

/* Encodes a map in which partition 1 moves from node 0 to node 2. Returns its length. */
static size_t encode(uint64_t etcd_since)
{
    static const struct map_node nodes[] = {{.name = "a",
                                             .incarnation = {{1}},
                                             .address = "::1",
                                             .port = 1,
                                             .shards = 1,
                                             .state = MAP_NODE_DRAINING},
                                            {.name = "b",
                                             .incarnation = {{2}},
                                             .address = "b",
                                             .port = 2,
                                             .shards = 1,
                                             .state = MAP_NODE_UP},
                                            {.name = "c",
                                             .incarnation = {{3}},
                                             .address = LONG_HOST,
                                             .port = 7703,
                                             .shards = 4,
                                             .weight = 150,
                                             .zone = "north",
                                             .state = MAP_NODE_JOINING,
                                             .since = 5,
                                             .readmitted = 6}};
    static const struct map_collection collections[] = {
        {.name = "people", .id = 1, .replicas = 2, .separator = KHO_NO_SEPARATOR, .since = 1},
        {.name = "events", .id = 4, .replicas = 1, .separator = '/', .since = 3}};
    static const uint16_t table[] = {0, 1, 1, 2};
    static const uint32_t since[] = {1, 1, 1, 5};
    static const uint8_t previous[] = {1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 0, 0};
    struct map_parts parts = {.epoch = 7,
                              .changed_ms = 1234,
                              .etcd_since = etcd_since,
                              .partitions = 2,
                              .replicas = 2,
                              .width = 2,
                              .authority = 1,
                              .node_count = 3,
                              .collection_count = 2,
                              .nodes = nodes,
                              .collections = collections,
                              .table = table,
                              .since = since,
                              .previous = previous,
                              .previous_count = 1};
    memcpy(parts.cluster.bytes, cluster_id, sizeof cluster_id);
    map_encode(&parts, bytes);
    return map_size(&parts);
}

static void header_is_read(void **state)
{
    struct kho_map map;
    (void)state;
    assert_int_equal(kho_map_decode(bytes, encode(0), &map), 0);
    assert_memory_equal(map.cluster, cluster_id, sizeof cluster_id);
    assert_int_equal(map.epoch, 7);
    assert_int_equal(map.changed_ms, 1234);
    assert_int_equal(map.partitions, 2);
    assert_int_equal(map.partitions_rebalancing, 1);
    assert_int_equal(map.replicas, 2);
    assert_int_equal(map.node_count, 3);
    assert_int_equal(map.collection_count, 2);
    assert_int_equal(map.authority, 1);
    assert_int_equal(map.in_etcd, 0);
    assert_int_equal(kho_map_decode(bytes, encode(2), &map), 0);
    assert_int_equal(map.in_etcd, 1);
}

static void nodes_and_collections_are_read(void **state)
{
    struct kho_map map;
    struct kho_map_node node;
    struct kho_map_collection collection;
    (void)state;
    assert_int_equal(kho_map_decode(bytes, encode(0), &map), 0);
    kho_map_node(&map, 2, &node);
    assert_string_equal(node.name, "c");
    assert_string_equal(node.zone, "north");
    assert_string_equal(node.address, LONG_HOST);
    assert_int_equal(node.port, 7703);
    assert_int_equal(node.shards, 4);
    assert_int_equal(node.weight, 150);
    assert_int_equal(node.state, KHO_STATE_JOINING);
    assert_int_equal(node.incarnation[0], 3);
    assert_int_equal(node.since, 5);
    assert_int_equal(node.readmitted, 6);

    kho_map_collection(&map, 0, &collection);
    assert_int_equal(collection.replicas, 2);
    assert_int_equal(collection.separator, -1);
    kho_map_collection(&map, 1, &collection);
    assert_string_equal(collection.name, "events");
    assert_int_equal(collection.id, 4);
    assert_int_equal(collection.replicas, 1);
    assert_int_equal(collection.separator, '/');
    assert_int_equal(collection.since, 3);
}

static void both_placements_are_read(void **state)
{
    struct kho_map map;
    struct kho_map_partition partition;
    (void)state;
    assert_int_equal(kho_map_decode(bytes, encode(0), &map), 0);
    kho_map_partition(&map, 0, &partition);
    assert_int_equal(partition.count, 2);
    assert_int_equal(partition.previous_count, 0);
    kho_map_partition(&map, 1, &partition);
    assert_int_equal(partition.previous_count, 2);
    assert_int_equal(partition.nodes[0], 1);
    assert_int_equal(partition.nodes[1], 2);
    assert_int_equal(partition.previous[0], 1);
    assert_int_equal(partition.previous[1], 0);
}

static void invalid_maps_are_rejected(void **state)
{
    struct kho_map map = {.epoch = 99};
    size_t len = encode(0);
    (void)state;
    assert_int_equal(kho_map_decode(bytes, len - 1, &map), KHO_EMALFORMED);
    bytes[len - 1] ^= 1;
    assert_int_equal(kho_map_decode(bytes, len, &map), KHO_ECHECKSUM);
    assert_int_equal(map.epoch, 99);
}

static void cluster_id_needs_only_the_prefix(void **state)
{
    uint8_t id[16];
    (void)state;
    encode(0);
    assert_int_equal(kho_map_cluster_id(bytes, KHO_MAP_PREFIX_SIZE, id), 0);
    assert_memory_equal(id, cluster_id, sizeof id);
    assert_int_equal(kho_map_cluster_id(bytes, KHO_MAP_PREFIX_SIZE - 1, id), KHO_EMALFORMED);
    bytes[0] ^= 1;
    assert_int_equal(kho_map_cluster_id(bytes, KHO_MAP_PREFIX_SIZE, id), KHO_EMALFORMED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(header_is_read),
        cmocka_unit_test(nodes_and_collections_are_read),
        cmocka_unit_test(both_placements_are_read),
        cmocka_unit_test(invalid_maps_are_rejected),
        cmocka_unit_test(cluster_id_needs_only_the_prefix),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
