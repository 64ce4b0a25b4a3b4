/* room_test.c: a log that is full: of commits under way, of blocks or records in one, of memory, of
 * segments; and a footer that lasts. What isn't taken is refused in time and with the right code,
 * what was taken is there in the end. */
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

/* --- Blocks that come compressed -------------------------------------------------------------- */

/* Two records, of these collections, in one block. */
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
    return store_write_block(rig->store, entries, 2, (const uint8_t *)stored, (uint32_t)n, len,
                             false, rig->now, &sequence);
}

static int block_check(struct rig *rig, uint32_t collection, uint32_t number)
{
    struct rig_key key = rig_key(collection, number);
    return rig_check(rig, &key, T0 + 1, number + 1, 32);
}

static const uint32_t ONES[2] = {1, 1}, MIXED[2] = {1, 2};

/* A block of several collections is one of none, and read all the same, after a start, too. */
static void mixed_block(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 20; i++)
        assert_true(block_put(rig, i * 2, MIXED));
    rig_run(rig);
    for (uint32_t pass = 0; pass < 2; pass++) {
        for (uint32_t i = 0; i < 20; i++) {
            assert_int_equal(block_check(rig, 1, i * 2), 0);
            assert_int_equal(block_check(rig, 2, i * 2 + 1), 0);
        }
        rig_crash(rig);
    }
}

/* A commit has room for so many blocks, however small they are: the next one goes into another, and
 * a record that would be the one too many, as well. */
static void blocks_of_a_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t first = store_sequence_taken(rig->store) + 1;
    uint32_t blocks = 0;
    for (; store_sequence_taken(rig->store) <= first; blocks++) {
        assert_true(store_room(rig->store, 100, 1));
        assert_true(block_put(rig, blocks * 2, ONES));
    }
    assert_in_range(blocks, LOG_COMMIT_BLOCKS - 3, LOG_COMMIT_BLOCKS);
    rig_run(rig);
    rig_crash(rig);
    for (uint32_t i = 0; i < blocks * 2; i++)
        assert_int_equal(block_check(rig, 1, i), 0);
}

/* --- Commits and memory ----------------------------------------------------------------------- */

/* All commits are under way, ready or full: a record, a block and a question for room are told to
 * come later, though the segment has room; what was taken before is there when they end. */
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
    assert_true(log_place_for(&rig->store->log, 100000, 1, false));
    assert_false(block_put(rig, 5000, ONES));
    assert_false(store_room(rig->store, 100, 1));
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(block_put(rig, 5000, ONES));
    assert_int_equal(put(rig, taken++, 60000), 0);
    rig_run(rig);
    for (uint32_t i = 0; i < taken; i++)
        assert_int_equal(check(rig, i, 60000), 0);
}

/* A commit that has all the records it may: the question for room looks at another. */
static void records_of_a_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t first = store_sequence_taken(rig->store) + 1;
    uint32_t count = 0;
    for (; store_sequence_taken(rig->store) <= first; count++) {
        assert_true(store_room(rig->store, 20000, 300));
        assert_int_equal(put(rig, count, 3), 0);
    }
    assert_int_equal(count, LOG_COMMIT_RECORDS + 1);
    rig_run(rig);
    for (uint32_t i = 0; i < count; i += 11)
        assert_int_equal(check(rig, i, 3), 0);
}

/* Without memory for a large record's commit: later, while others are in flight that will give some
 * back; full, where none are. Small ones go on. */
static void no_memory_for_a_large_one(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 16u << 20;
    rig_ready(rig);
    size_t most = rig->world.memory_max;
    assert_int_equal(put(rig, 1, 100), 0);
    rig_run(rig);
    rig->world.memory_max = rig->world.memory_bytes + 100000;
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
    rig->world.memory_max = most;
    assert_int_equal(rig_put(rig, &key, T0 + 9, 9, 3000000, false, NULL), 0);
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(rig_check(rig, &key, T0 + 9, 9, 3000000), 0);
}

/* What the driver registers lies apart, and is all that commits and footers are written from. */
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

/* --- Footers that last ------------------------------------------------------------------------ */

static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* A footer is being written, and the next commit, of a new epoch, must have one before it: it waits
 * for it, nothing is lost or out of order, and the shard isn't idle meanwhile. */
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
        assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
    }
}

/* The log goes on in the next segment while several commits of the one before it are under way: it
 * is sealed when the last of them has landed, not sooner. */
