/* separation_test.c: tests that compaction gives large collections segments of their own, copies
 * each record once for that, and then ends. Erasures and scans of a small collection get cheap. */
#include "node/store/maintenance/victim.h"
#include "tests/lib/node/overwrite_rig.h"

enum { LARGE = 1, SMALL = 2, LARGE_BYTES = 50000, SMALL_BYTES = 1000, COUNT = 160 };
enum { SEGMENT = 1 << 20, LIVE_BYTES = COUNT * (LARGE_BYTES + SMALL_BYTES) };

static void start(struct rig *rig)
{
    rig->options.compact_rate = rig->options.recluster_rate = 64u << 20;
    rig_encrypt(rig);
    rig_ready(rig);
}

static void write_record(struct rig *rig, uint32_t collection, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(collection, number);
    assert_int_equal(rig_put(rig, &key, T0, number, len, false, NULL), 0);
}

static void write_interleaved(struct rig *rig, uint32_t count, uint32_t small_bytes)
{
    for (uint32_t i = 0; i < count; i++) {
        write_record(rig, LARGE, i, LARGE_BYTES);
        write_record(rig, SMALL, i, small_bytes);
        rig_pass(rig, 1);
    }
}

static void check_interleaved(struct rig *rig, uint32_t count, uint32_t small_bytes)
{
    for (uint32_t i = 0; i < count; i++) {
        struct rig_key large = rig_key(LARGE, i), small = rig_key(SMALL, i);
        assert_int_equal(rig_check(rig, &large, T0, i, LARGE_BYTES), 0);
        assert_int_equal(rig_check(rig, &small, T0, i, small_bytes), 0);
    }
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

static void pass_seconds(struct rig *rig, uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds * 10 && !rig->crashed; i++)
        rig_pass(rig, 100);
}

static uint64_t copied(const struct rig *rig)
{
    return rig_stat(rig, STAT_compaction_copied_bytes);
}

/* Lets compaction finish, and checks that it does nothing more for hours. */
static void settle_for_good(struct rig *rig)
{
    pass_seconds(rig, 120);
    uint64_t before = copied(rig), segments = rig->store->shared.manifest.next_segment;
    for (int hour = 0; hour < 3; hour++) {
        rig_pass(rig, 3600 * 1000);
        pass_seconds(rig, 40);
    }
    assert_int_equal(copied(rig), before);
    assert_int_equal(rig->store->shared.manifest.next_segment, segments);
    assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), 0);
}

/* Returns the number of segments that have ever held both collections. */
static uint32_t mixed_segments(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    const struct segment *s;
    uint32_t count = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        count += s->summary.count > 1;
    }
    return count;
}

/* Runs an erasure in the small collection, and returns the bytes that compaction copies. */
static uint64_t erasure_cost(struct rig *rig)
{
    struct store_boundary boundary;
    uint64_t before = copied(rig);
    assert_int_equal(store_boundary_begin(rig->store, SMALL, &boundary), 0);
    while (store_boundary_advance(rig->store, &boundary, rig->now) != 0)
        rig_run(rig);
    pass_seconds(rig, 60);
    assert_true(recompaction_progress(&rig->store->shared) >= boundary.segment);
    return copied(rig) - before;
}

/* Each record is copied once. Every erasure afterwards copies only the small collection. */
static void interleaved_collections(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_interleaved(rig, COUNT, SMALL_BYTES);
    assert_in_range(rig_stat(rig, STAT_unclustered_bytes), LIVE_BYTES - SEGMENT, LIVE_BYTES * 1.1);
    pass_seconds(rig, 25);
    assert_int_equal(copied(rig), 0);
    settle_for_good(rig);
    assert_int_equal(mixed_segments(rig), 0);
    assert_in_range(copied(rig), LIVE_BYTES, LIVE_BYTES * 1.01);
    assert_in_range(rig_stat(rig, STAT_compaction_read_bytes), LIVE_BYTES, LIVE_BYTES * 1.3);
    for (int i = 0; i < 3; i++)
        assert_in_range(erasure_cost(rig), COUNT * SMALL_BYTES, COUNT * SMALL_BYTES * 1.1);
    rig_crash(rig);
    settle_for_good(rig);
    assert_int_equal(copied(rig), 0);
    check_interleaved(rig, COUNT, SMALL_BYTES);
}

/* Two large collections are separated too, in several batches, and without encryption. */
static void two_large_collections(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_rate = rig->options.recluster_rate = 64u << 20;
    rig_ready(rig);
    write_interleaved(rig, 200, LARGE_BYTES);
    settle_for_good(rig);
    assert_int_equal(mixed_segments(rig), 0);
    assert_in_range(copied(rig), 400 * LARGE_BYTES, 400 * LARGE_BYTES * 1.01);
    check_interleaved(rig, 200, LARGE_BYTES);
}

/* If the large collection comes later, only the shared segment is copied. The last one is sealed,
 * so that erasures can skip it. */
