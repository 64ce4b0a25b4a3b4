/* cold_store_test.c: compaction keeps its copies in cold segments, which lose nothing in a crash,
 * show their damage (R3), and give way on a full disk (R4). The store runs on an in-memory disk. */
#include "node/store/maintenance/victim.h"
#include "tests/lib/node/overwrite_rig.h"

#include <errno.h>

/* A segment holds about fifty of these records, none of which is compressed. */
enum { SEGMENT = 1 << 20, RECORDS = 200, LENGTH = 20000 };

static uint64_t counters[RECORDS];

static void write_record(struct rig *rig, uint32_t number)
{
    struct rig_key key = rig_key(1, number);
    counters[number] = kho_max(counters[number] + 1, T0);
    assert_int_equal(
        rig_put(rig, &key, counters[number], counters[number] + number, LENGTH, false, NULL), 0);
    rig_run(rig);
}

static int check_record(struct rig *rig, uint32_t number)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, counters[number], counters[number] + number, LENGTH);
}

static void expect_all_records(struct rig *rig)
{
    for (uint32_t i = 0; i < RECORDS; i++)
        assert_int_equal(check_record(rig, i), 0);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

static void expect_recovery(struct rig *rig)
{
    expect_all_records(rig);
    rig_crash(rig);
    expect_all_records(rig);
}

/* Starts a store with all records, and with compaction turned off. */
static int setup_loaded(void **state)
{
    setup(state);
    struct rig *rig = *state;
    memset(counters, 0, sizeof counters);
    rig->options.compact_dead_percent = 10;
    rig_encrypt(rig);
    rig_ready(rig);
    for (uint32_t i = 0; i < RECORDS; i++)
        write_record(rig, i);
    return 0;
}

/* The same, but every second record of the first four segments is dead. */
static int setup_aged(void **state)
{
    setup_loaded(state);
    for (uint32_t i = 1; i < RECORDS; i += 2)
        write_record(*state, i);
    return 0;
}

static struct manifest *manifest_of(const struct rig *rig)
{
    return &rig->store->shared.manifest;
}

static struct cold *cold_of(const struct rig *rig)
{
    return &rig->store->compaction.copier.cold;
}

/* Returns the oldest cold segment, or NULL. */
static const struct segment *first_cold_segment(const struct rig *rig)
{
    const struct segment *s;
    for (uint32_t i = manifest_of(rig)->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest_of(rig), i);
        if (s->cold)
            return s;
    }
    return NULL;
}

static uint64_t compacted(const struct rig *rig)
{
    return rig_stat(rig, STAT_compacted_segments);
}

static void compact(struct rig *rig)
{
    enable_compaction(rig);
    settle(rig);
    assert_in_range(compacted(rig), 3, UINT64_MAX);
}

/* --- The layout ------------------------------------------------------------------------------- */

static uint32_t cold_syncs, cold_writes;

static bool count_cold_ops(const struct op *op)
{
    if (op->purpose == PURPOSE_COLD) {
        assert_int_equal(op->flags, 0);
        cold_syncs += op->kind == OP_SYNC;
        cold_writes += op->kind == OP_WRITE;
    }
    return false;
}

/* No segment has both copies and puts. A victim costs a few large writes, and one sync. */
static void copies_stay_apart(void **state)
{
    struct rig *rig = *state;
    uint32_t cold_segments = 0;
    rig->holds = count_cold_ops;
    compact(rig);

    const struct segment *s;
    for (uint32_t i = manifest_of(rig)->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest_of(rig), i);
        assert_int_equal(s->copied_bytes, s->cold ? s->stored : 0);
        assert_true(!s->cold || s->zeroed_end <= PREALLOC_CHUNK);
        assert_true(!s->cold || !s->sealed || s->end > SEGMENT - 3 * LENGTH);
        cold_segments += s->cold;
    }
    assert_in_range(cold_syncs, compacted(rig), compacted(rig) + cold_segments);
    assert_in_range(cold_writes, 2 * cold_syncs,
                    2 * cold_syncs +
                        rig_stat(rig, STAT_compaction_copied_bytes) / COPIER_SLICE_BYTES);
    expect_recovery(rig);
}

/* Records that nobody overwrites are copied about once, however often the others are. */
static void survivors_are_left_alone(void **state)
{
    enum { HOT_STRIDE = 10, ROUNDS = 100 };
    struct rig *rig = *state;
    enable_compaction(rig);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        for (uint32_t i = 0; i < RECORDS; i += HOT_STRIDE)
            write_record(rig, i);
        write_record(rig, round % RECORDS);
        rig_pass(rig, 100);
    }
    assert_in_range(rig_stat(rig, STAT_compaction_copied_bytes), 1, 4 * RECORDS * LENGTH);
    expect_recovery(rig);
}

/* An old segment is compacted before a young one that has somewhat more dead bytes. */
static void old_segments_come_first(void **state)
{
    struct rig *rig = *state;
    struct store_state *shared = &rig->store->shared;
    for (uint32_t i = 0; i < 20; i++)
        write_record(rig, i);
    for (uint32_t i = 160; i < 183; i++)
        write_record(rig, i);

    shared->options.compact_rate = 1;
    assert_int_equal(victim_choose_for_space(shared, rig->now), manifest_of(rig)->oldest);
}

