/* victim_test.c: tests that compaction packs loose segments, applies the compression of each
 * collection, and waits while space is plentiful. */
#include <internal/base/quantities.h>

#include "node/store/maintenance/victim.h"
#include "tests/lib/node/overwrite_rig.h"

enum { RECORDS = 6000, LEN = 60 };

static void start(struct rig *rig)
{
    rig->options.alignment = 512;
    rig->options.compact_rate = rig->options.recluster_rate = 1ull << 30;
    rig_ready(rig);
}

static void write_records(struct rig *rig, uint32_t per_commit)
{
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0, i, LEN, false, NULL), 0);
        if ((i + 1) % per_commit == 0)
            rig_run(rig);
    }
}

static void check_records(struct rig *rig)
{
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0, i, LEN), 0);
    }
}

/* Leaves the store idle for two hours, checks that compaction has ended, and returns the size of
 * the segments, with the footers of all records. */
static uint64_t settled_bytes(struct rig *rig)
{
    uint64_t copied = 0;
    for (uint32_t hour = 0; hour < 2; hour++) {
        copied = rig_stat(rig, STAT_compaction_copied_bytes);
        for (uint32_t i = 0; i < 40; i++)
            rig_pass(rig, 1000);
        rig_pass(rig, 3600 * 1000);
        settle(rig);
    }
    assert_int_equal(rig_stat(rig, STAT_compaction_copied_bytes), copied);
    assert_int_equal(rig_stat(rig, STAT_loose_bytes) + rig_stat(rig, STAT_unclustered_bytes), 0);

    /* The first commit of a new epoch has the log write its pending footer. */
    struct rig_key key = rig_key(2, 0);
    uint64_t epoch = rig->store->shared.epoch + 1;
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_put(rig, &key, T0 + epoch, 0, LEN, false, NULL), 0);
    rig_run(rig);
    return rig_stat(rig, STAT_segment_bytes);
}

/* Records that were written one at a time end up about as small as batched ones. */
static void single_writes_are_packed(void **state)
{
    struct rig *rig = *state;
    void *other;
    setup(&other);
    start(other);
    write_records(other, 500);
    uint64_t batched = settled_bytes(other);
    teardown(&other);
    start(rig);
    write_records(rig, 1);
    assert_true(rig_stat(rig, STAT_commit_bytes) > 4 * batched);
    assert_in_range(settled_bytes(rig), 1, batched * 11 / 10);
    check_records(rig);
}

/* Segments that are mostly headers and padding are compacted although reclustering does not run,
 * as on a busy shard, and although too few of their bytes are dead. */
static void very_loose_segments_do_not_wait(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 90;
    start(rig);
    compaction_set_rates(&rig->store->compaction, rig->options.compact_rate, 0);
    write_records(rig, 1);
    settle(rig);
    assert_in_range(rig_stat(rig, STAT_segment_bytes), 1, rig_stat(rig, STAT_commit_bytes) / 2);
}

/* Writes 200 new records per second, one at a time. Returns the bytes that compaction has copied
 * meanwhile. */
static uint64_t write_slowly(struct rig *rig, uint32_t first, uint32_t count)
{
    uint64_t before = rig_stat(rig, STAT_compaction_copied_bytes);
    for (uint32_t i = first; i < first + count; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0, i, LEN, false, NULL), 0);
        rig_pass(rig, 5);
    }
    return rig_stat(rig, STAT_compaction_copied_bytes) - before;
}

/* Single writes do not make the segments that compaction fills loose, so it does not pack those
 * again. */
static void light_writes_do_not_keep_compaction_running(void **state)
{
    struct rig *rig = *state;
    start(rig);
    compaction_set_rates(&rig->store->compaction, rig->options.compact_rate, 16u << 20);
    for (uint32_t i = 0; i < 6 * RECORDS; i++) {
        struct rig_key key = rig_key(2, i);
        assert_int_equal(rig_put(rig, &key, T0, i, LEN, false, NULL), 0);
        if (i % 500 == 499)
            rig_run(rig);
    }
    const uint64_t all_records_bytes =
        8 * RECORDS * (KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + LEN + 16);
    write_slowly(rig, 0, RECORDS);
    assert_in_range(write_slowly(rig, RECORDS, RECORDS), 1, 2 * all_records_bytes);
    for (uint32_t i = 0; i < 4500; i++) /* one pause of 30 s is enough for all segments */
        rig_pass(rig, 10);
    assert_int_equal(rig_stat(rig, STAT_loose_bytes), 0);
    check_records(rig);
}

static void set_compression(struct rig *rig, bool zstd)
{
    rig->zstd = zstd;
    rig_map_build(rig, rig->store->shared.epoch + 1, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
}

/* A change of the setting applies to existing records, in both directions and across a crash. */
static void compression_changes(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_records(rig, 500);
    uint64_t lz4 = settled_bytes(rig);
    set_compression(rig, true);
    rig_crash(rig);
    assert_true(rig_stat(rig, STAT_loose_bytes) > 0);
    uint64_t zstd = settled_bytes(rig);
    assert_in_range(zstd, 1, lz4 - 16 * RECORDS);
    rig_crash(rig);
    check_records(rig);
    set_compression(rig, false);
    assert_in_range(settled_bytes(rig), lz4 * 9 / 10, lz4 * 11 / 10);
    rig_crash(rig);
    check_records(rig);
}

static void compression_changes_if_encrypted(void **state)
{
    rig_encrypt(*state);
    compression_changes(state);
}

/* The records of many collections alternate, so that compaction packs them into very small blocks.
 * Its commits must still be much larger than a sector, or the padding would make the copies due for
 * compaction again. */
static void small_zstd_blocks_settle(void **state)
{
    struct rig *rig = *state;
    rig->options.alignment = 4096;
    rig->options.compact_rate = rig->options.recluster_rate = 1ull << 30;
    rig->zstd = rig->many_collections = true;
    rig_ready(rig);
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(RIG_CAS + 1 + i % (RIG_COLLECTIONS_MANY - RIG_CAS), i / 90);
        assert_int_equal(rig_put(rig, &key, T0, i, 0, false, NULL), 0);
        if (i % 500 == 499)
            rig_run(rig);
    }
    assert_in_range(settled_bytes(rig), 1, RECORDS * (block_span(BLOCK_ALIGN + 1) + 32));
}

