/* log_space_test.c: tests the log at its limits: commits in flight, blocks and records per commit,
 * memory, segments, and slow footer writes. A write that does not fit must be refused early and
 * with the right error, and every accepted write must be stored. */
#include "node/store/log/log_space.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>
#include <lz4.h>

static int put(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_put(rig, &key, T0 + 1, number + 1, len, false, NULL);
}

static int check(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, T0 + 1, number + 1, len);
}

/* --- Blocks compressed by the client ---------------------------------------------------------- */

/* Writes one block with two records, one in each of `collections`. Returns true if it is
 * accepted. */
static bool block_put(struct rig *rig, uint32_t number, const uint32_t collections[2])
{
    struct store_entry entries[2];
    struct rig_key keys[2];
    uint8_t raw[1024], value[32];
    char stored[1024];
    uint32_t len = 0;
    uint64_t sequence;
    memset(value, 'k', sizeof value);
    for (uint32_t i = 0; i < 2; i++) {
        keys[i] = rig_key(collections[i], number + i);
        struct record record = {.collection = collections[i],
                                .key_len = keys[i].key_len,
                                .version = {.counter = T0 + 1, .writer = 5},
                                .raw_len = sizeof value,
                                .stored_len = sizeof value,
                                .hash = content_hash(value, sizeof value),
                                .key = keys[i].key,
                                .value = value};
        len += (uint32_t)record_encode(&record, raw + len);
        entries[i] = (struct store_entry){
            .record = record, .hash = keys[i].hash, .partition = keys[i].partition};
    }
    int n = LZ4_compress_default((const char *)raw, stored, (int)len, sizeof stored);
    assert_true(n > 0 && (uint32_t)n < len);
    const struct received_block received = {
        .stored = (const uint8_t *)stored, .stored_len = (uint32_t)n, .raw_len = len, .records = 2};
    return store_write_block(rig->store, entries, &received, 0, rig->now, &sequence);
}

static int block_check(struct rig *rig, uint32_t collection, uint32_t number)
{
    struct rig_key key = rig_key(collection, number);
    return rig_check(rig, &key, T0 + 1, number + 1, 32);
}

static const uint32_t ONES[2] = {1, 1}, MIXED[2] = {1, 2};

/* A block with records of several collections is refused, and leaves no trace. */
static void mixed_block(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_false(block_put(rig, 0, MIXED));
    rig_run(rig);
    assert_int_equal(block_check(rig, 1, 0), KHO_ENOTFOUND);
    assert_int_equal(block_check(rig, 2, 1), KHO_ENOTFOUND);
}

/* A commit holds a limited number of blocks however small they are, and further blocks go into the
 * next commit. */
static void blocks_of_a_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t first = store_sequence_accepted(rig->store) + 1;
    uint32_t blocks = 0;
    for (; store_sequence_accepted(rig->store) <= first; blocks++) {
        assert_true(store_has_capacity(rig->store, 100, 1));
        assert_true(block_put(rig, blocks * 2, ONES));
    }
    assert_in_range(blocks, COMMIT_BLOCKS_MAX - 3, COMMIT_BLOCKS_MAX);
    rig_run(rig);
    rig_crash(rig);
    for (uint32_t i = 0; i < blocks * 2; i++)
        assert_int_equal(block_check(rig, 1, i), 0);
}

/* --- Commits and memory ----------------------------------------------------------------------- */

/* When all commit buffers are busy, writes and capacity checks are deferred even though the segment
 * has space. The writes accepted earlier are stored. */
