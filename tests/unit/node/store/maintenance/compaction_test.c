/* compaction_test.c: tests that compaction frees the space of overwritten records and changes
 * nothing else, despite crashes, corruption, concurrent reads and a full disk. */
#include "node/store/format/location.h"
#include "tests/lib/node/overwrite_rig.h"

#include <errno.h>

/* Compaction frees dead space and preserves every record and digest, also across restarts. */
static void keeps_all(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    struct wire_digest_entry before[2 * RIG_PARTITIONS], after[2 * RIG_PARTITIONS];
    rig_ready(rig);
    fill(rig, &model, 24);
    uint64_t files = rig_stat(rig, STAT_segments), dead = rig_stat(rig, STAT_dead_bytes);
    digests(rig, before);
    assert_true(files >= 8 && dead > 4u << 20);
    rig_stop(rig);
    rig_kill(rig);
    /* The count of dead bytes survives the restart, apart from rounding at shutdown. */
    assert_true(rig_stat(rig, STAT_dead_bytes) + (files << 11) > dead);
    enable_compaction(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_segments) <= 4);
    assert_true(rig_stat(rig, STAT_dead_bytes) * 2 <= rig_stat(rig, STAT_sealed_bytes));
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 4);
    check_all(rig, &model);
    digests(rig, after);
    assert_memory_equal(before, after, sizeof before);
    rig_crash(rig);
    check_all(rig, &model);
    digests(rig, after);
    assert_memory_equal(before, after, sizeof before);
    rig_stop(rig);
    rig_kill(rig);
    check_all(rig, &model);
}

/* A running store can enable compaction. If it is disabled in the middle of a segment, that segment
 * is finished, the memory is released, and no other segment is begun. */
static void rate_changes(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 24);
    const struct compaction *compaction = &rig->store->compaction;
    rig_pass(rig, 100000); /* A high recent rate of writes would lift the throttle. */
    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 1u << 20});
    for (uint32_t i = 0; compaction->pace.next_ns <= rig->now.mono_ns; i++) {
        assert_true(i < 1000);
        rig_pass(rig, 20);
    }
    uint64_t begun = compaction->started_count;
    assert_true(compaction->segments < begun);
    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 0});
    fill(rig, &model, 24);
    settle(rig);
    assert_int_equal(compaction->started_count, begun);
    assert_int_equal(compaction->segments, begun);
    assert_null(compaction->copier.memory);
    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 1u << 30});
    settle(rig);
    assert_true(compaction->segments > begun);
    check_all(rig, &model);
}

/* Under continuous writes the log stays close to the size of the live data, and segment slots and
 * file handles are reused. */
static void keeps_up(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    enable_compaction(rig);
    for (uint32_t i = 0; i < 60; i++) {
        fill(rig, &model, 3);
        settle(rig);
        assert_true(rig_stat(rig, STAT_segments) <= 6);
    }
    check_all(rig, &model);
    assert_true(rig_stat(rig, STAT_compacted_segments) > 30);
    assert_true(rig_stat(rig, STAT_recycled_segments) > 20);
    rig_crash(rig);
    check_all(rig, &model);
}

/* Compaction checks for segments to compact each time that a segment fills up, however quickly that
 * happens. */
static void looks_in_time(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    enable_compaction(rig);
    uint64_t began_ns = rig->now.mono_ns;
    for (uint32_t i = 0; i < 20 * KEYS; i++) {
        put(rig, &model, 1, i % KEYS, 20000);
        rig_run(rig);
    }
    assert_true(rig->now.mono_ns - began_ns < 1000000000);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 10);
    check_all(rig, &model);
}

static uint64_t segment_files(const struct rig *rig)
{
    struct file_found files[MEMORY_FILES];
    size_t count = memory_disk_list(&rig->disk, files, MEMORY_FILES);
    uint64_t segments = 0;
    for (size_t i = 0; i < count; i++)
        segments += files[i].name.kind == FILE_SEGMENT && !files[i].name.temporary;
    return segments;
}

/* A power failure or process crash at any point during the reuse of a segment file loses no record,
 * revives no stale record, and leaks no file. */
