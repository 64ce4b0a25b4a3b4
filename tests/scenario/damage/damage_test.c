/* damage_test.c: nodes distinguish corrupt, torn and lost data, and the cluster recovers from
 * each. */
#include "tests/scenario/lib/story.h"

#include <errno.h>

/* A block that no footer lists is corrupted, so recovery reads it at the next start and finds the
 * damage. The node reports the value as unknown, and readers get it from the other nodes. A repair
 * restores it, after which reads succeed even with another node down. */
static void test_corrupt_block(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.footer_entries = 1000;
    struct story *s = story_begin(&options, 1);
    uint8_t value[64];
    story_fill(s, "r", 40);
    story_flush(s);
    story_run_ms(s, 200);
    story_fill_value("r", 17, value);
    assert_true(story_corrupt(s, s->nodes[1].disk, value, sizeof value));
    node_kill(&s->nodes[1]);
    story_start(s, 1);
    struct wire_probe_response probe = story_probe(s, 1, "r17");
    assert_true(probe.state == WIRE_VALUE_UNKNOWN || probe.state == WIRE_UNKNOWN);
    story_expect_filled(s, s->client, "r", 40);
    struct kho_repair_result repaired;
    assert_int_equal(story_repair(s, &repaired), 0);
    assert_true(repaired.markers_cleared > 0 || repaired.records_copied > 0);
    story_expect_verified(s);
    assert_int_equal(story_probe(s, 1, "r17").state, WIRE_PRESENT);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "r", 40);
    story_end(s);
}

/* A block that a footer lists is corrupted. Recovery takes the key and version from the footer and
 * does not read the block. A later read finds the damage and gets the record from another node. A
 * repair restores it. */
static void test_corrupt_block_with_footer(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.footer_entries = 5;
    struct story *s = story_begin(&options, 1);
    uint8_t value[64];
    story_fill(s, "r", 40);
    story_flush(s);
    story_run_ms(s, 200);
    story_fill_value("r", 17, value);
    assert_true(story_corrupt(s, s->nodes[1].disk, value, sizeof value));
    node_kill(&s->nodes[1]);
    story_start(s, 1);
    struct wire_probe_response before = story_probe(s, 1, "r17"), probe = before;
    assert_int_equal(before.state, WIRE_PRESENT);
    assert_int_equal(node_stat(&s->nodes[1], STAT_damage_markers), 0);
    assert_int_equal(story_repair(s, NULL), 0); /* reads avoid an unconfirmed replica */
    for (unsigned round = 0; round < 50 && probe.state == WIRE_PRESENT; round++) {
        story_expect_filled(s, s->client, "r", 40);
        probe = story_probe(s, 1, "r17");
    }
    assert_int_equal(probe.state, WIRE_VALUE_UNKNOWN);
    assert_int_equal(version_compare(probe.version, before.version), 0);
    /* The node also marks other values of the block as damaged, but only those that were read from
     * it. Their number depends on the order in which readers try the replicas, so count them. */
    unsigned unknown = 0;
    for (unsigned i = 0; i < 40; i++) {
        char key[8];
        snprintf(key, sizeof key, "r%u", i);
        unknown += story_probe(s, 1, key).state == WIRE_VALUE_UNKNOWN;
    }
    assert_int_equal(node_stat(&s->nodes[1], STAT_damaged_values), unknown);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    assert_int_equal(story_probe(s, 1, "r17").state, WIRE_PRESENT);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "r", 40);
    story_end(s);
}

/* The scrub finds corruption in data that no client reads. The node stops voting for the affected
 * records and shows that in its statistics. After a repair it votes again. */
