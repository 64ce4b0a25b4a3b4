/* wire_vectors_test.c: tests that the codecs agree with the golden bytes in wire_vectors.txt.
 * tests/system/node/wire_vectors_test.py checks those bytes against the descriptions of the
 * formats. */
#include "tests/lib/unit.h"

#include <ctype.h>
#include <internal/proto/map.h>
#include <internal/proto/wire_codec.h>
#include <internal/proto/wire_metrics.h>
#include <stdio.h>

static const uint64_t WALL_MS = 1700000000000;

struct vector {
    uint8_t bytes[2048];
    size_t len;
};

static struct vector vector_read(const char *name)
{
    struct vector v = {0};
    char line[256];
    bool inside = false;
    FILE *file = fopen(KHO_WIRE_VECTORS, "r");
    assert_non_null(file);
    while (fgets(line, sizeof line, file) != NULL) {
        const char *colon = strchr(line, ':');
        if (colon != NULL)
            inside = strlen(name) == (size_t)(colon - line) && strstr(line, name) == line;
        for (const char *at = line; inside && colon == NULL && isxdigit((unsigned char)*at);) {
            assert_true(v.len < sizeof v.bytes);
            v.bytes[v.len++] = (uint8_t)strtoul((char[]){at[0], at[1], 0}, NULL, 16);
            at += at[2] == ' ' ? 3 : 2;
        }
    }
    fclose(file);
    assert_true(v.len > 0);
    return v;
}

static void expect_vector(const char *name, const uint8_t *bytes, size_t len)
{
    struct vector v = vector_read(name);
    assert_int_equal(len, v.len);
    assert_memory_equal(bytes, v.bytes, len);
}

static struct kho_id id_from(uint8_t first)
{
    struct kho_id id;
    for (uint8_t i = 0; i < 16; i++)
        id.bytes[i] = (uint8_t)(first + i);
    return id;
}

static uint64_t golden_map_hash(void)
{
    struct vector v = vector_read("map");
    struct map map;
    assert_int_equal(map_decode(v.bytes, v.len, &map), 0);
    return map.hash;
}

/* Both HELLO messages encode to the golden bytes. */
static void hellos(void **state)
{
    (void)state;
    uint8_t bytes[KHO_HELLO_NODE_SIZE];
    struct wire_hello_client client = {.protocol = KHO_PROTOCOL,
                                       .cluster = id_from(0x10),
                                       .shard = 1,
                                       .epoch = 7,
                                       .feature_level = 5,
                                       .release = release_number("1.2.3")};
    struct wire_hello_node node = {.protocol = KHO_PROTOCOL,
                                   .flags = KHO_HELLO_DAMAGED,
                                   .shard_count = 2,
                                   .cluster = id_from(0x10),
                                   .incarnation = id_from(0x20),
                                   .boot = id_from(0x30),
                                   .epoch = 7,
                                   .map_hash = golden_map_hash(),
                                   .durable = 42,
                                   .machine = 0x464544434241,
                                   .series = 6,
                                   .wall_ms = WALL_MS};
    wire_hello_client_encode(&client, bytes);
    expect_vector("hello_client", bytes, KHO_HELLO_CLIENT_SIZE);
    wire_hello_node_encode(&node, bytes);
    expect_vector("hello_node", bytes, KHO_HELLO_NODE_SIZE);
}