static void recycling_crashes(void **state)
{
    struct rig *rig = *state;
    bool crashed = true;
    for (uint64_t at = 0; crashed; at++) {
        for (int power = 0; power < 2; power++) {
            struct model model = {0};
            teardown(state);
            setup(state);
            rig = *state;
            rig_ready(rig);
            enable_compaction(rig);
            fill(rig, &model, 16);
            settle(rig);
            uint64_t recycled = rig_stat(rig, STAT_recycled_segments);
            struct model before = model;
            rig->crash_at = rig->disk.executed + at;
            for (uint32_t i = 0; !rig->crashed && rig_stat(rig, STAT_recycled_segments) == recycled;
                 i++) {
                assert_true(i < 8 * KEYS);
                before = model;
                put(rig, &model, 1, i % KEYS, 20000);
                rig_run(rig);
                rig_pass(rig, 20);
            }
            crashed = rig->crashed;
            rig->crash_at = UINT64_MAX;
            if (power == 1)
                rig_crash(rig);
            else
                rig_kill(rig);
            assert_int_equal(store_phase(rig->store), STORE_READY);
            assert_int_equal(store_markers(rig->store, NULL, 0), 0);
            uint64_t kept = rig->store->shared.spare_segment_id != 0;
            assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments) + kept);
            /* The write in flight may or may not have survived. */
            bool all = true;
            for (uint32_t i = 0; i < KEYS; i++)
                all = all && check(rig, &model, 1, i) == 0;
            check_all(rig, all ? &model : &before);
        }
    }
}

/* Values that the client compressed are moved intact and stay compressed. */
static void compressed(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    struct wire_digest_entry before[2 * RIG_PARTITIONS], after[2 * RIG_PARTITIONS];
    rig_ready(rig);
    fill(rig, &model, 12);
    rig->packed = true;
    fill(rig, &model, 36);
    digests(rig, before);
    rig_stop(rig);
    rig_kill(rig);
    enable_compaction(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 4);
    for (int pass = 0; pass < 2; pass++) {
        check_all(rig, &model);
        digests(rig, after);
        assert_memory_equal(before, after, sizeof before);
        rig_crash(rig);
    }
}

/* A power failure or process crash at any point of compaction loses nothing and sets no damage
 * marker. The next run finishes the work. */
static void crashes(void **state)
{
    struct rig *rig = *state;
    uint64_t ops = 1;
    for (uint64_t at = 0; at < ops; at++) {
        for (int power = 0; power < 2; power++) {
            struct model model = {0};
            teardown(state);
            setup(state);
            rig = *state;
            rig_ready(rig);
            fill(rig, &model, 16);
            rig_stop(rig);
            rig_kill(rig);
            enable_compaction(rig);
            uint64_t from = rig->disk.executed;
            rig->crash_at = from + at;
            settle(rig);
            if (!rig->crashed) {
                assert_true(rig_stat(rig, STAT_compacted_segments) >= 1);
                assert_true(at > 50);
                return;
            }
            rig->crash_at = UINT64_MAX;
            if (power == 1)
                rig_crash(rig);
            else
                rig_kill(rig);
            assert_int_equal(store_phase(rig->store), STORE_READY);
            check_all(rig, &model);
            ops = at + 2;
            if (at % 8 != 0)
                continue;
            settle(rig);
            assert_true(rig_stat(rig, STAT_segments) <= 4);
            fill(rig, &model, 1);
            check_all(rig, &model);
            rig_crash(rig);
            check_all(rig, &model);
        }
    }
}

/* A read in flight succeeds even if its segment is reclaimed, and the segment's slot is reused only
 * afterwards. */
static void reads_in_flight(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 6);
    rig_stop(rig);
    rig_kill(rig);
    enable_compaction(rig);
    struct rig_key key = rig_key(1, 9);
    struct store_read read = {.collection = 1,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    struct store_done done;
    rig->hold_fetches = true;
    assert_false(store_read(rig->store, &read, rig->now));
    uint32_t slot = location_slot(read.location);
    settle(rig);
    uint64_t stuck = rig_stat(rig, STAT_segments);
    assert_int_equal(rig->held_count, 1);
    assert_int_equal(location_slot(read.location), slot);
    rig->hold_fetches = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done) && done.read == &read);
    assert_int_equal(read.status, 0);
    assert_int_equal(read.record.version.counter, model.counter[0][9]);
    store_read_end(rig->store, &read);
    settle(rig);
    assert_true(rig_stat(rig, STAT_segments) <= stuck);
    check_all(rig, &model);
}