static void no_commit_free(void **state)
{
    struct rig *rig = *state;
    uint32_t taken = 0;
    int status;
    rig->options.segment_bytes = 64u << 20;
    rig_ready(rig);
    rig->hold_commits = true;
    while ((status = put(rig, taken, 60000)) == 0) {
        if (taken++ % 8 == 7)
            rig_run(rig);
        assert_true(taken < 1000);
    }
    assert_int_equal(status, -EAGAIN);
    assert_true(queue_empty(&rig->store->log.free));
    assert_true(log_has_space(&rig->store->log, 100000, 1, false));
    assert_false(block_put(rig, 5000, ONES));
    assert_false(store_has_capacity(rig->store, 100, 1));
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(block_put(rig, 5000, ONES));
    assert_int_equal(put(rig, taken++, 60000), 0);
    rig_run(rig);
    for (uint32_t i = 0; i < taken; i++)
        assert_int_equal(check(rig, i, 60000), 0);
}

/* When a commit has reached its record limit, the capacity check considers the next commit. */
static void records_of_a_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t first = store_sequence_accepted(rig->store) + 1;
    uint32_t count = 0;
    for (; store_sequence_accepted(rig->store) <= first; count++) {
        assert_true(store_has_capacity(rig->store, 20000, 300));
        assert_int_equal(put(rig, count, 3), 0);
    }
    assert_int_equal(count, COMMIT_RECORDS_MAX + 1);
    rig_run(rig);
    for (uint32_t i = 0; i < count; i += 11)
        assert_int_equal(check(rig, i, 3), 0);
}

/* If there is no memory for a large record's commit, the write gets -EAGAIN while commits in flight
 * may still free some, and KHO_EFULL otherwise. Small writes continue. */
