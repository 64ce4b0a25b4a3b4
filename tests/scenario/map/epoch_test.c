/* epoch_test.c: epochs of the map, requests for another cluster, and the rule of one value per
 * version. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/map.h>

/* A map with a higher epoch arrives while a client works. Its operations restart in the new
 * epoch. */
static void test_raised_epoch(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_put(s, "a", "1");
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, 2, &len);
    struct call_result a = {0};
    struct kho_item item = {.key = "b", .key_len = 1, .value = "2", .value_len = 1};
    assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(raw_map_push(&s->nodes[i], map, len), 0);
    story_await(s, &a, 0);
    assert_int_equal(a.results[0].status, 0);
    call_result_fini(&a);
    story_expect(s, "a", "1");
    story_expect(s, "b", "2");
    assert_int_equal(client_map(s->client->client)->epoch, 2);
    /* The old map is refused from now on, even after a restart. */
    assert_int_equal(raw_map_push(&s->nodes[0], s->cluster->map, s->cluster->map_len),
                     KHO_EEPOCHOLD);
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    assert_int_equal(raw_map_push(&s->nodes[0], s->cluster->map, s->cluster->map_len),
                     KHO_EEPOCHOLD);
    free(map);
    story_end(s);
}

/* A write that is in flight when the epoch rises is sent again with the same version. */
static void test_same_version_after_restart(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, 2, &len);
    struct call_result a = {0};
    struct kho_item item = {.key = "a", .key_len = 1, .value = "1", .value_len = 1};
    story_put(s, "before", "0");
    story_flush(s);
    story_run_ms(s, 1000);
    /* One node is fast and two are slow, so only the first has the record when the epoch rises. */
    vdisk_faults(s->nodes[1].disk)->write_ns = 300 * SIM_MS;
    vdisk_faults(s->nodes[2].disk)->write_ns = 300 * SIM_MS;
    assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
    story_run_ms(s, 60);
    assert_false(a.done);
    struct wire_probe_response first = story_probe(s, 0, "a");
    assert_int_equal(first.state, WIRE_PRESENT);
    vdisk_faults(s->nodes[1].disk)->write_ns = 200 * SIM_US;
    vdisk_faults(s->nodes[2].disk)->write_ns = 200 * SIM_US;
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(raw_map_push(&s->nodes[i], map, len), 0);
    story_await(s, &a, 0);
    assert_int_equal(a.results[0].status, 0);
    assert_int_equal(a.results[0].version.counter, first.version.counter);
    assert_int_equal(a.results[0].version.writer, first.version.writer);
    call_result_fini(&a);
    story_expect(s, "a", "1");
    free(map);
    story_end(s);
}

/* Only one node has the next map, and nothing shows that it is committed. Clients continue in the
 * older epoch without that node. They adopt the map once more nodes have it. */
static void test_one_node_ahead(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 9);
    story_fill(s, "a", 20);
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, 2, &len);
    /* Incompressible, so that a listing must fetch it with a separate read. */
    static uint8_t large[100000];
    for (uint64_t i = 0, noise = 1; i < sizeof large; i += 8)
        kho_store64(large + i, kho_splitmix(&noise));
    struct call_result put = {0};
    struct kho_item item = {
        .key = "large", .key_len = 5, .value = large, .value_len = sizeof large};
    assert_int_equal(
        story_finish(s, &put, submit_records(&put, s->client, CLIENT_PUT, "records", &item, 1, 0)),
        0);
    assert_int_equal(raw_map_push(&s->nodes[2], map, len), 0);
    for (unsigned round = 0; round < 10; round++) {
        story_fill(s, "b", 20);
        story_expect_filled(s, s->client, "a", 20);
        story_expect_filled(s, s->client, "b", 20);
        story_run_ms(s, 1000);
        struct call_result a = {0};
        story_await(s, &a, submit_list(&a, s->client, "records", NULL, 100, 0, 0));
        assert_int_equal(a.status, 0);
        assert_int_equal(a.count, 41);
        call_result_fini(&a);
        assert_int_equal(client_map(s->client->client)->epoch, 1);
    }
    /* The client is idle now, and still discovers the new map. */
    assert_int_equal(raw_map_push(&s->nodes[1], map, len), 0);
    story_run_ms(s, 1100);
    assert_int_equal(client_map(s->client->client)->epoch, 2);
    story_fill(s, "c", 20);
    story_expect_filled(s, s->client, "b", 20);
    story_run_ms(s, 1000);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), 2);
    node_kill(&s->nodes[2]);
    story_expect_filled(s, s->client, "c", 20);
    free(map);
    story_end(s);
}