static bool holds_copies(const struct op *op)
{
    return op->purpose == PURPOSE_COLD;
}

/* A write that races with compaction's copy of the same key wins, whichever is applied first. */
static void overwritten_meanwhile(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    for (int early = 0; early < 2; early++) {
        teardown(state);
        setup(state);
        rig = *state;
        model = (struct model){0};
        rig_ready(rig);
        fill(rig, &model, 4);
        rig_stop(rig);
        rig_kill(rig);
        enable_compaction(rig);
        rig->hold_commits = true;
        rig->holds = holds_copies;
        if (early == 1)
            for (uint32_t i = 0; i < KEYS; i += 2)
                put(rig, &model, 1, i, 77);
        for (uint32_t i = 0; i < 20; i++)
            rig_pass(rig, 20);
        assert_true(rig->held_count > 0);
        for (uint32_t i = 0; i < KEYS; i += 3)
            put(rig, &model, 1, i, 99);
        rig->hold_commits = false;
        rig->holds = NULL;
        rig->reversed = early == 1;
        rig_release(rig);
        settle(rig);
        check_all(rig, &model);
        rig_crash(rig);
        check_all(rig, &model);
    }
}

/* Returns the offset of a record's block in the first segment, or 0 if it is elsewhere or no disk
 * read is needed. */
static uint64_t block_of(struct rig *rig, uint32_t collection, uint32_t n)
{
    struct rig_key key = rig_key(collection, n);
    struct store_read read = {
        .collection = collection, .partition = key.partition, .hash = key.hash};
    struct store_done done;
    if (store_read(rig->store, &read, rig->now))
        return 0;
    uint64_t offset = location_slot(read.location) == 0 ? location_offset(read.location) : 0;
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done));
    store_read_end(rig->store, &read);
    return offset;
}

/* A block that is temporarily unreadable is not lost, because compaction retries it later. */
static void source_temporarily_unreadable(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 8);
    rig_stop(rig);
    rig_kill(rig);
    uint64_t at = block_of(rig, 1, 9) + 200;
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_flip(file, at, 4);
    enable_compaction(rig);
    settle(rig);
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    memory_disk_flip(file, at, 4);
    rig_pass(rig, 61000);
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    check_all(rig, &model);
}

/* If reads found all live records of a segment corrupt but the corruption was transient, compaction
 * recovers them before it reclaims the segment. */
static void found_again(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    uint64_t at[2 * KEYS] = {0};
    rig_ready(rig);
    fill(rig, &model, 8);
    rig_stop(rig);
    rig_kill(rig);
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        rig_kill(rig); /* Restart to empty the cache. */
        at[i] = block_of(rig, 1 + i % 2, i / 2);
        for (uint32_t j = 0; j < i; j++)
            at[i] = at[j] == at[i] ? 0 : at[i];
    }
    rig_kill(rig);
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        if (at[i] != 0)
            memory_disk_flip(file, at[i] + 200, 4);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        check(rig, &model, 1 + i % 2, i / 2);
    rig_run(rig);
    assert_int_equal(manifest_segment(&rig->store->shared.manifest, 0)->live_records, 0);
    assert_true(rig_stat(rig, STAT_damaged_values) > 0);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        if (at[i] != 0)
            memory_disk_flip(file, at[i] + 200, 4);
    enable_compaction(rig);
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(rig_stat(rig, STAT_damaged_values), 0);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        assert_int_equal(check(rig, &model, 1 + i % 2, i / 2), 0);
}

/* Corruption found by compaction loses only the affected values and sets a damage marker only in
 * their partitions (R2). The segment is still reclaimed, and the marker stays until repair has
 * restored the values. */