/* Records, requests and a refusal encode to the golden bytes. */
static void records_and_frames(void **state)
{
    (void)state;
    uint8_t bytes[256];
    uint8_t *body = bytes + KHO_FRAME_HEADER;
    struct record record = {.collection = 2,
                            .key = (const uint8_t *)"key",
                            .key_len = 3,
                            .flags = KHO_RECORD_TOMBSTONE,
                            .version = {.counter = WALL_MS << 20 | 5, .writer = 0xA1B2C3D4}};
    expect_vector("tombstone", body, record_encode(&record, body));
    record.flags = 0;
    record.value = (const uint8_t *)"value";
    record.raw_len = record.stored_len = 5;
    record.hash = content_hash("value", 5);
    expect_vector("record", body, record_encode(&record, body));

    struct wire_header header = {.length = KHO_FRAME_HEADER, .type = WIRE_MAP, .request = 9};
    wire_frame_seal(bytes, &header, false);
    expect_vector("map_request", bytes, header.length);
    header = (struct wire_header){.length = (uint32_t)(KHO_FRAME_HEADER + record_size(&record)),
                                  .type = WIRE_WRITE,
                                  .count = 1,
                                  .request = 9,
                                  .epoch = 7,
                                  .map_hash = golden_map_hash(),
                                  .cluster = id_from(0x10),
                                  .wall_ms = WALL_MS,
                                  .durable = 42};
    wire_frame_seal(bytes, &header, false);
    expect_vector("write_request", bytes, header.length);
    struct wire_header labelled = header;
    labelled.labels = 1;
    labelled.actors_len = 3;
    labelled.length += wire_labels_len(&labelled);
    wire_label_encode((struct wire_label){.call = 0x01020304, .actor_len = 3},
                      bytes + header.length);
    memcpy(bytes + header.length + WIRE_LABEL, "Lan", 3);
    wire_frame_seal(bytes, &labelled, false);
    expect_vector("labelled_request", bytes, labelled.length);
    header.length = KHO_FRAME_HEADER;
    header.count = 0;
    header.flags = KHO_FRAME_SUSPECT;
    header.status = KHO_EBEHIND;
    wire_frame_seal(bytes, &header, true);
    expect_vector("refusal", bytes, header.length);
}

/* The request of CHANGES and the header of its response encode to the golden bytes. */
static void changes(void **state)
{
    (void)state;
    uint8_t bytes[WIRE_CHANGES_REQUEST];
    struct wire_changes_request request = {
        .range = {2, 3, 4, {.high = 6, .low = 5}, .limit = 7}, .after = 8, .fence = 9};
    struct wire_changes_header header = {.list = {2, {.high = 4, .low = 3}, true}, .fence = 5};
    wire_changes_request_encode(&request, bytes);
    expect_vector("changes_request", bytes, WIRE_CHANGES_REQUEST);
    wire_changes_header_encode(&header, bytes);
    expect_vector("changes_header", bytes, WIRE_CHANGES_HEADER);
}

/* A record with a lineage, the entries of PREPARE, a FENCE and a CLOCK encode to the golden bytes.
 */
static void promises(void **state)
{
    (void)state;
    uint8_t bytes[256], lineage[KHO_LINEAGE_SIZE];
    struct record record = {.collection = 2,
                            .key_len = 3,
                            .version = {.counter = WALL_MS << 20 | 5, .writer = 0xA1B2C3D4},
                            .raw_len = 5,
                            .stored_len = 5,
                            .expires_s = 1800000000,
                            .hash = content_hash("value", 5),
                            .key = (const uint8_t *)"key",
                            .lineage = lineage,
                            .value = (const uint8_t *)"value"};
    lineage_encode((struct lineage){{WALL_MS << 20 | 4, 6}, {WALL_MS << 20 | 3, 7}}, lineage);
    expect_vector("rewritten_record", bytes, record_encode(&record, bytes));

    struct wire_prepare_request request = {
        .key = {2, 3, {4, 5}}, .ballot = {6, 7}, .insist = true, .bound = 8};
    struct wire_prepare_response response = {
        .probe = {{2, 3}, WIRE_PRESENT, 4, 5}, .promise = 6, .refusal = WIRE_REFUSED_WAIT};
    wire_prepare_request_encode(&request, bytes);
    expect_vector("prepare_request", bytes, WIRE_PREPARE_REQUEST);
    wire_prepare_response_encode(&response, bytes);
    expect_vector("prepare_response", bytes, WIRE_PREPARE_RESPONSE);

    struct wire_header header = {.length = KHO_FRAME_HEADER + WIRE_FENCE_BODY,
                                 .type = WIRE_FENCE,
                                 .count = 1,
                                 .request = 9,
                                 .epoch = 7,
                                 .map_hash = golden_map_hash(),
                                 .cluster = id_from(0x10)};
    kho_store64(bytes + KHO_FRAME_HEADER, WALL_MS << 20);
    wire_frame_seal(bytes, &header, false);
    expect_vector("fence_request", bytes, header.length);

    uint8_t clock[KHO_FRAME_HEADER + WIRE_CLOCK_STATEMENT] = {0};
    uint8_t *statement = clock + KHO_FRAME_HEADER;
    header.type = WIRE_CLOCK;
    header.length = sizeof clock;
    kho_store64(statement, WALL_MS);
    kho_store64(statement + 8, WALL_MS + 1);
    kho_store16(statement + WIRE_CLOCK_TIMES, 2);
    wire_frame_seal(clock, &header, false);
    expect_vector("clock_request", clock, sizeof clock);
    assert_int_equal(wire_clock_time(statement, LOGICAL_VERSION), WALL_MS);
    assert_int_equal(wire_clock_time(statement, LOGICAL_LIMIT), WALL_MS + 1);
}

