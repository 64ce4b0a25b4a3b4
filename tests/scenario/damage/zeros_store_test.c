/* zeros_store_test.c: a store writes zeros where small commits will land, but not for compaction's
 * copies, and never over a commit (zero_ahead.h). It runs on an in-memory disk. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>

enum { SMALL_BYTES = 3000, LARGE_BYTES = 100000, RECORDS = 6000 };

/* The latest write of each record. A counter of 0 means that it has none. */
static struct {
    uint64_t counter;
    uint32_t len;
} latest[RECORDS];
static uint32_t record_count;

/* Writes a record as a commit of its own, and returns the sequence of that commit. */
static uint64_t put(struct rig *rig, uint32_t number, uint32_t len)
{
    assert_in_range(number, 0, RECORDS - 1);
    struct rig_key key = rig_key(1, number);
    uint64_t counter = kho_max(latest[number].counter, T0) + 1, sequence;
    assert_int_equal(rig_put(rig, &key, counter, counter + number, len, false, &sequence), 0);
    latest[number].counter = counter;
    latest[number].len = len;

    rig_run(rig);
    return sequence;
}

/* Writes a new record, and returns true if it is durable at once. */
static bool add(struct rig *rig, uint32_t len)
{
    uint64_t sequence = put(rig, record_count++, len);
    return store_durable(rig->store) >= sequence;
}

/* Cuts the power, and checks that the store then has all records, and has found no damage. */
static void expect_recovery(struct rig *rig)
{
    rig->holds = NULL;
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);

    for (uint32_t i = 0; i < record_count; i++) {
        struct rig_key key = rig_key(1, i);
        uint64_t counter = latest[i].counter;
        assert_int_equal(rig_check(rig, &key, counter, counter + i, latest[i].len), 0);
    }
}

static struct segment *current_segment(const struct rig *rig)
{
    return manifest_segment(&rig->store->shared.manifest, rig->store->log.current);
}

/* Starts a store, and writes large records until its log has reached an unwritten segment. */
static struct rig *begin_unwritten(void **state)
{
    struct rig *rig = *state;
    memset(latest, 0, sizeof latest);
    record_count = 0;
    rig->options.write_idle_ms = 1000;
    rig_ready(rig);

    while (current_segment(rig)->zeroed_end > rig->options.segment_bytes / 8)
        assert_true(add(rig, LARGE_BYTES));
    return rig;
}

static bool is_zeros(const struct op *op)
{
    return op->purpose == PURPOSE_ZERO_AHEAD;
}

/* Writes small records until zeros are in flight, and keeps those from completing. */
static const struct op *hold_zeros(struct rig *rig)
{
    rig->holds = is_zeros;
    while (rig->held_count == 0)
        assert_true(add(rig, SMALL_BYTES));
    return rig->held[0];
}

static void release_zeros(struct rig *rig)
{
    rig->holds = NULL;
    rig_release(rig);
    rig_run(rig);
    assert_true(log_idle(&rig->store->log));
}

/* --- Where zeros are written ------------------------------------------------------------------ */

/* Small commits soon find zeros ahead of them in an unwritten segment, and large ones end that. */
static void zeros_follow_small_commits(void **state)
{
    struct rig *rig = begin_unwritten(state);
    const struct log *log = &rig->store->log;
    assert_int_equal(log->zero_ahead.zeroed_bytes, 0);

    for (int i = 0; i < 300; i++) {
        assert_true(add(rig, SMALL_BYTES));
        if (i >= 50)
            assert_in_range(current_segment(rig)->zeroed_end, log->position + LARGE_COMMIT_BYTES,
                            log->position + 2 * ZERO_AHEAD_CHUNK);
    }

    uint64_t zeroed_bytes = log->zero_ahead.zeroed_bytes;
    for (int i = 0; i < 20; i++)
        assert_true(add(rig, LARGE_BYTES));
    assert_in_range(log->zero_ahead.zeroed_bytes - zeroed_bytes, 0, 2 * ZERO_AHEAD_CHUNK);
    expect_recovery(rig);
}

/* Starts a store that compacts eagerly, and gives it RECORDS small records. */
static struct rig *begin_compacting(void **state)
{
    struct rig *rig = *state;
    memset(latest, 0, sizeof latest);
    rig->options.write_idle_ms = 1000;
    rig->options.compact_rate = 1ull << 40;
    rig->options.compact_dead_percent = 20;
    rig_ready(rig);
    for (record_count = 0; record_count < RECORDS;)
        assert_true(add(rig, SMALL_BYTES));
    return rig;
}

static void overwrite_one(struct rig *rig, uint64_t pause_ms)
{
    put(rig, (uint32_t)kho_random_below(&rig->env.random, RECORDS), SMALL_BYTES);
    rig_pass(rig, pause_ms);
}