static void corrupt_source(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    struct wire_marker marker;
    rig_ready(rig);
    fill(rig, &model, 8);
    rig_stop(rig);
    rig_kill(rig);
    struct rig_key key = rig_key(1, 9);
    uint64_t offset = block_of(rig, 1, 9);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), offset + 200, 4);
    enable_compaction(rig);
    settle(rig);
    rig_pass(rig, 61000); /* Compaction retries once after a minute. */
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    uint64_t unknown = rig_stat(rig, STAT_damaged_values);
    assert_in_range(unknown, 1, 12);
    assert_in_range(marker.partitions, 1, unknown);
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        int status = check(rig, &model, 1 + i % 2, i / 2);
        assert_true(status == 0 || status == KHO_EUNKNOWN);
        unknown -= status == KHO_EUNKNOWN;
    }
    assert_int_equal(unknown, 0);
    rig_crash(rig);
    assert_true(store_markers(rig->store, NULL, 0) > 0);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    /* Repair restores the values and clears the marker under a higher epoch. */
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        uint32_t c = 1 + i % 2, n = i / 2;
        struct rig_key k = rig_key(c, n);
        uint64_t counter = model.counter[c - 1][n];
        assert_int_equal(rig_put(rig, &k, counter, counter + n, model.len[c - 1][n], true, NULL),
                         0);
    }
    rig_run(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    check_all(rig, &model);
    rig_crash(rig);
    check_all(rig, &model);
}

/* When the disk is full, client writes are refused, compaction continues in the reserved space, and
 * then writes are accepted again (R4). */
static void disk_full(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    uint32_t refused = 0;
    rig->options.reserve_bytes = 1u << 20;
    rig->disk.free_bytes = 9u << 20;
    rig_ready(rig);
    for (uint32_t i = 0; i < 2000 && refused == 0; i++) {
        struct rig_key key = rig_key(1, i % 10);
        int status = rig_put(rig, &key, T0 + i, i, 15000, false, NULL);
        refused += status == KHO_ENOSPACE;
        if (status == 0) {
            model.counter[0][i % 10] = T0 + i;
            rig_pass(rig, 30);
        }
    }
    assert_int_equal(refused, 1);
    rig_stop(rig);
    rig_kill(rig);
    enable_compaction(rig);
    rig_pass(rig, 1100);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 3);
    for (uint32_t i = 0; i < 10; i++) {
        struct rig_key key = rig_key(1, i);
        uint64_t counter = model.counter[0][i];
        assert_int_equal(rig_check(rig, &key, counter, counter - T0, 15000), 0);
        assert_int_equal(rig_put(rig, &key, counter + 10000, i, 15000, false, NULL), 0);
        rig_run(rig);
    }
}

/* The file that is kept for reuse is deleted when disk space runs low. */
static void kept_file_deleted(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig->options.reserve_bytes = 1u << 20;
    rig_ready(rig);
    enable_compaction(rig);
    fill(rig, &model, 36);
    settle(rig);
    assert_true(rig->store->shared.spare_segment_id != 0);
    assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments) + 1);
    rig->disk.free_bytes = 1u << 20;
    rig_pass(rig, 1100);
    settle(rig);
    assert_true(rig->store->shared.spare_segment_id == 0);
    assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments));
    check_all(rig, &model);
    rig_crash(rig);
    check_all(rig, &model);
}

/* Returns the number of compaction's copies in commits that are open or in flight, and sets
 * *ret_key to the key of one of them. */
static uint32_t copies_in_flight(const struct rig *rig, struct rig_key *ret_key)
{
    const struct cold *cold = &rig->store->compaction.copier.cold;
    uint32_t copies = 0;
    for (uint32_t i = 0; i < KHO_COUNT_OF(cold->commits); i++) {
        const struct commit *c = &cold->commits[i];
        for (uint32_t k = 0; c->state != COMMIT_FREE && k < c->entry_count; k++)
            for (uint32_t n = 0; c->entries[k].copy && n < KEYS; n++) {
                struct rig_key key = rig_key(1, n);
                if (c->entries[k].collection != 1 || c->entries[k].partition != key.partition ||
                    key_fingerprint_compare(c->entries[k].fingerprint, key_fingerprint(key.hash)) !=
                        0)
                    continue;
                *ret_key = key;
                copies++;
            }
    }
    return copies;
}

/* Runs compaction until it has read its input, and delays the commits that contain its copies. */
static void copies_hold(struct rig *rig, struct model *model)
{
    rig_ready(rig);
    fill(rig, model, 8);
    rig_stop(rig);
    rig_kill(rig);
    enable_compaction(rig);
    rig->holds = holds_copies;
    for (uint32_t i = 0; i < 20; i++)
        rig_pass(rig, 20);
    assert_true(rig->held_count > 0);
}

/* If a read finds a block corrupt while compaction's copy of it is in flight, the copy restores the
 * value. */