/* A node that missed a map gets it from a client that writes, without a repair. */
static void test_node_behind(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 7);
    story_fill(s, "a", 3);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_create(s, "more"), 0);
    story_start(s, 2);
    for (unsigned round = 0; round < 10; round++) {
        story_fill(s, "b", 3);
        story_run_ms(s, 1000);
    }
    assert_int_equal(node_stat(&s->nodes[2], STAT_epoch), 2);
    story_expect_verified(s);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "b", 3);
    story_end(s);
}

/* A map change completes once a majority of the nodes has the new map, so a node with a slow disk
 * may still lack it. A verify call directly after the change waits for that node. */
static void test_verify_during_map_push(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    story_fill(s, "a", 20);
    story_flush(s);
    vdisk_faults(s->nodes[2].disk)->write_ns = 120 * SIM_MS;
    assert_int_equal(story_create(s, "more"), 0);
    assert_int_equal(node_stat(&s->nodes[2], STAT_epoch), 1);
    story_expect_verified(s);
    assert_int_equal(node_stat(&s->nodes[2], STAT_epoch), 2);
    story_end(s);
}

/* A map of the same epoch with another hash is refused. */
static void test_other_map_of_the_same_epoch(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    size_t len;
    s->cluster->wall_ms++; /* the map records this as the time of the change */
    uint8_t *map = cluster_map_make(s->cluster, 1, &len);
    s->cluster->wall_ms--;
    assert_int_not_equal(raw_map_push(&s->nodes[0], map, len), 0);
    assert_int_equal(raw_map_push(&s->nodes[0], s->cluster->map, s->cluster->map_len), 0);
    free(map);
    story_put(s, "a", "1");
    story_expect(s, "a", "1");
    story_end(s);
}

/* A node refuses every request that names another cluster. */
static void test_wrong_cluster(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    struct raw raw;
    struct kho_id other = s->cluster->id;
    other.bytes[3] ^= 1;
    assert_int_equal(raw_open(&raw, &s->nodes[0], &other, 1), 0);
    assert_int_equal(raw.hello.status, KHO_ECLUSTER);
    raw_close(&raw);
    /* Send a request for another cluster on a connection whose HELLO named no cluster. */
    struct wire_header header;
    const uint8_t *body;
    uint8_t request[WIRE_PROBE_REQUEST] = {1};
    struct kho_id own = s->cluster->id;
    assert_int_equal(raw_open(&raw, &s->nodes[0], NULL, 0), 0);
    assert_int_equal(raw.hello.status, 0);
    s->cluster->id = other;
    raw_send(&raw, WIRE_PROBE, 0, 1, raw.hello.epoch, raw.hello.map_hash, request, sizeof request);
    s->cluster->id = own;
    assert_int_equal(raw_receive(&raw, &header, &body), 0);
    assert_int_equal(header.status, KHO_ECLUSTER);
    raw_close(&raw);
    story_put(s, "a", "1");
    story_end(s);
}

/* Writes a record over a raw connection. Returns the status of the request if it failed, otherwise
 * that of its entry. */
static int write_raw(struct story *s, unsigned node, const struct record *record)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *body;
    uint8_t bytes[512];
    size_t len = record_encode(record, bytes);
    assert_int_equal(raw_open(&raw, &s->nodes[node], &s->cluster->id, 0), 0);
    assert_int_equal(raw.hello.status, 0);
    raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, bytes, len);
    assert_int_equal(raw_receive(&raw, &header, &body), 0);
    int status = header.status != 0 ? header.status : (int32_t)kho_load32(body);
    raw_close(&raw);
    return status;
}

/* A version has only one value. Writing the same record twice is the same as writing it once, and
 * another value with that version is refused. Records with a wrong content hash or a far-future
 * version are refused too. */
static void test_one_version_one_value(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 5);
    struct record record = {
        .collection = 1,
        .key_len = 1,
        .version = {.counter = version_counter_at(1700000000500ull), .writer = 9},
        .raw_len = 3,
        .stored_len = 3,
        .hash = content_hash("one", 3),
        .key = (const uint8_t *)"k",
        .value = (const uint8_t *)"one"};
    assert_int_equal(write_raw(s, 0, &record), 0);
    assert_int_equal(write_raw(s, 0, &record), 0);
    assert_int_equal(write_raw(s, 1, &record), 0);
    record.value = (const uint8_t *)"two";
    assert_int_equal(write_raw(s, 0, &record), KHO_ECHECKSUM);
    for (int i = 0; i < 8; i++)
        story_expect(s, "k", "one"); /* so that node 0 caches the record and can compare its hash */
    record.hash = content_hash("two", 3);
    assert_int_equal(write_raw(s, 0, &record), KHO_ECONFLICT);
    record.version.counter = version_counter_at(1700000000000ull + 2 * KHO_COUNTER_AHEAD_MS);
    assert_int_equal(write_raw(s, 0, &record), KHO_ETOOFAR);
    story_expect(s, "k", "one");
    story_end(s);
}