static void test_corruption_found_by_scrub(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    uint8_t value[64];
    options.scrub_ms = 2000;
    struct story *s = story_begin(&options, 3);
    story_fill(s, "r", 40);
    story_flush(s);
    story_run_ms(s, 5000);
    assert_int_equal(node_stat(&s->nodes[1], STAT_damage_markers), 0);
    story_fill_value("r", 17, value);
    assert_true(story_corrupt(s, s->nodes[1].disk, value, sizeof value));
    story_run_ms(s, 5000);
    assert_int_equal(node_stat(&s->nodes[1], STAT_damage_markers), 1);
    uint8_t probed = story_probe(s, 1, "r17").state;
    assert_true(probed == WIRE_VALUE_UNKNOWN || probed == WIRE_UNKNOWN);
    story_expect_filled(s, s->client, "r", 40);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(node_stat(&s->nodes[1], STAT_damage_markers), 0);
    assert_int_equal(story_probe(s, 1, "r17").state, WIRE_PRESENT);
    node_kill(&s->nodes[0]); /* node 1's vote is needed now */
    story_expect_filled(s, s->client, "r", 40);
    story_end(s);
}

/* A read finds corruption on a running node, and gets the correct bytes from another node. */
static void test_corruption_found_by_read(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    uint8_t value[64];
    story_fill(s, "r", 40);
    story_flush(s);
    /* Restart the nodes to empty their caches, then corrupt one disk. */
    for (unsigned i = 0; i < 3; i++) {
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    story_fill_value("r", 9, value);
    assert_true(story_corrupt(s, s->nodes[0].disk, value, sizeof value));
    for (unsigned round = 0; round < 6; round++)
        story_expect_filled(s, s->client, "r", 40);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_expect_filled(s, s->client, "r", 40);
    story_end(s);
}

/* Recovery discards a tail that is clearly torn. The node keeps all acknowledged writes and is not
 * suspect. */
static void test_torn_tail(void **state)
{
    (void)state;
    for (uint64_t seed = 10; seed < 16; seed++) {
        struct story *s = story_begin(NULL, seed);
        story_fill(s, "r", 10);
        story_flush(s);
        /* The power of one node fails while a write is in flight. */
        struct call_result a = {0};
        uint8_t big[30000];
        for (size_t i = 0; i < sizeof big; i++)
            big[i] = (uint8_t)rng_below(&s->sim.rng, 256);
        struct kho_item item = {.key = "t", .key_len = 1, .value = big, .value_len = sizeof big};
        vdisk_faults(s->nodes[1].disk)->write_ns = SIM_S;
        assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
        story_run_ms(s, 20);
        node_power_cut(&s->nodes[1]);
        vdisk_faults(s->nodes[1].disk)->write_ns = 200 * SIM_US;
        assert_true(call_result_wait(&a, s->client, 30 * SIM_S));
        assert_int_equal(a.results[0].status, 0);
        call_result_fini(&a);
        story_start(s, 1);
        for (unsigned i = 0; i < 10; i++) {
            char key[8];
            snprintf(key, sizeof key, "r%u", i);
            assert_int_equal(story_probe(s, 1, key).state, WIRE_PRESENT);
        }
        story_expect_filled(s, s->client, "r", 10);
        assert_int_equal(story_repair(s, NULL), 0);
        story_expect_verified(s);
        story_end(s);
    }
}

/* Garbage after the end of the log makes a shard suspect, so that it does not vote. That is
 * harmless on its own, but reads fail if another node is down as well. After a repair the shard is
 * no longer suspect. */
static void test_garbage_tail(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 20);
    story_fill(s, "r", 10);
    story_flush(s);
    story_run_ms(s, 500);
    node_kill(&s->nodes[1]);
    assert_true(damage_garbage_after_log(&s->sim, s->nodes[1].disk, 0, 6000));
    story_start(s, 1);
    assert_int_equal(node_stat(&s->nodes[1], STAT_suspect), 1);
    story_expect_filled(s, s->client, "r", 10);
    /* With one node suspect and one down, a read fails. It needs either two replicas that are not
     * suspect, or responses from all three (R3). */
    node_kill(&s->nodes[2]);
    struct outcome o = story_read(s, s->client, CLIENT_GET, "r3", 6000);
    assert_true(o.status == KHO_EUNAVAILABLE || o.status == KHO_EDEADLINE);
    story_start(s, 2);
    story_run_ms(s, 5000);
    story_expect_filled(s, s->client, "r", 10);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(node_stat(&s->nodes[1], STAT_suspect), 0);
    story_expect_verified(s);
    node_kill(&s->nodes[2]);
    story_expect_filled(s, s->client, "r", 10);
    story_end(s);
}

