/* handle_map_test.c: tests how the cluster map, the epoch and the shard number decide whether a
 * request is served. It uses the fake store. */
#include "tests/lib/node/server_rig.h"

static struct serving_frame frame;

/* A node without a map serves only map requests, and refuses a map that does not list its
 * incarnation. */
static void test_no_map(void **state)
{
    (void)state;
    struct serving *s = serving_create();
    struct wire_header header;
    size_t length;
    serving_connect(s, 0);
    for (uint8_t type = WIRE_PROBE; type < WIRE_TYPE_END; type++) {
        if (type == WIRE_MAP_PUSH || type == WIRE_DATA)
            continue;
        frame_begin(&frame);
        uint64_t request = serving_send(s, 0, &frame, type, 0);
        serving_step(s);
        serving_expect(s, 0, request, type == WIRE_MAP ? 0 : KHO_ENOMAP, &header);
        assert_int_equal(header.count, 0);
        assert_int_equal(header.length, KHO_FRAME_HEADER);
    }
    /* Only a check of its room gets the statistics. With the epoch 0, they back no map. */
    frame_begin(&frame);
    frame.count = 1;
    uint64_t room = serving_send(s, 0, &frame, WIRE_STATUS, 0);
    serving_step(s);
    serving_expect(s, 0, room, 0, &header);
    assert_int_equal(header.count, STAT_COUNT);
    assert_true(header.epoch == 0 && header.map_hash == 0);
    uint8_t *bytes = serving_map(1, 0, 0, 9, &length);
    uint64_t request = serving_push_map(s, 0, bytes, length, false, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, KHO_EINCARNATION, &header);
    bytes[60] ^= 1;
    request = serving_push_map(s, 0, bytes, length, false, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, KHO_ECHECKSUM, &header);
    free(bytes);
    serving_destroy(s);
}

/* A request for another cluster or epoch is refused before it has any effect (R5). Only a client
 * with an older epoch receives the map. */
static void test_epochs(void **state)
{
    (void)state;
    struct serving *s = serving_create();
    struct wire_header header;
    serving_connect(s, 0);
    serving_use_map(s, 0, 5);
    struct {
        uint64_t epoch, hash;
        uint8_t cluster;
        int status;
    } cases[] = {{5, s->map.hash, 9, KHO_ECLUSTER},
                 {4, s->map.hash, 1, KHO_EEPOCHOLD},
                 {6, s->map.hash, 1, KHO_EBEHIND},
                 {5, s->map.hash + 1, 1, KHO_EMAP}};
    struct map saved = s->map;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        s->map.epoch = cases[i].epoch;
        s->map.hash = cases[i].hash;
        s->map.cluster.bytes[0] = cases[i].cluster;
        frame_begin(&frame);
        frame_add_record(&frame, 1, "key-1", 100, "v", 1);
        uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
        serving_step(s);
        const uint8_t *body = serving_expect(s, 0, request, cases[i].status, &header);
        assert_int_equal(header.epoch, 5);
        assert_int_equal(header.map_hash, saved.hash);
        assert_int_equal(header.length - KHO_FRAME_HEADER,
                         cases[i].status == KHO_EEPOCHOLD ? saved.length : 0);
        if (cases[i].status == KHO_EEPOCHOLD)
            assert_memory_equal(body, saved.bytes, saved.length);
        frame_begin(&frame);
        request = serving_send(s, 0, &frame, WIRE_STATUS, 0);
        serving_step(s);
        serving_expect(s, 0, request, cases[i].cluster == 1 ? 0 : KHO_ECLUSTER, &header);
        frame_begin(&frame);
        request = serving_send(s, 0, &frame, WIRE_MAP, 0);
        serving_step(s);
        serving_expect(s, 0, request, 0, &header);
        assert_int_equal(header.count, 1);
        s->map = saved;
    }
    assert_int_equal(fake->count, 0);
    serving_destroy(s);
}

/* The map authority commits a map change by compare-and-swap, and a client that loses the race
 * receives the current map. */