/* Nearly all small overwrites land on zeros, but the many copies beside them get hardly any. */
static void no_zeros_for_copies(void **state)
{
    enum { COMMIT_BYTES = 4096 };
    struct rig *rig = begin_compacting(state);

    uint64_t zeroed_bytes = 0, copied_bytes = 0, puts_on_zeros = 0;
    for (int pass = 0; pass < 2; pass++) {
        zeroed_bytes = rig_stat(rig, STAT_zeroed_bytes);
        copied_bytes = rig_stat(rig, STAT_compaction_copied_bytes);
        puts_on_zeros = 0;

        for (uint32_t i = 0; i < RECORDS; i++) {
            puts_on_zeros += current_segment(rig)->zeroed_end > rig->store->log.position;
            overwrite_one(rig, 1);
        }
    }
    zeroed_bytes = rig_stat(rig, STAT_zeroed_bytes) - zeroed_bytes;
    copied_bytes = rig_stat(rig, STAT_compaction_copied_bytes) - copied_bytes;

    const uint64_t put_bytes = (uint64_t)RECORDS * COMMIT_BYTES;
    assert_in_range(copied_bytes, 2 * put_bytes, UINT64_MAX);
    assert_in_range(zeroed_bytes, 0, 2 * put_bytes);
    assert_in_range(puts_on_zeros, RECORDS * 9 / 10, RECORDS);
    expect_recovery(rig);
}

/* A reused file is prepared as the log grows. But if the log must leave its segment, as it must for
 * an erasure, a trickle of puts does not keep it waiting for that file (R14.4). */
static void clearing_hurries_for_an_erasure(void **state)
{
    struct rig *rig = begin_compacting(state);
    const struct prealloc *prealloc = &rig->store->prealloc;
    for (int i = 0; prealloc->recycled_id == 0 || !prealloc->waiting ||
                    prealloc->stale_end - prealloc->zeroed < prealloc->size / 2;
         i++) {
        assert_in_range(i, 0, RECORDS);
        overwrite_one(rig, 1);
    }

    rig->store->shared.options.compact_rate = 0;
    uint32_t segment = rig->store->log.current;
    current_segment(rig)->seal_early = true;
    for (int i = 0; i < 20; i++)
        overwrite_one(rig, 100);
    assert_int_not_equal(rig->store->log.current, segment);
    expect_recovery(rig);
}

/* --- Zeros in flight -------------------------------------------------------------------------- */

/* Commits pass below slow zeros, but the first that would reach them waits. */
static void a_commit_waits_for_slow_zeros(void **state)
{
    struct rig *rig = begin_unwritten(state);
    const struct op *zeros = hold_zeros(rig);

    assert_true(add(rig, SMALL_BYTES));
    while (add(rig, SMALL_BYTES))
        assert_in_range(rig->store->log.position, 0, zeros->offset);

    release_zeros(rig);
    expect_recovery(rig);
}

/* A new epoch needs a footer, whose size the log does not know in advance, so that waits too. */
static void a_footer_waits_for_slow_zeros(void **state)
{
    struct rig *rig = begin_unwritten(state);
    hold_zeros(rig);
    uint64_t position = rig->store->log.position;

    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_false(add(rig, SMALL_BYTES));
    assert_int_equal(rig->store->log.position, position);

    release_zeros(rig);
    expect_recovery(rig);
}

/* A power cut that tears the zeros loses nothing, and does not look like damage (R3). */
static void torn_zeros_are_no_damage(void **state)
{
    struct rig *rig = begin_unwritten(state);
    const struct op *zeros = hold_zeros(rig);
    assert_true(add(rig, SMALL_BYTES));

    memory_disk_tear(&rig->disk, zeros, 0x5555555555555555);
    expect_recovery(rig);

    /* The new process does not know which parts are written, so it writes zeros again. */
    hold_zeros(rig);
    release_zeros(rig);
    expect_recovery(rig);
}

/* A failed write of zeros is final, like that of a commit (R4). */
static void failed_zeros_end_all_writes(void **state)
{
    struct rig *rig = begin_unwritten(state);
    hold_zeros(rig);

    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    release_zeros(rig);

    struct rig_key key = rig_key(1, record_count);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 1, SMALL_BYTES, false, NULL), KHO_EREADONLY);
    expect_recovery(rig);
}

int main(void)
{
#define ZEROS_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        ZEROS_TEST(zeros_follow_small_commits),      ZEROS_TEST(no_zeros_for_copies),
        ZEROS_TEST(clearing_hurries_for_an_erasure), ZEROS_TEST(a_commit_waits_for_slow_zeros),
        ZEROS_TEST(a_footer_waits_for_slow_zeros),   ZEROS_TEST(torn_zeros_are_no_damage),
        ZEROS_TEST(failed_zeros_end_all_writes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
