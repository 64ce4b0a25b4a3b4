/* disk_test.c: disks that are full or return errors. */
#include "tests/scenario/lib/story.h"

/* A node with a full disk refuses writes before acknowledging them, while the others continue. It
 * accepts writes again once it has space. */
static void test_full_disk(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_fill(s, "a", 5);
    struct vdisk_faults *faults = vdisk_faults(s->nodes[1].disk);
    faults->space_max = 0;
    story_run_ms(s, 5000);
    story_fill(s, "b", 20);
    story_expect_filled(s, s->client, "a", 5);
    story_expect_filled(s, s->client, "b", 20);
    faults->space_max = 1ull << 40;
    story_run_ms(s, 20000);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

static uint64_t used(const struct vdisk *disk)
{
    struct file_found files[64];
    size_t count = vdisk_list(disk, files, 64);
    uint64_t bytes = 0;
    assert_true(count <= 64);
    for (size_t i = 0; i < count; i++)
        bytes += kho_round_up(files[i].size, 4096);
    return bytes;
}

/* Disks fill up until only their reserve is left, which is the space that puts may not use. With
 * two or three such disks, a put fails with KHO_ENOSPACE and is not applied. Reads continue, and so
 * do deletes, which may use the reserve. */
static void test_two_full_disks(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    story_put(s, "a", "1");
    story_flush(s);
    story_run_ms(s, 3000);
    uint64_t reserve = s->cluster->options.reserve_bytes;
    for (unsigned i = 0; i < 2; i++)
        vdisk_faults(s->nodes[i].disk)->space_max = used(s->nodes[i].disk) + reserve * 3 / 4;
    /* The nodes check their free space every few seconds. */
    story_run_ms(s, 30000);
    struct outcome o = story_write(s, s->client, CLIENT_PUT, "a", "2", NULL, 6000);
    assert_int_equal(o.status, KHO_ENOSPACE);
    assert_int_equal(o.outcome, KHO_NOT_APPLIED); /* not even the third node has stored it */
    story_expect(s, "a", "1");
    vdisk_faults(s->nodes[2].disk)->space_max = used(s->nodes[2].disk) + reserve * 3 / 4;
    story_run_ms(s, 30000);
    o = story_write(s, s->client, CLIENT_PUT, "b", "1", NULL, 6000);
    assert_int_equal(o.status, KHO_ENOSPACE);
    assert_int_equal(o.outcome, KHO_NOT_APPLIED);
    o = story_write(s, s->client, CLIENT_DEL, "a", NULL, NULL, 6000);
    assert_int_equal(o.status, 0);
    story_expect(s, "a", NULL);
    story_end(s);
}

/* A write error makes a shard read-only until it restarts. It reports that and keeps serving reads.
 * After a restart with a working disk, it accepts writes again. */
static void test_write_error(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    story_fill(s, "a", 5);
    story_flush(s);
    story_run_ms(s, 1000);
    vdisk_faults(s->nodes[2].disk)->write_error = 1000000;
    story_fill(s, "b", 10);
    vdisk_faults(s->nodes[2].disk)->write_error = 0;
    story_run_ms(s, 1000);
    assert_int_equal(node_stat(&s->nodes[2], STAT_readonly), 1);
    story_fill(s, "c", 5);
    node_kill(&s->nodes[0]);
    /* Reads now need the read-only node. */
    story_expect_filled(s, s->client, "a", 5);
    story_start(s, 0);
    node_kill(&s->nodes[2]);
    story_start(s, 2);
    assert_int_equal(node_stat(&s->nodes[2], STAT_readonly), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_expect_filled(s, s->client, "b", 10);
    story_end(s);
}

/* Each shard has its own log, so a write error in one shard does not affect the node's other
 * shards. */
static void test_write_error_of_one_shard(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.shards = 3;
    struct story *s = story_begin(&options, 5);
    struct node *node = &s->nodes[2];
    story_fill(s, "a", 20);
    story_flush(s);
    vdisk_faults(node->shards[1].disk)->write_error = 1000000;
    story_fill(s, "b", 20);
    story_run_ms(s, 1000);
    assert_int_equal(shard_stat(node->shards[1].shard, STAT_readonly), 1);
    assert_int_equal(node_stat(node, STAT_readonly), 1);
    uint64_t durable = shard_stat(node->shards[0].shard, STAT_durable_sequence);
    story_fill(s, "c", 20);
    story_run_ms(s, 1000);
    assert_true(shard_stat(node->shards[0].shard, STAT_durable_sequence) > durable);
    /* The read-only shard serves reads once it can write its audit log again (R13.6). */
    vdisk_faults(node->shards[1].disk)->write_error = 0;
    story_run_ms(s, 5000);
    node_kill(&s->nodes[0]);
    story_expect_filled(s, s->client, "a", 20);
    story_start(s, 0);
    node_kill(node);
    story_start(s, 2);
    assert_int_equal(node_stat(node, STAT_readonly), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_expect_filled(s, s->client, "b", 20);
    story_expect_filled(s, s->client, "c", 20);
    story_end(s);
}

/* If a read fails with an I/O error on one node, the record comes from another node. */
static void test_read_error(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    story_fill(s, "a", 10);
    story_flush(s);
    for (unsigned i = 0; i < 3; i++) {
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    vdisk_faults(s->nodes[0].disk)->read_error = 1000000;
    for (unsigned round = 0; round < 3; round++)
        story_expect_filled(s, s->client, "a", 10);
    vdisk_faults(s->nodes[0].disk)->read_error = 0;
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A node preallocates a segment by writing zeros to it. On new nodes with slow disks, the first put
 * must not wait until a whole segment has been zeroed. */
static void test_first_write(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.segment_bytes = 128ull << 20;
    /* After 2 s, the client would give up on the nodes. A single slow operation can take that long,
     * so one fast run is enough. */
    for (uint64_t seed = 1, took_ms = 2000; took_ms >= 2000; seed++) {
        assert_in_range(seed, 1, 20);
        struct story *s = story_begin(&options, seed);
        for (unsigned i = 0; i < 3; i++) {
            assert_int_equal(node_stat(&s->nodes[i], STAT_segments), 0);
            vdisk_faults(s->nodes[i].disk)->write_ns = 50 * SIM_MS;
        }
        struct outcome o = story_write(s, s->client, CLIENT_PUT, "a", "1", NULL, 10000);
        assert_int_equal(o.status, 0);
        took_ms = o.took_ms;
        story_expect(s, "a", "1");
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_full_disk),   cmocka_unit_test(test_two_full_disks),
        cmocka_unit_test(test_write_error), cmocka_unit_test(test_write_error_of_one_shard),
        cmocka_unit_test(test_read_error),  cmocka_unit_test(test_first_write),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