static void no_memory_for_a_large_one(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 16u << 20;
    rig_ready(rig);
    size_t most = rig->env.memory_max;
    assert_int_equal(put(rig, 1, 100), 0);
    rig_run(rig);
    rig->env.memory_max = rig->env.memory_bytes + 100000;
    struct rig_key key = rig_key(1, 1);
    assert_int_equal(rig_put(rig, &key, T0 + 9, 9, 3000000, false, NULL), KHO_EFULL);
    rig->hold_commits = true;
    assert_int_equal(rig_put(rig, &key, T0 + 2, 2, 100, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(rig_put(rig, &key, T0 + 9, 9, 3000000, false, NULL), -EAGAIN);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(rig_check(rig, &key, T0 + 2, 2, 100), 0);
    rig->env.memory_max = most;
    assert_int_equal(rig_put(rig, &key, T0 + 9, 9, 3000000, false, NULL), 0);
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(rig_check(rig, &key, T0 + 9, 9, 3000000), 0);
}

/* The buffers that the driver registers do not overlap, and all commits and footers are written
 * from them. */
static void areas(void **state)
{
    struct rig *rig = *state;
    struct io_area found[IO_AREAS_MAX];
    rig_ready(rig);
    uint32_t count = store_areas(rig->store, found);
    assert_in_range(count, LOG_SLOTS_MAX / 3, IO_AREAS_MAX);
    for (uint32_t i = 0; i < count; i++) {
        assert_true(found[i].memory != NULL && found[i].bytes > 0);
        assert_int_equal((uintptr_t)found[i].memory % SEGMENT_PAGE, 0);
        for (uint32_t k = 0; k < i; k++)
            assert_true(found[i].memory >= found[k].memory + found[k].bytes ||
                        found[k].memory >= found[i].memory + found[i].bytes);
    }
    rig->hold_commits = true;
    rig->options.footer_entries = 1;
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(put(rig, i, 100), 0);
        rig_run(rig);
    }
    for (uint32_t h = 0; h < rig->held_count; h++) {
        const struct op *op = rig->held[h];
        bool inside = false;
        for (uint32_t i = 0; i < count; i++)
            inside |= op->data >= found[i].memory &&
                      op->data + op->len <= found[i].memory + found[i].bytes;
        assert_true(inside);
    }
    assert_int_equal(rig->held_count, 3);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
}

/* --- Slow footer writes ----------------------------------------------------------------------- */

static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* The first commit of a new epoch needs a footer before it, so it waits for a footer write in
 * flight. Nothing is lost or reordered, and the shard does not count as idle meanwhile. */
static void footer_waits(void **state)
{
    struct rig *rig = *state;
    rig->options.footer_entries = 1;
    rig_ready(rig);
    rig->holds = is_footer;
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(put(rig, i, 100), 0);
        rig_run(rig);
    }
    assert_int_equal(rig->held_count, 1);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    uint64_t durable = store_durable(rig->store);
    for (uint32_t i = 3; i < 6; i++) {
        assert_int_equal(put(rig, i, 100), 0);
        rig_run(rig);
    }
    assert_int_equal(store_durable(rig->store), durable);
    for (uint32_t i = 0; i < 6; i++)
        assert_int_equal(check(rig, i, 100), i < 3 ? 0 : KHO_ENOTFOUND);
    rig_pass(rig, 500);
    assert_int_equal(store_durable(rig->store), durable);
    rig->holds = NULL;
    rig_release(rig);
    rig_run(rig);
    assert_true(store_durable(rig->store) > durable);
    for (uint32_t pass = 0; pass < 2; pass++) {
        for (uint32_t i = 0; i < 6; i++)
            assert_int_equal(check(rig, i, 100), 0);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
}

/* If the log moves to the next segment while commits are in flight, the old segment is sealed only
 * after the last of them has been applied. */
static void sealed_after_last_commit(void **state)
{
    struct rig *rig = *state;
    uint32_t count = 0;
    rig->options.segment_bytes = 1u << 20;
    rig_ready(rig);
    uint32_t first = rig->store->log.current;
    for (; rig->store->log.position < (1u << 20) - 250000; count++) {
        assert_int_equal(put(rig, count, 30000), 0);
        rig_run(rig);
    }
    rig->hold_commits = true;
    for (; rig->store->log.current == first || rig->held_count < 4; count++) {
        if (rig->held_count == 4) { /* Complete the oldest commit to free a buffer. */
            struct op *op = rig->held[0];
            memmove(rig->held, rig->held + 1, --rig->held_count * sizeof(struct op *));
            memory_disk_execute(&rig->disk, op);
            store_completed(rig->store, op, rig->now);
        }
        assert_int_equal(put(rig, count, 60000), 0);
        rig_run(rig);
        assert_true(count < 200);
    }
    const struct segment *s = manifest_segment(&rig->store->shared.manifest, first);
    bool sealed = false;
    uint32_t ends = 0;
    for (; rig->held_count > 0; ends++) {
        struct op *op = rig->held[0];
        memmove(rig->held, rig->held + 1, --rig->held_count * sizeof(struct op *));
        memory_disk_execute(&rig->disk, op);
        store_completed(rig->store, op, rig->now);
        if (s->sealed && !sealed)
            assert_true(store_durable(rig->store) >= s->last_sequence);
        sealed = s->sealed;
    }
    assert_true(sealed && ends >= 4);
    rig->hold_commits = false;
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < count; i++)
        assert_true(check(rig, i, 30000) == 0 || check(rig, i, 60000) == 0);
}

/* --- Segments --------------------------------------------------------------------------------- */

/* If the disk has no space for the manifest, the preallocated segment is reserved for compaction
 * (R4). Writes fill the current segment, are then refused, and resume when there is space again. */
static void preallocated_segment_reserved(void **state)
{
    struct rig *rig = *state;
    uint32_t count = 0;
    int status;
    rig->options.segment_bytes = 1u << 20;
    rig_ready(rig);
    for (; rig->store->log.next == LOG_NO_SEGMENT; count++) {
        assert_int_equal(put(rig, count, 30000), 0);
        rig_run(rig);
    }
    rig->disk.manifest_error = -ENOSPC;
    rig->store->shared.manifest_dirty = true;
    rig_pass(rig, 10);
    assert_true(rig->store->shared.no_space);
    uint32_t current = rig->store->log.current;
    while ((status = put(rig, count, 30000)) == 0) {
        rig_run(rig);
        count++;
        assert_true(count < 60);
    }
    assert_int_equal(status, KHO_ENOSPACE);
    assert_int_equal(rig->store->log.current, current);
    assert_true(rig->store->log.next != LOG_NO_SEGMENT);
    rig->disk.manifest_error = 0;
    rig_pass(rig, 2000);
    for (uint32_t end = count + 30; count < end; count++) {
        assert_int_equal(put(rig, count, 30000), 0);
        rig_run(rig);
    }
    rig_crash(rig);
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(check(rig, i, 30000), 0);
}