static void corrupted_while_copied(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    struct rig_key key;
    copies_hold(rig, &model);
    assert_true(copies_in_flight(rig, &key) > 0);
    struct store_read read = {.collection = 1,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    struct store_done done;
    assert_false(store_read(rig->store, &read, rig->now));
    uint64_t id = manifest_segment(&rig->store->shared.manifest, location_slot(read.location))->id;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, id),
                     location_offset(read.location) + 200, 4);
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done) && done.read == &read);
    assert_int_equal(read.status, KHO_EDAMAGED);
    store_read_end(rig->store, &read);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    assert_true(rig_stat(rig, STAT_damaged_values) > 0);
    rig->holds = NULL;
    rig_release(rig);
    settle(rig);
    assert_int_equal(rig_stat(rig, STAT_damaged_values), 0);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    check_all(rig, &model);
}

/* If partitions are discarded, even twice, while copies of their records are in flight, no record
 * reappears, even after a restart (R5). */
static void discarded_while_copied(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    struct rig_key key;
    copies_hold(rig, &model);
    assert_true(copies_in_flight(rig, &key) > 0);
    for (uint32_t epoch = 4; epoch < 6; epoch++) {
        rig_map_build(rig, epoch, 0, epoch);
        assert_int_equal(rig_map_set(rig), 0);
    }
    rig->holds = NULL;
    rig_release(rig);
    settle(rig);
    for (uint32_t pass = 0; pass < 2; pass++) {
        assert_int_equal(rig_stat(rig, STAT_records), 0);
        for (uint32_t i = 0; i < 2 * KEYS; i++) {
            struct rig_key k = rig_key(1 + i % 2, i / 2);
            assert_int_equal(rig_check(rig, &k, T0, 0, 0), KHO_ENOTFOUND);
        }
        rig_crash(rig);
    }
    put(rig, &model, 1, 3, 100);
    rig_run(rig);
    assert_int_equal(check(rig, &model, 1, 3), 0);
}

static bool holds_walk(const struct op *op)
{
    return op->purpose == PURPOSE_WINDOW;
}

/* Returns a count that is nonzero if compaction has buffered records of odd partitions that are not
 * yet in a commit. */
static uint32_t copies_buffered(const struct rig *rig)
{
    const struct copier *copier = &rig->store->compaction.copier;
    const struct recluster *recluster = &copier->recluster;
    uint32_t odd = 0;
    for (uint32_t p = 1; recluster->memory != NULL && p < RIG_PARTITIONS; p += 2)
        odd += recluster->heads[p] != 0;
    for (uint32_t i = 0; copier->memory != NULL && i < COPIER_OUTPUTS; i++)
        for (uint32_t k = 0; k < copier->outputs[i].count; k++)
            odd += copier->outputs[i].copies[k].partition % 2;
    return odd;
}

/* If partitions are discarded while compaction has buffered their records, it does not write them
 * (R5). Otherwise they would carry the new epoch and recovery would accept them. The other
 * partitions are unaffected. */