static void test_map_push(void **state)
{
    (void)state;
    struct serving *s = serving_create();
    struct wire_header header;
    size_t length;
    serving_connect(s, 0);
    uint8_t *first = serving_map(1, 0, 1, 0, &length); /* Node 1 is the map authority. */
    uint64_t request = serving_push_map(s, 0, first, length, true, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, KHO_ENOTAUTHORITY, &header);
    free(first);
    first = serving_map(1, 0, 0, 0, &length);
    request = serving_push_map(s, 0, first, length, true, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    uint64_t hash = store_map(fake)->hash;
    uint8_t *a = serving_map(2, 1, 0, 0, &length), *b = serving_map(2, 2, 0, 0, &length);
    request = serving_push_map(s, 0, a, length, true, 1, hash + 1);
    serving_step(s);
    serving_expect(s, 0, request, KHO_EEPOCHOLD, &header);
    assert_int_equal(header.length, KHO_FRAME_HEADER + length);
    fake->hold_map = true;
    request = serving_push_map(s, 0, a, length, true, 1, hash);
    serving_step(s);
    serving_expect_nothing(s, 0); /* The response waits until the map is durable. */
    uint64_t second = serving_push_map(s, 0, b, length, true, 1, hash);
    serving_step(s);
    serving_expect(s, 0, second, KHO_EBUSY, &header);
    fake_map_end(0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.epoch, 2);
    second = serving_push_map(s, 0, b, length, true, 1, hash);
    request = serving_push_map(s, 0, a, length, true, 1, hash); /* A retry of the same map. */
    serving_step(s);
    serving_expect(s, 0, second, KHO_EEPOCHOLD, &header);
    serving_expect(s, 0, request, 0, &header);
    free(first);
    free(a);
    free(b);
    serving_destroy(s);
}

/* Once etcd is the map authority, a node refuses to commit any map, even the direct successor of
 * its own. It still accepts maps that etcd has committed. */
static void test_authority_in_etcd(void **state)
{
    (void)state;
    struct serving *s = serving_create();
    struct wire_header header;
    size_t length;
    serving_connect(s, 0);
    uint8_t *kept = serving_map(1, 0, 0, 0, &length), *next = serving_map(2, 0, 0, 0, &length);
    kho_store64(kept + 92, 77);
    kho_store64(kept + 100, 1);
    struct kho_id hash = map_hash(kept, length);
    memcpy(kept + 32, hash.bytes, 16);
    uint64_t request = serving_push_map(s, 0, kept, length, true, 0, 0);
    serving_step(s);
    /* The node itself commits the transfer of authority. */
    serving_expect(s, 0, request, 0, &header);
    assert_true(map_in_etcd(store_map(fake)));
    request = serving_push_map(s, 0, next, length, true, 1, store_map(fake)->hash);
    serving_step(s);
    serving_expect(s, 0, request, KHO_EETCD, &header);
    request = serving_push_map(s, 0, kept, length, true, 0, 0); /* A retry after a lost response. */
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    request = serving_push_map(s, 0, next, length, false, 0, 0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    assert_int_equal(store_map(fake)->epoch, 2);
    free(kept);
    free(next);
    serving_destroy(s);
}

/* A write, flush or read that was accepted under an old epoch is not acknowledged under a newer one
 * (R5). */
static void test_epoch_rises_in_flight(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    const uint8_t *body;
    serving_put(s, 0, "key-1", 100, "value", 5);
    fake->hold_commits = true;
    fake->hold_reads = true;
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 101, "v", 1);
    serving_send(s, 0, &frame, WIRE_WRITE, 0);
    frame_begin(&frame);
    serving_send(s, 0, &frame, WIRE_FLUSH, 0);
    frame_begin(&frame);
    for (int i = 0; i < 100; i++)
        frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    serving_send(s, 0, &frame, WIRE_READ, 0);
    frame_begin(&frame);
    struct wire_list_request query = {.collection = 1, .partition_to = 8, .mode = KHO_LIST_RECORDS};
    wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
    serving_send(s, 0, &frame, WIRE_LIST, 0);
    serving_step(s);
    serving_connect(s, 1);
    serving_use_map(s, 1, 2);
    fake->hold_commits = false;
    fake_reads_end(1000);
    serving_step(s);
    int seen = 0;
    while (serving_response(s, 0, &header, &body)) {
        assert_int_equal(header.status, KHO_EEPOCHOLD);
        assert_int_equal(header.epoch, 2);
        seen++;
    }
    assert_int_equal(seen, 4);
    assert_int_equal(fake->pinned, 0);
    assert_int_equal(fake->count, 2); /* The write is stored nevertheless. */
    serving_destroy(s);
}

/* A shard responds "unknown" for the partitions of another shard of its node, because "absent"
 * would count as a vote (R2). */
static void test_other_shard(void **state)
{
    (void)state;
    struct serving *s = serving_create_shards(2);
    struct wire_header header;
    char key[32];
    serving_connect(s, 0);
    serving_use_map(s, 0, 1);
    for (uint32_t n = 0, seen = 0; seen != 3; n++) {
        struct wire_probe_response response;
        uint32_t partition;
        snprintf(key, sizeof key, "key-%u", n);
        struct wire_probe_request query = {.collection = 1,
                                           .hash = serving_hash(s, 1, key, &partition)};
        if (partition == 7)
            continue;
        bool other = partition % 2 != 0;
        seen |= other ? 1 : 2;
        query.partition = partition;
        frame_begin(&frame);
        wire_probe_request_encode(&query, frame_add(&frame, WIRE_PROBE_REQUEST));
        uint64_t request = serving_send(s, 0, &frame, WIRE_PROBE, 0);
        serving_step(s);
        wire_probe_response_decode(serving_expect(s, 0, request, 0, &header), &response);
        assert_int_equal(response.state, other ? WIRE_UNKNOWN : WIRE_ABSENT);
    }
    serving_destroy(s);
}

/* A map push is acknowledged once all shards of the node have the latest map. This also applies to
 * pending pushes of older maps, and to a repeated push of the current one. */
static void test_map_spreads(void **state)
{
    (void)state;
    struct serving *s = serving_create_shards(2);
    struct wire_header header;
    size_t length;
    serving_connect(s, 0);
    uint8_t *maps[3];
    uint64_t requests[3];
    for (unsigned i = 0; i < 3; i++) {
        maps[i] = serving_map(i + 1, 0, 0, 0, &length);
        requests[i] = serving_push_map(s, 0, maps[i], length, false, 0, 0);
        serving_step(s);
        serving_expect_nothing(s, 0);
        assert_int_equal(shard_epoch(s->shard), i + 1);
    }
    shard_map_propagated(s->shard, 2, s->now);
    serving_step(s);
    serving_expect_nothing(s, 0);
    shard_map_propagated(s->shard, 3, s->now);
    serving_step(s);
    for (unsigned i = 0; i < 3; i++)
        serving_expect(s, 0, requests[i], 0, &header);
    requests[2] = serving_push_map(s, 0, maps[2], length, false, 0, 0);
    serving_step(s);
    serving_expect(s, 0, requests[2], 0, &header);
    for (unsigned i = 0; i < 3; i++)
        free(maps[i]);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_authority_in_etcd),
        cmocka_unit_test(test_no_map),
        cmocka_unit_test(test_epochs),
        cmocka_unit_test(test_map_push),
        cmocka_unit_test(test_epoch_rises_in_flight),
        cmocka_unit_test(test_other_shard),
        cmocka_unit_test(test_map_spreads),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