/* If the disk and the last segment are full, the log omits the final empty commit, and recovery
 * still finds every record. */
static void no_space_for_empty_commit(void **state)
{
    static const uint32_t lens[] = {20000, 3000, 10};
    struct rig *rig = *state;
    uint32_t counts[3] = {0}, count = 0;
    rig->options.segment_bytes = 1u << 20;
    rig->options.reserve_bytes = 0;
    rig->options.alignment = SECTOR;
    rig->disk.free_bytes = (1u << 20) + (1u << 19);
    rig_ready(rig);
    for (uint32_t i = 0; i < 3; i++) {
        while (put(rig, count, lens[i]) == 0) {
            rig_run(rig);
            count++;
        }
        counts[i] = count;
    }
    /* A few empty commits use up the space that the last records left. */
    uint64_t durable = 0;
    for (uint32_t marks = 0; durable != store_durable(rig->store); marks++) {
        durable = store_durable(rig->store);
        rig->store->log.empty_sequence = 0;
        rig_pass(rig, 60);
        assert_true(marks < 20);
    }
    assert_false(log_has_space(&rig->store->log, COMMIT_HEADER, 0, true));
    assert_int_equal(rig->store->log.empty_sequence, durable);
    assert_int_equal(put(rig, count, 10), KHO_ENOSPACE);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(check(rig, i, lens[i < counts[0] ? 0 : i < counts[1] ? 1 : 2]), 0);
}

/* --- Zeroing segments in advance -------------------------------------------------------------- */

/* Fills four segments with one value of `len` bytes per commit, and a pause after each. Returns the
 * percentage of the last two new segments that was zeroed in advance. */
static uint64_t zeroed_percent(struct rig *rig, uint32_t *number, uint32_t len, uint32_t pause_ms)
{
    uint64_t zeroed = 0;
    for (uint32_t half = 0; half < 2; half++) {
        uint64_t until = rig_stat(rig, STAT_segments) + 2;
        zeroed = rig_stat(rig, STAT_zeroed_bytes);
        while (rig_stat(rig, STAT_segments) < until) {
            assert_int_equal(put(rig, (*number)++, len), 0);
            rig_run(rig);
            rig_pass(rig, pause_ms);
        }
    }
    return (rig_stat(rig, STAT_zeroed_bytes) - zeroed) * 100 / (2 * rig->options.segment_bytes);
}

/* Zeroing stops while commits are large, so that it does not compete for the disk, and resumes for
 * small commits. */
static void zeros_for_small_commits(void **state)
{
    struct rig *rig = *state;
    uint32_t number = 0;
    rig->options.write_idle_ms = 1000;
    rig_ready(rig);
    assert_in_range(zeroed_percent(rig, &number, 100000, 0), 0, 10);
    assert_in_range(zeroed_percent(rig, &number, 100000, 1100), 0, 10);
    uint32_t large = number;
    assert_int_equal(zeroed_percent(rig, &number, 3000, 0), 100);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < number; i++)
        assert_int_equal(check(rig, i, i < large ? 100000 : 3000), 0);
}

int main(void)
{
#define SPACE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        SPACE_TEST(mixed_block),
        SPACE_TEST(blocks_of_a_commit),
        SPACE_TEST(no_commit_free),
        SPACE_TEST(records_of_a_commit),
        SPACE_TEST(no_memory_for_a_large_one),
        SPACE_TEST(areas),
        SPACE_TEST(footer_waits),
        SPACE_TEST(sealed_after_last_commit),
        SPACE_TEST(preallocated_segment_reserved),
        SPACE_TEST(no_space_for_empty_commit),
        SPACE_TEST(zeros_for_small_commits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