/* Compaction does not wait for the zeros of the log's next segment, which follow the puts. */
static void slow_zeros_are_not_awaited(void **state)
{
    struct rig *rig = *state;
    rig->store->shared.options.write_idle_ms = 3600 * 1000;
    for (uint32_t i = 0; !rig->store->prealloc.waiting; i++)
        write_record(rig, i % 2);
    compact(rig);
}

/* The log may lose all its segments, and the cold ones stay readable. */
static void log_segments_come_and_go(void **state)
{
    struct rig *rig = *state;
    struct store_boundary boundary;
    assert_int_equal(store_boundary_begin(rig->store, KHO_ALL, &boundary), 0);
    while (store_boundary_advance(rig->store, &boundary, rig->now) != 0)
        rig_run(rig);
    compact(rig);
    assert_true(manifest_segment(manifest_of(rig), manifest_of(rig)->oldest)->id >=
                boundary.segment);

    for (uint32_t i = 0; i < 3; i++) {
        uint64_t durable = rig->store->log.durable;
        expect_recovery(rig);
        assert_int_equal(rig->store->log.durable, durable);
        write_record(rig, i);
    }
}

/* Returns the number of small records in a stream that began when `until` was durable. */
static uint32_t streamed_records(struct rig *rig, uint64_t until)
{
    static const uint8_t wanted[RIG_PARTITIONS];
    const struct wire_stream_request request = {
        .from = {.segment = 1, .until = until}, .limit = 64 * SEGMENT, .all_partitions = true};
    struct store_stream_block block;
    enum store_stream_result next;
    uint32_t records = 0, units = UINT32_MAX;

    assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
    while ((next = store_stream_next(rig->store, &units, &block)) != STORE_STREAM_END) {
        assert_int_not_equal(next, STORE_STREAM_FAILED);
        records += next == STORE_STREAM_BLOCK ? block.records : 0;
        if (next == STORE_STREAM_WAIT)
            rig_run(rig);
    }
    store_stream_end(rig->store, rig, rig->now);
    return records;
}

/* A copy does not bring a record into a stream that began before the record was written (R8.8). */
static void streams_omit_later_records(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, RECORDS);
    uint64_t before = rig->store->log.durable;
    assert_int_equal(rig_put(rig, &key, T0, 0, 200, false, NULL), 0);
    for (uint32_t i = 0; i < 2 * RECORDS; i++)
        write_record(rig, i % RECORDS);
    compact(rig);
    assert_non_null(first_cold_segment(rig));

    assert_int_equal(streamed_records(rig, before), 0);
    assert_int_equal(streamed_records(rig, rig->store->log.durable), 1);
}

/* --- Crashes and damage ----------------------------------------------------------------------- */

static bool holds_cold_syncs(const struct op *op)
{
    return op->purpose == PURPOSE_COLD && op->kind == OP_SYNC;
}

/* Whatever a power cut leaves beyond the synced end of a cold segment is neither read nor damage.
 */
static void unsynced_end_does_not_matter(void **state)
{
    struct rig *rig = *state;
    enable_compaction(rig);
    rig->holds = holds_cold_syncs;
    settle(rig);
    assert_int_equal(compacted(rig), 0);
    rig_release(rig);
    settle(rig);
    assert_int_equal(compacted(rig), 1);

    const struct segment *open = cold_current(cold_of(rig));
    uint64_t id = open->id, end = open->end;
    assert_in_range(end, LENGTH, open->written_end - LENGTH);
    memory_disk_fill(memory_disk_file(&rig->disk, FILE_SEGMENT, id), end + SECTOR, LENGTH, 0x5A);
    rig->holds = NULL;
    rig->options.compact_rate = 0;
    rig_crash(rig);

    const struct segment *sealed = first_cold_segment(rig);
    assert_true(sealed->id == id && sealed->sealed && sealed->end == end);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    expect_all_records(rig);
    compact(rig);
    expect_recovery(rig);
}

static bool holds_cold_ops(const struct op *op)
{
    return op->purpose == PURPOSE_COLD;
}

/* A failed write or sync of copies is final, and their victim stays (R4). */
static void failure_keeps_the_victim(void **state)
{
    for (uint32_t successes = 0; successes < 3; successes++) { /* the commit, footer and sync */
        teardown(state);
        setup_aged(state);
        struct rig *rig = *state;
        enable_compaction(rig);
        rig->holds = holds_cold_ops;
        settle(rig);
        for (uint32_t i = 0; i < successes; i++) {
            rig_release(rig);
            settle(rig);
        }

        rig->disk.fail_kind = rig->held[0]->kind;
        rig->disk.fail_count = 1;
        rig->disk.fail_error = -EIO;
        rig->holds = NULL;
        rig_release(rig);
        settle(rig);
        assert_int_equal(rig_stat(rig, STAT_readonly), 1);
        assert_int_equal(compacted(rig), 0);
        expect_recovery(rig);
    }
}