static void one_after_the_other(void **state)
{
    struct rig *rig = *state;
    start(rig);
    for (uint32_t i = 0; i < 2 * 8; i++) {
        write_record(rig, i < 8 ? SMALL : LARGE, i, 20000);
        rig_pass(rig, 1);
    }
    for (uint32_t i = 100; i < 200; i++) {
        write_record(rig, LARGE, i, LARGE_BYTES);
        rig_pass(rig, 1);
    }
    settle_for_good(rig);
    assert_in_range(copied(rig), SEGMENT / 2, SEGMENT);
    assert_in_range(erasure_cost(rig), 8 * 20000, 8 * 20100);
}

/* Reclustering during a bulk load does not spread the small collection over the new segments, which
 * would all have to be separated. Only the first segment is copied, to sort and to separate it. */
static void bulk_loads_stay_unmixed(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 4 * SEGMENT;
    start(rig);
    rig->store->shared.options.recluster_rate = 2 * SEGMENT;
    for (uint32_t i = 0; i < 3000; i++)
        write_record(rig, SMALL, i, 300);
    for (uint32_t i = 0; i < 400; i++) {
        write_record(rig, LARGE, i, LARGE_BYTES);
        rig_pass(rig, 5);
    }
    assert_in_range(mixed_segments(rig), 0, 2);
    settle_for_good(rig);
    assert_in_range(copied(rig), 2 * SEGMENT, 9 * SEGMENT);
}

/* The open segment of a large collection is sealed, although nothing is mixed. */
static void open_segment_is_sealed(void **state)
{
    struct rig *rig = *state;
    start(rig);
    for (uint32_t i = 0; i < 50; i++) {
        write_record(rig, LARGE, i, LARGE_BYTES);
        rig_pass(rig, 1);
    }
    settle_for_good(rig);
    assert_int_equal(erasure_cost(rig), 0);
    assert_int_equal(copied(rig), 0);
}

static void many_small_collections_stay(void **state)
{
    struct rig *rig = *state;
    rig->many_collections = true;
    start(rig);
    for (uint32_t i = 0; i < 300; i++) {
        write_record(rig, RIG_CAS + 1 + i % 12, i, 17000);
        rig_pass(rig, 1);
    }
    settle_for_good(rig);
    assert_int_equal(copied(rig), 0);
}

/* Compaction for space merges the segments that were sealed early, and that is the end. */
static void it_does_not_fight_for_space(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 10;
    start(rig);
    write_interleaved(rig, 14, LARGE_BYTES);
    settle_for_good(rig);
    assert_in_range(copied(rig), 28 * LARGE_BYTES, 3 * 28 * LARGE_BYTES);
    check_interleaved(rig, 14, LARGE_BYTES);
}

/* That also ends if a pass leaves a nearly half-full segment, which is merged before the last pass.
 */
static void merged_during_the_batch(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 10;
    start(rig);
    for (uint32_t i = 0; i < 270; i++) {
        write_record(rig, i % 40 == 0 ? SMALL : LARGE, i, i % 40 == 0 ? LARGE_BYTES : 3000);
        if (i % 20 == 0)
            rig_pass(rig, 1);
    }
    settle_for_good(rig);
}

/* Separation would be in vain while clients write the small collection, so it waits. */
static void it_waits_for_writers(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_interleaved(rig, COUNT, SMALL_BYTES);
    for (uint32_t i = 0; i < 12; i++) {
        write_record(rig, SMALL, COUNT + i, 100);
        pass_seconds(rig, 10);
    }
    assert_int_equal(copied(rig), 0);
    rig_pass(rig, 3600 * 1000); /* those single writes are packed only once per hour */
    settle_for_good(rig);
    assert_int_equal(mixed_segments(rig), 0);
}

/* Passes `seconds` in which clients overwrite records of the large collection at 100 kB/s. */
static void pass_writing(struct rig *rig, uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds * 10; i++) {
        struct rig_key key = rig_key(LARGE, COUNT);
        assert_int_equal(
            rig_put(rig, &key, T0 + rig->store->log.records_accepted, i, 10000, false, NULL), 0);
        for (int step = 0; step < 25; step++)
            rig_pass(rig, 4);
    }
}

/* Writes that never pause delay a separation by an hour. It then outruns them, and ends. */
static void constant_writes(void **state)
{
    enum { BYTES = 3000 }; /* too large to be reclustered, so that only separation copies */
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 90;
    start(rig);
    rig->store->shared.options.recluster_rate = 16 << 10;
    write_interleaved(rig, COUNT, BYTES);
    for (uint32_t i = 0; i < 3500 / 25; i++) {
        pass_writing(rig, 2);
        pass_seconds(rig, 23);
    }
    assert_int_equal(copied(rig), 0);
    pass_writing(rig, 200);
    uint64_t before = copied(rig);
    assert_in_range(before, LIVE_BYTES, LIVE_BYTES * 1.2);
    pass_writing(rig, 60);
    assert_int_equal(copied(rig), before);
    assert_in_range(erasure_cost(rig), COUNT * BYTES, COUNT * BYTES * 2);
    check_interleaved(rig, COUNT, BYTES);
}