/* The whole site repeatedly loses power under load. All acknowledged writes survive without the
 * help of an admin. */
static void test_site_power_cut(void **state)
{
    (void)state;
    for (uint64_t seed = 30; seed < 34; seed++) {
        struct story *s = story_begin(NULL, seed);
        for (unsigned round = 0; round < 3; round++) {
            char prefix[16];
            struct call_result a = {0};
            struct kho_item item = {.key = "t", .key_len = 1, .value = "x", .value_len = 1};
            snprintf(prefix, sizeof prefix, "r%u-", round);
            story_fill(s, prefix, 8);
            assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
            cluster_run(s->cluster, rng_below(&s->sim.rng, 2 * SIM_MS));
            for (unsigned i = 0; i < 3; i++)
                node_power_cut(&s->nodes[i]);
            story_run_ms(s, 50);
            for (unsigned i = 0; i < 3; i++)
                story_start(s, i);
            story_await(s, &a, 0);
            call_result_fini(&a);
            story_run_ms(s, 8000); /* a client abandons a silent connection after 5 s */
            for (unsigned before = 0; before <= round; before++) {
                snprintf(prefix, sizeof prefix, "r%u-", before);
                story_expect_filled(s, s->client, prefix, 8);
            }
        }
        story_end(s);
    }
}

/* A reinitialised node is refused until an admin readmits it. A repair then restores its data. */
static void test_wiped_node(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 40);
    story_fill(s, "r", 30);
    story_flush(s);
    story_wipe(s, 2);
    assert_int_equal(raw_map_push(&s->nodes[2], s->cluster->map, s->cluster->map_len),
                     KHO_EINCARNATION);
    story_expect_filled(s, s->client, "r", 30);
    assert_int_equal(story_readmit(s, "n2"), 0);
    struct wire_probe_response probe = story_probe(s, 2, "r5");
    assert_int_equal(probe.state, WIRE_UNKNOWN);
    story_expect_filled(s, s->client, "r", 30);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    assert_int_equal(story_probe(s, 2, "r5").state, WIRE_PRESENT);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "r", 30);
    story_end(s);
}

/* Any kind of damage to the manifest or the map prevents the start, and the error names the file.
 * Copying the map from another node fully restores a node with a damaged map. */
static void test_damaged_small_files(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 2 * DAMAGE_KINDS; i++) {
        enum file_kind kind = i % 2 == 0 ? FILE_MANIFEST : FILE_MAP;
        struct story *s = story_begin(NULL, 30 + i);
        struct node *node = &s->nodes[1];
        story_fill(s, "r", 10);
        story_flush(s);
        story_run_ms(s, 200);
        node_kill(node);
        assert_true(damage_file(&s->sim, &s->sim.rng, node->disk, kind, (enum damage_kind)(i / 2)));
        node_start(node);
        assert_false(node_wait_serving(node, 60 * SIM_S));
        assert_non_null(strstr(node->failure, kind == FILE_MAP ? "'map'" : "'manifest'"));
        story_expect_filled(s, s->client, "r", 10);
        if (kind == FILE_MAP) {
            const struct map *map = shard_map(s->nodes[0].shards[0].shard);
            vdisk_put_file(node->disk, (struct file_name){.kind = FILE_MAP}, map->bytes,
                           map->length);
            story_start(s, 1);
            story_expect_verified(s);
            assert_int_equal(story_probe(s, 1, "r7").state, WIRE_PRESENT);
        }
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_corrupt_block),
        cmocka_unit_test(test_corrupt_block_with_footer),
        cmocka_unit_test(test_corruption_found_by_scrub),
        cmocka_unit_test(test_corruption_found_by_read),
        cmocka_unit_test(test_torn_tail),
        cmocka_unit_test(test_garbage_tail),
        cmocka_unit_test(test_site_power_cut),
        cmocka_unit_test(test_wiped_node),
        cmocka_unit_test(test_damaged_small_files),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