/* The golden map decodes to the expected fields. */
static void map_fields(void **state)
{
    (void)state;
    struct vector v = vector_read("map");
    struct map map;
    struct map_node node;
    struct map_collection collection;
    assert_int_equal(map_decode(v.bytes, v.len, &map), 0);
    assert_memory_equal(map.cluster.bytes, id_from(0x10).bytes, 16);
    assert_true(map.epoch == 7 && map.seed == 77 && map.partitions == 2 && map.watermark == 12345);
    assert_true(map.changed_ms == WALL_MS && map.change_id == 11);
    assert_true(map_replica_since(&map, 0, 0) == 1 && map_replica_since(&map, 1, 0) == 4);
    map_node(&map, 0, &node);
    assert_string_equal(node.name, "a");
    assert_string_equal(node.address, "127.0.0.1");
    assert_string_equal(node.zone, "west");
    assert_int_equal(node.machine, 0x464544434241);
    assert_memory_equal(node.incarnation.bytes, id_from(0x20).bytes, 16);
    assert_true(node.port == 7700 && node.shards == 2 && node.weight == 100);
    assert_true(node.state == MAP_NODE_UP && node.since == 1 && node.readmitted == 3);
    map_collection(&map, 0, &collection);
    assert_string_equal(collection.name, "records");
    assert_int_equal(collection.dataset, 0x786174);
    assert_true(collection.id == 2 && collection.since == 2 && collection.replicas == 1);
    assert_int_equal(collection.separator, KHO_NO_SEPARATOR);
}

static struct kho_latency latency_from(uint64_t first)
{
    struct kho_latency latency = {.sum_us = first};
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        latency.buckets[i] = first + 1 + i;
    return latency;
}

/* The numbers in the golden metrics count up from 1, so each field has its own value. */
static void status_metrics(void **state)
{
    (void)state;
    uint8_t bytes[WIRE_METRICS];
    struct wire_metrics decoded, metrics = {.version = "1.2.3", .commit_latency = latency_from(1)};
    for (uint64_t i = 0, n = 22; i < WIRE_OPERATIONS; i++, n += 25)
        metrics.operations[i] = (struct kho_operation_stats){
            .requests = {n, n + 1, n + 2}, .entries = n + 3, .latency = latency_from(n + 4)};
    wire_metrics_encode(&metrics, bytes);
    expect_vector("status_metrics", bytes, sizeof bytes);
    assert_true(wire_metrics_decode(bytes, sizeof bytes, &decoded));
    wire_metrics_encode(&decoded, bytes);
    expect_vector("status_metrics", bytes, sizeof bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(hellos),     cmocka_unit_test(records_and_frames),
        cmocka_unit_test(promises),   cmocka_unit_test(changes),
        cmocka_unit_test(map_fields), cmocka_unit_test(status_metrics),
    };
    return cmocka_run_group_tests_name("wire_vectors", tests, NULL, NULL);
}