static void sealed_behind_the_last(void **state)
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
        if (rig->held_count == 4) { /* the oldest ends, to make room */
            struct op *op = rig->held[0];
            memmove(rig->held, rig->held + 1, --rig->held_count * sizeof(struct op *));
            memory_disk_execute(&rig->disk, op);
            store_completed(rig->store, op, rig->now);
        }
        assert_int_equal(put(rig, count, 60000), 0);
        rig_run(rig);
        assert_true(count < 200);
    }
    const struct segment *s = manifest_segment(&rig->store->depot.manifest, first);
    bool sealed = false;
    uint32_t ends = 0;
    for (; rig->held_count > 0; ends++) {
        struct op *op = rig->held[0];
        memmove(rig->held, rig->held + 1, --rig->held_count * sizeof(struct op *));
        memory_disk_execute(&rig->disk, op);
        store_completed(rig->store, op, rig->now);
        if (s->sealed && !sealed)
            assert_true(store_durable(rig->store) >= s->last);
        sealed = s->sealed;
    }
    assert_true(sealed && ends >= 4);
    rig->hold_commits = false;
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < count; i++)
        assert_true(check(rig, i, 30000) == 0 || check(rig, i, 60000) == 0);
}

/* --- Segments --------------------------------------------------------------------------------- */

/* R4: the manifest finds no room on the disk while a spare segment is there: that is kept for
 * compaction, so writes go on to the current one's end and are refused from there; with room again
 * they go on. */
static void spare_kept(void **state)
{
    struct rig *rig = *state;
    uint32_t count = 0;
    int status;
    rig->options.segment_bytes = 1u << 20;
    rig_ready(rig);
    for (; rig->store->log.spare == LOG_NO_SEGMENT; count++) {
        assert_int_equal(put(rig, count, 30000), 0);
        rig_run(rig);
    }
    rig->disk.manifest_error = -ENOSPC;
    rig->store->depot.manifest_dirty = true;
    rig_pass(rig, 10);
    assert_true(rig->store->depot.no_space);
    uint32_t current = rig->store->log.current;
    while ((status = put(rig, count, 30000)) == 0) {
        rig_run(rig);
        count++;
        assert_true(count < 60);
    }
    assert_int_equal(status, KHO_ENOSPACE);
    assert_int_equal(rig->store->log.current, current);
    assert_true(rig->store->log.spare != LOG_NO_SEGMENT);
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

/* The disk is full and the last segment, too: there is no room for a mark, either, and the log does
 * without; a start finds all there. */
static void no_room_for_a_mark(void **state)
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
    /* Marks take what the last records left: a few, then none. */
    uint64_t durable = 0;
    for (uint32_t marks = 0; durable != store_durable(rig->store); marks++) {
        durable = store_durable(rig->store);
        rig->store->log.marked = 0;
        rig_pass(rig, 60);
        assert_true(marks < 20);
    }
    assert_false(log_place_for(&rig->store->log, COMMIT_HEAD, 0, true));
    assert_int_equal(rig->store->log.marked, durable);
    assert_int_equal(put(rig, count, 10), KHO_ENOSPACE);
    rig_crash(rig);
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(check(rig, i, lens[i < counts[0] ? 0 : i < counts[1] ? 1 : 2]), 0);
}

/* --- Zeros ahead of need ---------------------------------------------------------------------- */

/* Fills four segments with commits of one such value, without a pause. Returns the share of the
 * last two segments made that was written with zeros, in percent. */
static uint64_t zeros_beside(struct rig *rig, uint32_t *number, uint32_t len)
{
    uint64_t zeroed = 0;
    for (uint32_t half = 0; half < 2; half++) {
        uint64_t until = rig_stat(rig, STAT_segments) + 2;
        zeroed = rig_stat(rig, STAT_zeroed_bytes);
        while (rig_stat(rig, STAT_segments) < until) {
            assert_int_equal(put(rig, (*number)++, len), 0);
            rig_run(rig);
        }
    }
    return (rig_stat(rig, STAT_zeroed_bytes) - zeroed) * 100 / (2 * rig->options.segment_bytes);
}

/* Large commits don't share the disk with zeros; small ones behind them have theirs again. */
static void zeros_for_small_commits(void **state)
{
    struct rig *rig = *state;
    uint32_t number = 0;
    rig->options.calm_ms = 1000;
    rig_ready(rig);
    assert_in_range(zeros_beside(rig, &number, 100000), 0, 10);
    uint32_t large = number;
    assert_int_equal(zeros_beside(rig, &number, 3000), 100);
    rig_crash(rig);
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < number; i++)
        assert_int_equal(check(rig, i, i < large ? 100000 : 3000), 0);
}

int main(void)
{
#define ROOM_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        ROOM_TEST(mixed_block),
        ROOM_TEST(blocks_of_a_commit),
        ROOM_TEST(no_commit_free),
        ROOM_TEST(records_of_a_commit),
        ROOM_TEST(no_memory_for_a_large_one),
        ROOM_TEST(areas),
        ROOM_TEST(footer_waits),
        ROOM_TEST(sealed_behind_the_last),
        ROOM_TEST(spare_kept),
        ROOM_TEST(no_room_for_a_mark),
        ROOM_TEST(zeros_for_small_commits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