static void discarded_while_buffered(void **state)
{
    uint32_t held = 0;
    for (uint32_t moment = 0; moment < 24; moment++) {
        struct model model = {0};
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        fill(rig, &model, 8);
        rig_stop(rig);
        rig->options.compact_rate = 2u << 20;
        rig->options.compact_dead_percent = 10;
        rig_kill(rig);
        for (uint32_t i = 0; i < moment; i++)
            rig_pass(rig, 50);
        if (moment % 3 == 2) {
            rig->holds = holds_walk;
            rig_pass(rig, 50);
        }
        held += copies_buffered(rig) > 0;
        rig->odd_since = 4;
        rig_map_build(rig, 4, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        rig->holds = NULL;
        rig_release(rig);
        settle(rig);
        for (uint32_t pass = 0; pass < 2; pass++) {
            for (uint32_t i = 0; i < 2 * KEYS; i++) {
                struct rig_key key = rig_key(1 + i % 2, i / 2);
                int status = key.partition % 2 == 1 ? rig_check(rig, &key, T0, 0, 0)
                                                    : check(rig, &model, 1 + i % 2, i / 2);
                assert_int_equal(status, key.partition % 2 == 1 ? KHO_ENOTFOUND : 0);
            }
            assert_true(rig_stat(rig, STAT_compacted_segments) >= 1 || pass == 1);
            rig_crash(rig);
        }
    }
    assert_true(held >= 6);
}

/* If there is too little memory to copy a large value, nothing is lost, and compaction finishes
 * when memory returns. */
static void little_memory(void **state)
{
    struct rig *rig = *state;
    teardown(state);
    setup(state);
    rig = *state;
    rig->options.segment_bytes = 16u << 20;
    rig_ready(rig);
    for (uint32_t round = 0; round < 5; round++)
        for (uint32_t i = 0; i < 12; i++) {
            struct rig_key key = rig_key(1, i);
            if (round > 0 && i % 4 == 0)
                continue;
            while (rig_put(rig, &key, T0 + round, round + i, 2000000, false, NULL) == -EAGAIN)
                rig_run(rig);
            rig_run(rig);
        }
    enable_compaction(rig);
    size_t most = rig->env.memory_max;
    for (uint32_t i = 0; i < 60; i++) {
        /* At first reading fails for lack of memory, and later only writing does. */
        rig->env.memory_max = rig->env.memory_bytes + i * 100000;
        rig_pass(rig, 20);
    }
    rig->env.memory_max = most;
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 2);
    for (uint32_t i = 0; i < 12; i++) {
        struct rig_key key = rig_key(1, i);
        uint32_t round = i % 4 == 0 ? 0 : 4;
        assert_int_equal(rig_check(rig, &key, T0 + round, round + i, 2000000), 0);
    }
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* Checks a long shortage, with only `left` bytes of memory free. Compaction skips the segments with
 * large values, although they have the most dead space, and compacts others. It returns to them
 * when memory is available. */
static void left_for_memory(void **state, uint64_t left)
{
    enum { LARGE = 12, LARGE_LEN = 2000000, SMALL = 1400, SMALL_LEN = 15000 };
    struct rig *rig = *state;
    teardown(state);
    setup(state);
    rig = *state;
    rig->options.segment_bytes = 8u << 20;
    rig->options.compact_dead_percent = 10;
    rig_ready(rig);
    /* In the first segments one large value in four stays live. Every second small value stays
     * live. */
    for (uint32_t round = 0; round < 2; round++)
        for (uint32_t i = 0; i < LARGE; i++) {
            struct rig_key key = rig_key(1, i);
            if (round > 0 && i % 6 == 0)
                continue;
            while (rig_put(rig, &key, T0 + round, round + i, LARGE_LEN, false, NULL) == -EAGAIN)
                rig_run(rig);
            rig_run(rig);
        }
    for (uint32_t i = 0; i < 2 * SMALL; i++) {
        struct rig_key key = rig_key(2, i % 2 == 0 ? i / 2 : SMALL);
        while (rig_put(rig, &key, T0 + i, i, SMALL_LEN, false, NULL) == -EAGAIN)
            rig_run(rig);
        rig_run(rig);
    }
    enable_compaction(rig);
    size_t most = rig->env.memory_max;
    rig->env.memory_max = rig->env.memory_bytes + left;
    settle(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 5);
    assert_non_null(strstr(rig->last_event, "too large for the free memory"));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    rig->env.memory_max = most;
    rig_pass(rig, 60000);
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    for (uint32_t i = 0; i < LARGE; i++) {
        struct rig_key key = rig_key(1, i);
        uint32_t round = i % 6 != 0;
        assert_int_equal(rig_check(rig, &key, T0 + round, round + i, LARGE_LEN), 0);
    }
    for (uint32_t i = 0; i < SMALL; i++) {
        struct rig_key key = rig_key(2, i);
        assert_int_equal(rig_check(rig, &key, T0 + 2 * i, 2 * i, SMALL_LEN), 0);
    }
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* During a long memory shortage, compaction skips segments with large values and does the rest. */
static void little_memory_for_long(void **state)
{
    left_for_memory(state, 2u << 20); /* Too little memory to read a large value. */
    left_for_memory(state, 4u << 20); /* Too little memory to write one. */
}

/* Compaction takes no commit from the clients, and goes on while all of theirs are in flight. */
static void beside_writes(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 8);
    rig_stop(rig);
    rig_kill(rig);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 8; i++) {
        put(rig, &model, 1, i, 50);
        rig_run(rig);
    }
    enable_compaction(rig);
    uint64_t taken = store_sequence_accepted(rig->store);
    for (uint32_t i = 0; i < 20; i++)
        rig_pass(rig, 20);
    assert_int_equal(store_sequence_accepted(rig->store), taken);
    assert_true(rig_stat(rig, STAT_compaction_copied_bytes) > 0);
    rig->hold_commits = false;
    rig_release(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 1);
    check_all(rig, &model);
}

