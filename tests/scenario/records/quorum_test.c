/* quorum_test.c: what a majority of the replicas can do, and a minority cannot. */
#include "tests/scenario/lib/story.h"

/* Records are put, read, overwritten and deleted on three healthy nodes. */
static void test_put_get_del(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_expect(s, "a", NULL);
    story_put(s, "a", "first");
    story_expect(s, "a", "first");
    story_put(s, "a", "second");
    story_expect(s, "a", "second");
    struct outcome o = story_write(s, s->client, CLIENT_DEL, "a", NULL, NULL, 0);
    assert_int_equal(o.status, 0);
    story_expect(s, "a", NULL);
    story_put(s, "empty", "");
    story_expect(s, "empty", "");
    story_flush(s);
    story_expect_verified(s);
    story_end(s);
}

/* No call fails if any one node is down. When the node returns, a repair brings it up to date. */
static void test_one_node_dead(void **state)
{
    (void)state;
    for (unsigned dead = 0; dead < 3; dead++) {
        struct story *s = story_begin(NULL, 2 + dead);
        story_put(s, "before", "1");
        node_kill(&s->nodes[dead]);
        story_expect(s, "before", "1");
        story_fill(s, "r", 20);
        story_expect_filled(s, s->client, "r", 20);
        story_start(s, dead);
        story_expect_filled(s, s->client, "r", 20);
        assert_int_equal(story_repair(s, NULL), 0);
        story_expect_verified(s);
        /* With another node down, reads depend on the repaired records. */
        node_kill(&s->nodes[(dead + 1) % 3]);
        story_expect_filled(s, s->client, "r", 20);
        story_end(s);
    }
}

/* With two nodes down, reads and writes fail as unavailable before their deadline. They succeed
 * again once one node is back. */
static void test_two_nodes_dead(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 5);
    story_put(s, "a", "1");
    node_kill(&s->nodes[0]);
    node_power_cut(&s->nodes[1]);
    story_run_ms(s, 10);
    struct outcome o = story_read(s, s->client, CLIENT_GET, "a", 8000);
    assert_int_equal(o.status, KHO_EUNAVAILABLE);
    assert_true(o.took_ms < 8000);
    o = story_write(s, s->client, CLIENT_PUT, "a", "2", NULL, 8000);
    assert_int_equal(o.status, KHO_EUNAVAILABLE);
    assert_int_equal(o.outcome, KHO_NOT_APPLIED);
    assert_true(o.took_ms < 8000);
    /* A short call keeps that error, even if the last node is too slow to confirm the map. */
    story_run_ms(s, 2000);
    node_pause(&s->nodes[2], SIM_S);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "a", 100).status, KHO_EUNAVAILABLE);
    story_start(s, 0);
    story_run_ms(s, 5000);
    story_expect(s, "a", "1");
    story_put(s, "a", "3");
    story_expect(s, "a", "3");
    story_end(s);
}

/* A write that was sent before the majority was lost is in doubt. A retry with its token completes
 * it. */
static void test_sent_write_is_in_doubt(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    story_put(s, "a", "1");
    story_flush(s);
    struct call_result a = {0};
    struct kho_item item = {.key = "a", .key_len = 1, .value = "2", .value_len = 1};
    /* Two disks hang, so the write reaches the nodes but is not acknowledged. */
    vdisk_faults(s->nodes[0].disk)->write_ns = 3600 * SIM_S;
    vdisk_faults(s->nodes[1].disk)->write_ns = 3600 * SIM_S;
    assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 6000), 0);
    story_run_ms(s, 100);
    assert_false(a.done);
    node_kill(&s->nodes[0]);
    node_kill(&s->nodes[1]);
    story_await(s, &a, 0);
    assert_int_equal(a.results[0].status, KHO_EINDOUBT);
    assert_int_equal(a.results[0].outcome, KHO_IN_DOUBT);
    assert_true(a.ended_ns - a.begun_ns <= 6020 * SIM_MS);
    struct kho_token token = a.results[0].token;
    struct kho_version version = a.results[0].version;
    call_result_fini(&a);
    for (unsigned i = 0; i < 2; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = 200 * SIM_US;
    /* Every quorum now includes the replica that has the write. */
    story_start(s, 0);
    story_run_ms(s, 3000);
    struct outcome o = story_write(s, s->client, CLIENT_PUT, "a", "2", &token, 0);
    assert_int_equal(o.status, 0);
    assert_int_equal(o.version.counter, version.counter);
    assert_int_equal(o.version.writer, version.writer);
    story_expect(s, "a", "2");
    /* The token is refused at once if it is used with another value. */
    item.value = "3";
    item.token = &token;
    assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), KHO_ETOKEN);
    story_end(s);
}