/* Random bytes and malformed frames end their own connection and affect no other. */
static void test_malformed_input(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    for (unsigned i = 0; i < 60; i++) {
        uint8_t bytes[700];
        struct raw raw;
        for (size_t at = 0; at < sizeof bytes; at++)
            bytes[at] = (uint8_t)rng_below(&s->sim.rng, 256);
        if (i % 3 == 0) { /* an invalid HELLO */
            struct vconn *conn = vnet_raw_connect(s->cluster->net, 0);
            vnet_raw_send(s->cluster->net, conn, bytes, sizeof bytes);
            story_run_ms(s, 20);
            vnet_raw_close(s->cluster->net, conn);
            continue;
        }
        assert_int_equal(raw_open(&raw, &s->nodes[0], &s->cluster->id, 0), 0);
        if (i % 3 == 1) {
            vnet_raw_send(s->cluster->net, raw.conn, bytes, sizeof bytes);
        } else { /* a valid frame with an invalid body */
            uint8_t type = (uint8_t)(1 + rng_below(&s->sim.rng, WIRE_TYPE_END - 1));
            raw_send(&raw, type, (uint8_t)rng_below(&s->sim.rng, 32),
                     (uint16_t)rng_below(&s->sim.rng, 40), raw.hello.epoch, raw.hello.map_hash,
                     bytes, rng_below(&s->sim.rng, sizeof bytes));
        }
        story_run_ms(s, 20);
        raw_close(&raw);
    }
    story_put(s, "a", "1");
    story_expect(s, "a", "1");
    assert_true(node_serving(&s->nodes[0]));
    story_run_ms(s, 2000);
    assert_true(node_stat(&s->nodes[0], STAT_connections) <= 4);
    story_end(s);
}

/* Node n1 is readmitted while n2 is down. The admin cannot reach n1, so n1 learns of its
 * readmission only from the map of a later change by another admin. The readmission has still taken
 * effect, and the first admin's call succeeds. */
static void test_readmitted_by_newer_map(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = 5;
    struct story *s = story_begin(&options, 9);
    struct sim_client *other = story_add_admin(s);
    struct call_result a = {0}, b = {0};
    story_fill(s, "a", 3);
    node_kill(&s->nodes[2]);
    story_wipe(s, 1);
    story_run_ms(s, 3000);
    assert_int_equal(submit_readmit(&a, s->admin, "n1", 20000), 0);
    while (node_stat(&s->nodes[0], STAT_epoch) == 1)
        assert_true(sim_step(&s->sim));
    vnet_block(s->cluster->net, s->admin->index, 1, true, true);
    assert_int_equal(submit_collection_create(&b, other, "more", 10000), 0);
    assert_true(call_result_wait(&b, other, 60 * SIM_S));
    assert_int_equal(b.status, 0);
    assert_false(a.done);
    assert_int_equal(node_stat(&s->nodes[1], STAT_epoch), 3);
    vnet_block(s->cluster->net, s->admin->index, 1, true, false);
    assert_int_equal(story_finish(s, &a, 0), 0);
    call_result_fini(&b);
    story_end(s);
}

/* One admin changes a node's weight from 1 to 2. A second admin, whose outdated map still says 1,
 * then sets it to 1. That change must be made, not reported as already done. */
static void test_change_with_outdated_map(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 10);
    struct sim_client *other = story_add_admin(s);
    struct sim_client *clients[] = {other, s->admin};
    story_fill(s, "a", 3);
    for (unsigned i = 0; i < 2; i++) {
        struct call_result a = {0};
        struct kho_node_change change = {.verb = KHO_NODE_SET, .name = "n1", .weight = 2 - i};
        struct map_node node;
        assert_int_equal(client_map(s->admin->client)->epoch, 1);
        assert_int_equal(submit_node_change(&a, clients[i], &change, 10000), 0);
        assert_true(call_result_wait(&a, clients[i], 60 * SIM_S));
        assert_int_equal(a.status, 0);
        map_node(client_map(clients[i]->client), 1, &node);
        assert_int_equal(node.weight, 2 - i);
        call_result_fini(&a);
    }
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_raised_epoch),
        cmocka_unit_test(test_same_version_after_restart),
        cmocka_unit_test(test_one_node_ahead),
        cmocka_unit_test(test_node_behind),
        cmocka_unit_test(test_verify_during_map_push),
        cmocka_unit_test(test_other_map_of_the_same_epoch),
        cmocka_unit_test(test_wrong_cluster),
        cmocka_unit_test(test_one_version_one_value),
        cmocka_unit_test(test_malformed_input),
        cmocka_unit_test(test_readmitted_by_newer_map),
        cmocka_unit_test(test_change_with_outdated_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