/* Returns the room in a segment of 32 MiB that compaction has filled with live records up to `end`.
 */
static uint64_t room_in_copies(struct rig *rig, uint64_t end, uint64_t largest_bytes)
{
    struct store_state *shared = &rig->store->shared;
    struct segment *segment = manifest_segment(&shared->manifest, shared->manifest.oldest);
    const struct segment saved = *segment;
    segment->sealed = true;
    segment->size = 32 << 20;
    segment->end = segment->stored = segment->copied_bytes = end;
    segment->logical_bytes = segment->live_logical_bytes = end;
    segment->live_records = 20;
    segment->largest_logical_bytes = largest_bytes;

    uint64_t bytes = victim_reclaimable_bytes(shared, rig->now);
    *segment = saved;
    return bytes;
}

/* An erasure seals a segment early. Its end is room, unless a commit might not have fitted there.
 */
static void the_end_of_an_early_seal_is_room(void **state)
{
    struct rig *rig = *state;
    start(rig);
    assert_in_range(room_in_copies(rig, 20 * MIB, MIB), 11 * MIB, 12 * MIB);
    assert_int_equal(room_in_copies(rig, 20 * MIB, 11 * MIB), 0);
    assert_int_equal(room_in_copies(rig, 28 * MIB, 2 * MIB), 0);
}

enum { LATE_WRITES = 400, LATE_LEN = 20000 };

/* Fills a log in which one record in `spacing` stays live, on a disk that is just half free.
 * Returns the bytes that compaction has copied. */
static uint64_t write_late(struct rig *rig, uint32_t spacing)
{
    rig->options.compacts_late = true;
    rig->options.recluster_rate = 0;
    rig->options.compact_rate = 1ull << 30;
    rig->disk.total_bytes = 2 * (rig->disk.free_bytes - 100 * MIB);
    rig_ready(rig);
    for (uint32_t i = 0; i < LATE_WRITES; i++) {
        struct rig_key key = rig_key(1, i % spacing == 0 ? i : 1);
        assert_int_equal(rig_put(rig, &key, T0 + i, i, LATE_LEN, false, NULL), 0);
        rig_run(rig);
    }
    settle(rig);
    return rig_stat(rig, STAT_compaction_copied_bytes);
}

/* Segments that are 80 % dead stay until less than half of the disk is free. */
static void compaction_waits_while_half_is_free(void **state)
{
    struct rig *rig = *state;
    assert_int_equal(write_late(rig, 5), 0);
    assert_false(victim_is_urgent(&rig->store->shared, rig->now));

    rig->disk.free_bytes -= 200 * MIB;
    rig_pass(rig, 60000);
    settle(rig);
    assert_true(rig_stat(rig, STAT_dead_bytes) * 2 < rig_stat(rig, STAT_sealed_bytes));
}

/* Segments that are 95 % dead do not stay. */
static void almost_dead_segments_do_not_wait(void **state)
{
    assert_true(write_late(*state, 20) > 0);
}

/* Dead segments must not use up the open files. */
static void compaction_does_not_wait_with_few_files(void **state)
{
    struct rig *rig = *state;
    rig->options.files_max = 32;
    assert_true(write_late(rig, 5) > 0);
}

/* An erasure replaces the segments that compaction has left. */
static void erasures_do_not_wait(void **state)
{
    struct rig *rig = *state;
    assert_int_equal(write_late(rig, 5), 0);

    struct store_state *shared = &rig->store->shared;
    const uint64_t boundary = shared->manifest.next_segment;
    recompaction_mark(shared, boundary, KHO_ALL);
    shared->manifest.erasure = (struct manifest_erasure){.generation = 1, .boundary = boundary};
    recompaction_extend(&rig->store->recompaction, boundary);
    settle(rig);
    assert_true(recompaction_progress(shared) >= boundary);
}

int main(void)
{
#define VICTIM_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        VICTIM_TEST(single_writes_are_packed),
        VICTIM_TEST(very_loose_segments_do_not_wait),
        VICTIM_TEST(compression_changes),
        VICTIM_TEST(compression_changes_if_encrypted),
        VICTIM_TEST(light_writes_do_not_keep_compaction_running),
        VICTIM_TEST(small_zstd_blocks_settle),
        VICTIM_TEST(the_end_of_an_early_seal_is_room),
        VICTIM_TEST(compaction_waits_while_half_is_free),
        VICTIM_TEST(almost_dead_segments_do_not_wait),
        VICTIM_TEST(compaction_does_not_wait_with_few_files),
        VICTIM_TEST(erasures_do_not_wait),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