static uint32_t unread_segments(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    uint32_t unread = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        const struct segment *s = manifest_segment(manifest, i);
        unread += s->state == SEGMENT_LISTED && s->partly_unread;
    }
    return unread;
}

/* If recovery cannot open a segment, the index has no record in it, so the segment looks entirely
 * dead. Compaction must not reclaim it while its damage marker is set, because it may be readable
 * at the next startup. The test repeats this over several startups. */
static void unread_at_a_start(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 12);
    uint64_t records = rig_stat(rig, STAT_records);
    rig_stop(rig);
    rig->options.compact_rate = 1ull << 30;
    for (int times = 0; times < 4; times++) {
        const struct manifest *manifest = &rig->store->shared.manifest;
        uint64_t id = manifest_segment(manifest, manifest->oldest)->id;
        struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, id);
        assert_non_null(file);
        memory_disk_rename(&rig->disk, file, (struct file_name){FILE_SEGMENT, false, id + 1000});
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_true(store_markers(rig->store, NULL, 0) > 0);
        settle(rig);
        assert_true(times > 0 || rig_stat(rig, STAT_compacted_segments) > 0);
        assert_int_equal(unread_segments(rig), 1);
        memory_disk_rename(&rig->disk, file, (struct file_name){FILE_SEGMENT, false, id});
        rig_crash(rig);
        assert_int_equal(unread_segments(rig), 0);
        assert_int_equal(rig_stat(rig, STAT_records), records);
    }
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (int pass = 0; pass < 2; pass++) {
        settle(rig);
        check_all(rig, &model);
        rig_crash(rig);
    }
}

/* Returns the total size of the blocks in all segments. */
static uint64_t stored_sum(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    uint64_t sum = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        sum += manifest_segment((struct manifest *)manifest, i)->stored;
    return sum;
}

/* Padding still counts as dead space after a restart, whether recovery reads footers or the blocks
 * after the last footer. A commit of one small record is mostly padding. */
static void padding_stays_dead(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig->options.footer_entries = 10;
    rig_ready(rig);
    for (uint32_t i = 0; i < 45; i++) {
        put(rig, &model, 1, i, 100);
        rig_run(rig);
    }
    uint64_t stored = stored_sum(rig);
    assert_in_range(stored, 45 * 300, 45 * 500);
    rig_crash(rig);
    assert_int_equal(stored_sum(rig), stored);
    /* The next footer includes the sizes that recovery read from the blocks. */
    for (uint32_t i = 45; i < KEYS; i++) {
        put(rig, &model, 1, i, 100);
        rig_run(rig);
    }
    stored = stored_sum(rig);
    rig_crash(rig);
    assert_int_equal(stored_sum(rig), stored);
    check_all(rig, &model);
}

int main(void)
{
#define COMPACT_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        COMPACT_TEST(keeps_all),
        COMPACT_TEST(padding_stays_dead),
        COMPACT_TEST(unread_at_a_start),
        COMPACT_TEST(keeps_up),
        COMPACT_TEST(rate_changes),
        COMPACT_TEST(recycling_crashes),
        COMPACT_TEST(looks_in_time),
        COMPACT_TEST(compressed),
        COMPACT_TEST(crashes),
        COMPACT_TEST(reads_in_flight),
        COMPACT_TEST(overwritten_meanwhile),
        COMPACT_TEST(source_temporarily_unreadable),
        COMPACT_TEST(found_again),
        COMPACT_TEST(corrupt_source),
        COMPACT_TEST(disk_full),
        COMPACT_TEST(kept_file_deleted),
        COMPACT_TEST(corrupted_while_copied),
        COMPACT_TEST(discarded_while_copied),
        COMPACT_TEST(discarded_while_buffered),
        COMPACT_TEST(little_memory),
        COMPACT_TEST(little_memory_for_long),
        COMPACT_TEST(beside_writes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