/* A read that notices a lagging replica repairs it. */
static void test_read_writes_back(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 7);
    story_put(s, "a", "1");
    story_flush(s);
    node_kill(&s->nodes[2]);
    story_put(s, "a", "2");
    struct wire_probe_response newest = story_probe(s, 0, "a");
    /* Crash the writer, so that only the read can update the node that was down. */
    sim_client_crash(s->client);
    story_start(s, 2);
    assert_true(version_compare(story_probe(s, 2, "a").version, newest.version) < 0);
    node_kill(&s->nodes[1]);
    sim_client_start(s->client);
    story_expect(s, "a", "2");
    story_run_ms(s, 100);
    struct version rewritten = story_probe(s, 2, "a").version;
    assert_true(version_compare(rewritten, newest.version) > 0);
    assert_int_equal(version_compare(story_probe(s, 0, "a").version, rewritten), 0);
    story_end(s);
}

/* A suspended node slows calls down, but fails none. */
static void test_stopped_node(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    story_fill(s, "x", 3);
    node_pause(&s->nodes[1], 20 * SIM_S);
    story_fill(s, "y", 10);
    story_expect_filled(s, s->client, "x", 3);
    story_expect_filled(s, s->client, "y", 10);
    story_run_ms(s, 25000);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* One node has a slow disk. A read that waits for it is hedged to another node as soon as it takes
 * longer than the other nodes usually do, long before hedge_ms. */
static void test_slow_disk(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.hedge_ms = 1500;
    options.footer_entries = 5; /* so that recovery does not read and cache the blocks */
    struct story *s = story_begin(&options, 11);
    story_fill(s, "x", 200);
    story_flush(s);
    story_expect_filled(s, s->client, "x", 200);
    /* A restart empties the node's cache. */
    node_kill(&s->nodes[1]);
    story_start(s, 1);
    story_run_ms(s, 3000);                      /* the client reconnects to the node */
    assert_int_equal(story_repair(s, NULL), 0); /* it confirms the node (R16.8) */
    vdisk_faults(s->nodes[1].disk)->read_ns = SIM_S;
    uint64_t reads = node_stat(&s->nodes[1], STAT_disk_reads);
    for (unsigned i = 0; i < 200; i++) {
        char key[8];
        snprintf(key, sizeof key, "x%u", i);
        struct outcome o = story_read(s, s->client, CLIENT_GET, key, 0);
        assert_int_equal(o.status, 0);
        assert_true(o.took_ms < 500);
    }
    assert_true(node_stat(&s->nodes[1], STAT_disk_reads) > reads);
    story_end(s);
}

/* The client reconnects to a restarted node before it declares the node unavailable, even while
 * another node is down. */
static void test_back_in_time(void **state)
{
    (void)state;
    for (uint64_t seed = 50; seed < 70; seed++) {
        struct story *s = story_begin(NULL, seed);
        story_put(s, "a", "1");
        node_kill(&s->nodes[1]);
        story_run_ms(s, 3000);
        node_kill(&s->nodes[2]);
        story_run_ms(s, 1500);
        story_start(s, 2);
        assert_int_equal(story_read(s, s->client, CLIENT_GET, "a", 5000).status, 0);
        story_end(s);
    }
}

/* A write arrives again while its first copy is on the way to a slow disk. The duplicate is not
 * acknowledged before the record is durable. */
static void test_duplicate_in_flight(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 151);
    struct node *node = &s->nodes[0];
    struct raw raw;
    uint8_t body[RAW_WRITE_MAX];
    uint64_t counter = version_counter_at(node_now(node).wall_ms);
    uint32_t shard = raw_partition(s->cluster, "k") % node->shard_count;
    assert_int_equal(raw_open_shard(&raw, node, shard, NULL, 0), 0);
    vdisk_faults(node->shards[shard].disk)->write_ns = SIM_S;
    raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body,
             raw_write_encode("k", "one", counter, false, body));
    assert_int_equal(raw_write(node, "k", "one", counter, false), 0);
    assert_int_equal(story_probe(s, 0, "k").version.counter, counter);
    raw_close(&raw);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_back_in_time),           cmocka_unit_test(test_put_get_del),
        cmocka_unit_test(test_one_node_dead),          cmocka_unit_test(test_two_nodes_dead),
        cmocka_unit_test(test_sent_write_is_in_doubt), cmocka_unit_test(test_read_writes_back),
        cmocka_unit_test(test_stopped_node),           cmocka_unit_test(test_slow_disk),
        cmocka_unit_test(test_duplicate_in_flight),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