/* Restarts the store without compaction, after zeros have replaced a part of a cold segment. */
static void restart_with_zeros(struct rig *rig, const struct segment *segment, uint64_t offset)
{
    memory_disk_fill(memory_disk_file(&rig->disk, FILE_SEGMENT, segment->id), offset,
                     segment->end - offset, 0);
    rig->options.compact_rate = 0;
    rig_crash(rig);
}

/* Zeros before the end of a cold segment are never taken for a torn write. No record is wrong. */
static void lost_commit_is_damage(void **state)
{
    struct rig *rig = *state;
    uint32_t unknown = 0;
    compact(rig);
    restart_with_zeros(rig, first_cold_segment(rig), SEGMENT / 2);

    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        int status = check_record(rig, i);
        assert_true(status == 0 || rig_probe(rig, &key, NULL) == WIRE_UNKNOWN);
        unknown += status != 0;
    }
    assert_true(unknown > 0 && store_markers(rig->store, NULL, 0) > 0);
}

/* A lost footer loses no record. But the disk has lost synced bytes, so the shard is suspect. */
static void lost_footer_is_damage(void **state)
{
    struct rig *rig = *state;
    compact(rig);

    /* In the log, a footer beyond the checkpoint may be torn. */
    struct manifest *manifest = manifest_of(rig);
    uint8_t *file = malloc(MANIFEST_CHECKPOINT);
    manifest->checkpoint.footers = 0;
    manifest_checkpoint_encode(manifest, file);
    for (uint32_t i = 0; i < MANIFEST_CHECKPOINT; i++)
        memory_disk_fill(memory_disk_file(&rig->disk, FILE_MANIFEST, 0),
                         manifest->checkpoint_offset + i, 1, file[i]);
    free(file);

    restart_with_zeros(rig, first_cold_segment(rig), first_cold_segment(rig)->footer);
    assert_int_equal(rig_stat(rig, STAT_suspect), 1);
    assert_int_equal(rig_stat(rig, STAT_records), RECORDS);
}

/* --- Shortages -------------------------------------------------------------------------------- */

/* A disk with hardly any room gets no cold segment, and compaction still frees its dead data. */
static void full_disk_uses_the_log(void **state)
{
    struct rig *rig = *state;
    rig->store->shared.options.reserve_bytes = 4 * SEGMENT;
    rig->disk.free_bytes = 3 * SEGMENT;
    rig_pass(rig, 1000);
    compact(rig);
    assert_null(first_cold_segment(rig));
    expect_recovery(rig);
}

/* If the disk fills up, the open cold segment is sealed, and its unused space is freed. */
static void open_segment_gives_way(void **state)
{
    struct rig *rig = *state;
    compact(rig);
    assert_non_null(cold_current(cold_of(rig)));

    rig->disk.free_bytes = 2 * SEGMENT;
    settle(rig);
    assert_null(cold_current(cold_of(rig)));
    assert_int_equal(rig_stat(rig, STAT_reclaimable_bytes), 0);
    expect_recovery(rig);
}

/* If the file system refuses segments despite ample space, as under a quota, the log takes the
 * copies. */
static void refused_segment_is_not_awaited(void **state)
{
    struct rig *rig = *state;
    for (uint32_t i = 0; rig->store->log.next == LOG_NO_SEGMENT; i++)
        write_record(rig, 2 * i + 1);
    rig->disk.fail_kind = OP_ALLOCATE;
    rig->disk.fail_count = 1000;
    rig->disk.fail_error = -EDQUOT;
    enable_compaction(rig);
    settle(rig);
    assert_true(compacted(rig) > 0 && rig->disk.fail_count > 0);
    expect_all_records(rig);
}

/* Without the memory for cold segments, the log takes the copies too. */
static void full_memory_uses_the_log(void **state)
{
    struct rig *rig = *state;
    rig->env.memory_max = rig->env.memory_bytes + 2 * copier_memory_min();
    compact(rig);
    assert_null(first_cold_segment(rig));
    expect_recovery(rig);
}

int main(void)
{
#define COLD_TEST(name) cmocka_unit_test_setup_teardown(name, setup_aged, teardown)
    const struct CMUnitTest tests[] = {
        COLD_TEST(copies_stay_apart),
        COLD_TEST(survivors_are_left_alone),
        cmocka_unit_test_setup_teardown(old_segments_come_first, setup_loaded, teardown),
        COLD_TEST(slow_zeros_are_not_awaited),
        COLD_TEST(log_segments_come_and_go),
        cmocka_unit_test_setup_teardown(streams_omit_later_records, setup_loaded, teardown),
        COLD_TEST(unsynced_end_does_not_matter),
        COLD_TEST(failure_keeps_the_victim),
        COLD_TEST(lost_commit_is_damage),
        COLD_TEST(lost_footer_is_damage),
        COLD_TEST(full_disk_uses_the_log),
        COLD_TEST(open_segment_gives_way),
        COLD_TEST(refused_segment_is_not_awaited),
        COLD_TEST(full_memory_uses_the_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