/* The same holds for 10,000 reads per second. */
static void constant_reads(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_interleaved(rig, COUNT, SMALL_BYTES);
    for (uint32_t tenths = 0; tenths < 37000; tenths++) {
        assert_true(tenths > 35000 || copied(rig) == 0);
        rig->store->reader.reads += 1000;
        rig_pass(rig, 100);
    }
    assert_int_equal(mixed_segments(rig), 0);
}

/* The segments that clients fill while a batch is running are separated by a later one. */
static void writes_during_a_batch(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_interleaved(rig, COUNT / 4, SMALL_BYTES);
    rig->store->shared.options.recluster_rate = SEGMENT / 16;
    while (rig->store->shared.running_compaction == 0)
        rig_pass(rig, 10);
    for (uint32_t i = COUNT / 4; i < COUNT; i++) {
        write_record(rig, LARGE, i, LARGE_BYTES);
        write_record(rig, SMALL, i, SMALL_BYTES);
        rig_pass(rig, 1);
    }
    rig->store->shared.options.recluster_rate = 64u << 20;
    settle_for_good(rig);
    assert_in_range(erasure_cost(rig), COUNT * SMALL_BYTES, COUNT * SMALL_BYTES + SEGMENT);
    check_interleaved(rig, COUNT, SMALL_BYTES);
}

/* Records of kho's own collections are never erased, and are no reason to copy anything. */
static void reserved_collections_do_not_count(void **state)
{
    struct rig *rig = *state;
    rig->first_name = "kho.health";
    rig->third_collection = true;
    start(rig);
    for (uint32_t i = 0; i < 60; i++) {
        write_record(rig, 1, i, 100);
        write_record(rig, 2, i, LARGE_BYTES);
        rig_pass(rig, 1);
    }
    settle_for_good(rig);
    assert_int_equal(copied(rig), 0);
}

/* A running batch is abandoned if disk space becomes low. The rest is separated later. */
static void low_disk_space(void **state)
{
    struct rig *rig = *state;
    start(rig);
    write_interleaved(rig, COUNT, SMALL_BYTES);
    rig->store->shared.options.recluster_rate = SEGMENT;
    while (copied(rig) == 0)
        rig_pass(rig, 10);
    uint64_t reserve = rig->options.reserve_bytes;
    rig->store->shared.options.reserve_bytes = rig->disk.free_bytes - SEGMENT;
    pass_seconds(rig, 60);
    assert_int_equal(rig->store->compaction.separation.count, 0);
    assert_in_range(copied(rig), 1, 3 * SEGMENT);
    rig->store->shared.options.reserve_bytes = reserve;
    settle_for_good(rig);
    assert_in_range(erasure_cost(rig), COUNT * SMALL_BYTES, COUNT * SMALL_BYTES * 1.1);
    check_interleaved(rig, COUNT, SMALL_BYTES);
}

/* The power fails at any point. No record is lost, and the work is completed after the restart. */
static void crashes(void **state)
{
    enum { FEW = 70 };
    bool crashed = true;
    for (uint64_t at = 0; crashed; at += 7) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        start(rig);
        write_interleaved(rig, FEW, SMALL_BYTES);
        while (rig->store->compaction.separation.count == 0)
            rig_pass(rig, 100);
        rig->crash_at = rig->disk.executed + at;
        while (!rig->crashed && rig->store->compaction.separation.count > 0)
            rig_pass(rig, 100);
        crashed = rig->crashed;
        rig_crash(rig);
        check_interleaved(rig, FEW, SMALL_BYTES);
        pass_seconds(rig, 60);
        assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), 0);
        assert_in_range(erasure_cost(rig), FEW * SMALL_BYTES, FEW * SMALL_BYTES + SEGMENT);
        check_interleaved(rig, FEW, SMALL_BYTES);
    }
}

int main(void)
{
#define SEPARATION_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        SEPARATION_TEST(interleaved_collections),
        SEPARATION_TEST(two_large_collections),
        SEPARATION_TEST(one_after_the_other),
        SEPARATION_TEST(bulk_loads_stay_unmixed),
        SEPARATION_TEST(open_segment_is_sealed),
        SEPARATION_TEST(many_small_collections_stay),
        SEPARATION_TEST(it_does_not_fight_for_space),
        SEPARATION_TEST(merged_during_the_batch),
        SEPARATION_TEST(it_waits_for_writers),
        SEPARATION_TEST(constant_writes),
        SEPARATION_TEST(constant_reads),
        SEPARATION_TEST(writes_during_a_batch),
        SEPARATION_TEST(reserved_collections_do_not_count),
        SEPARATION_TEST(low_disk_space),
        SEPARATION_TEST(crashes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
