/* compact_test.c: compaction gives back what overwritten records took, and changes nothing else:
 * whatever crashes, rots, reads or fills up meanwhile. */
#include "node/store/format/location.h"
#include "tests/lib/node/overwrite_rig.h"

#include <errno.h>

/* Every record and digest is what it was, the disk gets back what isn't needed, and a start finds
 * all of it again. */
static void keeps_all(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    struct wire_digest_entry before[2 * RIG_PARTITIONS], after[2 * RIG_PARTITIONS];
    rig_ready(rig);
    fill(rig, &shelf, 24);
    uint64_t files = rig_stat(rig, STAT_segments), dead = rig_stat(rig, STAT_dead_bytes);
    digests(rig, before);
    assert_true(files >= 8 && dead > 4u << 20);
    rig_stop(rig);
    rig_kill(rig);
    /* The counts are what they were before the restart, but for what a stop rounds up. */
    assert_true(rig_stat(rig, STAT_dead_bytes) + (files << 11) > dead);
    switch_on(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_segments) <= 4);
    assert_true(rig_stat(rig, STAT_dead_bytes) * 2 <= rig_stat(rig, STAT_sealed_bytes));
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 4);
    check_all(rig, &shelf);
    digests(rig, after);
    assert_memory_equal(before, after, sizeof before);
    rig_crash(rig);
    check_all(rig, &shelf);
    digests(rig, after);
    assert_memory_equal(before, after, sizeof before);
    rig_stop(rig);
    rig_kill(rig);
    check_all(rig, &shelf);
}

/* Writes go on all the time: the log stays near what is live, slots and handles are used again. */
static void keeps_up(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    switch_on(rig);
    for (uint32_t i = 0; i < 60; i++) {
        fill(rig, &shelf, 3);
        settle(rig);
        assert_true(rig_stat(rig, STAT_segments) <= 6);
    }
    check_all(rig, &shelf);
    assert_true(rig_stat(rig, STAT_compacted_segments) > 30);
    assert_true(rig_stat(rig, STAT_recycled_segments) > 20);
    rig_crash(rig);
    check_all(rig, &shelf);
}

/* It looks for work whenever the log has filled a segment, however short a time that took. */
static void looks_in_time(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    switch_on(rig);
    uint64_t began_ns = rig->now.mono_ns;
    for (uint32_t i = 0; i < 20 * KEYS; i++) {
        put(rig, &shelf, 1, i % KEYS, 20000);
        rig_run(rig);
    }
    assert_true(rig->now.mono_ns - began_ns < 1000000000);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 10);
    check_all(rig, &shelf);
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

/* A crash at any op while files of retired segments become new ones: of the machine or of the
 * process. Nothing is lost, nothing stale comes back, no file stays behind. */
static void recycling_crashes(void **state)
{
    struct rig *rig = *state;
    bool crashed = true;
    for (uint64_t at = 0; crashed; at++) {
        for (int power = 0; power < 2; power++) {
            struct shelf shelf = {0};
            teardown(state);
            setup(state);
            rig = *state;
            rig_ready(rig);
            switch_on(rig);
            fill(rig, &shelf, 16);
            settle(rig);
            uint64_t recycled = rig_stat(rig, STAT_recycled_segments);
            struct shelf before = shelf;
            rig->crash_at = rig->disk.executed + at;
            for (uint32_t i = 0; !rig->crashed && rig_stat(rig, STAT_recycled_segments) == recycled;
                 i++) {
                assert_true(i < 8 * KEYS);
                before = shelf;
                put(rig, &shelf, 1, i % KEYS, 20000);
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
            assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
            uint64_t kept = rig->store->depot.kept != 0;
            assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments) + kept);
            /* The write under way may be there or not. */
            bool all = true;
            for (uint32_t i = 0; i < KEYS; i++)
                all = all && check(rig, &shelf, 1, i) == 0;
            check_all(rig, all ? &shelf : &before);
        }
    }
}

/* Values that came compressed are moved as they came: still compressed, and whole. */
static void compressed(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    struct wire_digest_entry before[2 * RIG_PARTITIONS], after[2 * RIG_PARTITIONS];
    rig_ready(rig);
    fill(rig, &shelf, 12);
    rig->packed = true;
    fill(rig, &shelf, 36);
    digests(rig, before);
    rig_stop(rig);
    rig_kill(rig);
    switch_on(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 4);
    for (int pass = 0; pass < 2; pass++) {
        check_all(rig, &shelf);
        digests(rig, after);
        assert_memory_equal(before, after, sizeof before);
        rig_crash(rig);
    }
}

/* A crash at any op of compaction, of the machine or of the process, loses nothing and opens no
 * episode; the next run ends what was begun. */
static void crashes(void **state)
{
    struct rig *rig = *state;
    uint64_t ops = 1;
    for (uint64_t at = 0; at < ops; at++) {
        for (int power = 0; power < 2; power++) {
            struct shelf shelf = {0};
            teardown(state);
            setup(state);
            rig = *state;
            rig_ready(rig);
            fill(rig, &shelf, 16);
            rig_stop(rig);
            rig_kill(rig);
            switch_on(rig);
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
            check_all(rig, &shelf);
            ops = at + 2;
            if (at % 8 != 0)
                continue;
            settle(rig);
            assert_true(rig_stat(rig, STAT_segments) <= 4);
            fill(rig, &shelf, 1);
            check_all(rig, &shelf);
            rig_crash(rig);
            check_all(rig, &shelf);
        }
    }
}

/* A read that is under way when its segment retires ends with what it began with; the slot is used
 * again only after that. */
static void reads_in_flight(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    fill(rig, &shelf, 6);
    rig_stop(rig);
    rig_kill(rig);
    switch_on(rig);
    struct rig_key key = rig_key(1, 9);
    struct store_read read = {.collection = 1,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    struct store_done done;
    rig->hold_fetches = true;
    assert_false(store_read(rig->store, &read, rig->now));
    uint32_t slot = place_slot(read.place);
    settle(rig);
    uint64_t stuck = rig_stat(rig, STAT_segments);
    assert_int_equal(rig->held_count, 1);
    assert_int_equal(place_slot(read.place), slot);
    rig->hold_fetches = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done) && done.read == &read);
    assert_int_equal(read.status, 0);
    assert_int_equal(read.record.version.counter, shelf.counter[0][9]);
    store_read_end(rig->store, &read);
    settle(rig);
    assert_true(rig_stat(rig, STAT_segments) <= stuck);
    check_all(rig, &shelf);
}

/* A write that comes while the copy of its key is under way wins, whichever lands first. */
static void overwritten_meanwhile(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    for (int early = 0; early < 2; early++) {
        teardown(state);
        setup(state);
        rig = *state;
        shelf = (struct shelf){0};
        rig_ready(rig);
        fill(rig, &shelf, 4);
        rig_stop(rig);
        rig_kill(rig);
        switch_on(rig);
        rig->hold_commits = true;
        if (early == 1)
            for (uint32_t i = 0; i < KEYS; i += 2)
                put(rig, &shelf, 1, i, 77);
        for (uint32_t i = 0; i < 20; i++)
            rig_pass(rig, 20);
        assert_true(rig->held_count > 0);
        for (uint32_t i = 0; i < KEYS; i += 3)
            put(rig, &shelf, 1, i, 99);
        rig->hold_commits = false;
        rig_release(rig);
        settle(rig);
        check_all(rig, &shelf);
        rig_crash(rig);
        check_all(rig, &shelf);
    }
}

/* Where the block of a record is in the first segment; 0: it isn't there. */
static uint64_t block_of(struct rig *rig, uint32_t collection, uint32_t n)
{
    struct rig_key key = rig_key(collection, n);
    struct store_read read = {
        .collection = collection, .partition = key.partition, .hash = key.hash};
    struct store_done done;
    if (store_read(rig->store, &read, rig->now))
        return 0;
    uint64_t offset = place_slot(read.place) == 0 ? place_offset(read.place) : 0;
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done));
    store_read_end(rig->store, &read);
    return offset;
}

/* What can't be read for a moment isn't lost: compaction looks for it again after some time. */
static void source_away(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    fill(rig, &shelf, 8);
    rig_stop(rig);
    rig_kill(rig);
    uint64_t at = block_of(rig, 1, 9) + 200;
    struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_flip(file, at, 4);
    switch_on(rig);
    settle(rig);
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    memory_disk_flip(file, at, 4);
    rig_pass(rig, 61000);
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
    check_all(rig, &shelf);
}

/* Reads found all that is wanted in a segment broken, and it is whole again: the segment isn't
 * given back before that was looked at. */
static void found_again(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    uint64_t at[2 * KEYS] = {0};
    rig_ready(rig);
    fill(rig, &shelf, 8);
    rig_stop(rig);
    rig_kill(rig);
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        rig_kill(rig); /* out of the cache */
        at[i] = block_of(rig, 1 + i % 2, i / 2);
        for (uint32_t j = 0; j < i; j++)
            at[i] = at[j] == at[i] ? 0 : at[i];
    }
    rig_kill(rig);
    struct memory_file *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        if (at[i] != 0)
            memory_disk_flip(file, at[i] + 200, 4);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        check(rig, &shelf, 1 + i % 2, i / 2);
    rig_run(rig);
    assert_int_equal(manifest_segment(&rig->store->depot.manifest, 0)->live_records, 0);
    assert_true(rig_stat(rig, STAT_values_unknown) > 0);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        if (at[i] != 0)
            memory_disk_flip(file, at[i] + 200, 4);
    switch_on(rig);
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(rig_stat(rig, STAT_values_unknown), 0);
    for (uint32_t i = 0; i < 2 * KEYS; i++)
        assert_int_equal(check(rig, &shelf, 1 + i % 2, i / 2), 0);
}

/* R2: what is rotten in a segment costs the records that were in it their values and opens an
 * episode in their partitions, no others; the segment retires all the same, and the episode stays
 * until repair has brought the values. */
static void rotten_source(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    struct wire_episode episode;
    rig_ready(rig);
    fill(rig, &shelf, 8);
    rig_stop(rig);
    rig_kill(rig);
    struct rig_key key = rig_key(1, 9);
    uint64_t offset = block_of(rig, 1, 9);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), offset + 200, 4);
    switch_on(rig);
    settle(rig);
    rig_pass(rig, 61000); /* it looks twice */
    settle(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(store_episodes(rig->store, &episode, 1), 1);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    uint64_t unknown = rig_stat(rig, STAT_values_unknown);
    assert_in_range(unknown, 1, 12);
    assert_in_range(episode.partitions, 1, unknown);
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        int status = check(rig, &shelf, 1 + i % 2, i / 2);
        assert_true(status == 0 || status == KHO_EUNKNOWN);
        unknown -= status == KHO_EUNKNOWN;
    }
    assert_int_equal(unknown, 0);
    rig_crash(rig);
    assert_true(store_episodes(rig->store, NULL, 0) > 0);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    /* Repair brings the values again, under a higher epoch, and closes it. */
    for (uint32_t i = 0; i < 2 * KEYS; i++) {
        uint32_t c = 1 + i % 2, n = i / 2;
        struct rig_key k = rig_key(c, n);
        uint64_t counter = shelf.counter[c - 1][n];
        assert_int_equal(rig_put(rig, &k, counter, counter + n, shelf.len[c - 1][n], true, NULL),
                         0);
    }
    rig_run(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_close_episodes(rig), 0);
    check_all(rig, &shelf);
    rig_crash(rig);
    check_all(rig, &shelf);
}

/* R4: on a disk that is full user writes stop; compaction works on in what was kept for it, and
 * then they are taken again. */
static void disk_full(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    uint32_t refused = 0;
    rig->options.reserve_bytes = 1u << 20;
    rig->disk.free_bytes = 9u << 20;
    rig_ready(rig);
    for (uint32_t i = 0; i < 2000 && refused == 0; i++) {
        struct rig_key key = rig_key(1, i % 10);
        int status = rig_put(rig, &key, T0 + i, i, 15000, false, NULL);
        refused += status == KHO_ENOSPACE;
        if (status == 0) {
            shelf.counter[0][i % 10] = T0 + i;
            rig_pass(rig, 30);
        }
    }
    assert_int_equal(refused, 1);
    rig_stop(rig);
    rig_kill(rig);
    switch_on(rig);
    rig_pass(rig, 1100);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 3);
    for (uint32_t i = 0; i < 10; i++) {
        struct rig_key key = rig_key(1, i);
        uint64_t counter = shelf.counter[0][i];
        assert_int_equal(rig_check(rig, &key, counter, counter - T0, 15000), 0);
        assert_int_equal(rig_put(rig, &key, counter + 10000, i, 15000, false, NULL), 0);
        rig_run(rig);
    }
}

/* The file that is kept to become a new segment goes when the disk grows short. */
static void kept_given_up(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig->options.reserve_bytes = 1u << 20;
    rig_ready(rig);
    switch_on(rig);
    fill(rig, &shelf, 36);
    settle(rig);
    assert_true(rig->store->depot.kept != 0);
    assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments) + 1);
    rig->disk.free_bytes = 1u << 20;
    rig_pass(rig, 1100);
    settle(rig);
    assert_true(rig->store->depot.kept == 0);
    assert_int_equal(segment_files(rig), rig_stat(rig, STAT_segments));
    check_all(rig, &shelf);
    rig_crash(rig);
    check_all(rig, &shelf);
}

/* Copies are under way, in flight or gathered. Returns how many are. */
static uint32_t copies_in_flight(const struct rig *rig, struct rig_key *ret_key)
{
    const struct log *log = &rig->store->log;
    uint32_t copies = 0;
    for (uint32_t i = 0; i < log->slots; i++) {
        const struct commit *c = &log->commits[i];
        for (uint32_t k = 0; c->state != COMMIT_FREE && k < c->entry_count; k++)
            for (uint32_t n = 0; c->entries[k].copy && n < KEYS; n++) {
                struct rig_key key = rig_key(1, n);
                if (c->entries[k].collection != 1 || c->entries[k].partition != key.partition ||
                    key_tag_compare(c->entries[k].tag, key_tag(key.hash)) != 0)
                    continue;
                *ret_key = key;
                copies++;
            }
    }
    return copies;
}

/* Compaction has read what it copies; the commits with the copies are held. */
static void copies_hold(struct rig *rig, struct shelf *shelf)
{
    rig_ready(rig);
    fill(rig, shelf, 8);
    rig_stop(rig);
    rig_kill(rig);
    switch_on(rig);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 20; i++)
        rig_pass(rig, 20);
    assert_true(rig->held_count > 0);
}

/* The block of a key rots while its copy is under way, and a read finds out: the copy has the value
 * yet, and the key is whole again. */
static void rot_while_copied(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    struct rig_key key;
    copies_hold(rig, &shelf);
    assert_true(copies_in_flight(rig, &key) > 0);
    struct store_read read = {.collection = 1,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    struct store_done done;
    assert_false(store_read(rig->store, &read, rig->now));
    uint64_t id = manifest_segment(&rig->store->depot.manifest, place_slot(read.place))->id;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, id), place_offset(read.place) + 200,
                     4);
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done) && done.read == &read);
    assert_int_equal(read.status, KHO_EDAMAGED);
    store_read_end(rig->store, &read);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    assert_true(rig_stat(rig, STAT_values_unknown) > 0);
    rig->hold_commits = false;
    rig_release(rig);
    settle(rig);
    assert_int_equal(rig_stat(rig, STAT_values_unknown), 0);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_close_episodes(rig), 0);
    check_all(rig, &shelf);
}

/* R5: partitions are emptied while copies of their records are under way, and then once more: none
 * of them comes back, also not with the next start. */
static void discarded_while_copied(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    struct rig_key key;
    copies_hold(rig, &shelf);
    assert_true(copies_in_flight(rig, &key) > 0);
    for (uint32_t epoch = 4; epoch < 6; epoch++) {
        rig_map_build(rig, epoch, 0, epoch);
        assert_int_equal(rig_map_set(rig), 0);
    }
    rig->hold_commits = false;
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
    put(rig, &shelf, 1, 3, 100);
    rig_run(rig);
    assert_int_equal(check(rig, &shelf, 1, 3), 0);
}

static bool holds_walk(const struct op *op)
{
    return op->purpose == PURPOSE_WINDOW;
}

/* Copies of odd partitions that have no commit yet. */
static uint32_t copies_held(const struct rig *rig)
{
    const struct compact *compact = &rig->store->compact;
    const struct regroup *regroup = &compact->regroup;
    uint32_t odd = 0;
    for (uint32_t p = 1; regroup->memory != NULL && p < RIG_PARTITIONS; p += 2)
        odd += regroup->heads[p] != 0;
    for (uint32_t i = 0; compact->memory != NULL && i < COMPACT_OUTS; i++)
        for (uint32_t k = 0; k < compact->outs[i].count; k++)
            odd += compact->outs[i].copies[k].partition % 2;
    return odd;
}

/* R5: half of the partitions are emptied while compaction holds copies of their records that have
 * no commit yet: these would be of the new epoch, and the next start would believe them. The other
 * half stays as it is. */
static void discarded_while_held(void **state)
{
    uint32_t held = 0;
    for (uint32_t moment = 0; moment < 24; moment++) {
        struct shelf shelf = {0};
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        fill(rig, &shelf, 8);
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
        held += copies_held(rig) > 0;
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
                                                    : check(rig, &shelf, 1 + i % 2, i / 2);
                assert_int_equal(status, key.partition % 2 == 1 ? KHO_ENOTFOUND : 0);
            }
            assert_true(rig_stat(rig, STAT_compacted_segments) >= 1 || pass == 1);
            rig_crash(rig);
        }
    }
    assert_true(held >= 6);
}

/* A large value can't be copied while memory is short: nothing is lost, and with memory again
 * compaction ends what it began. */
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
    switch_on(rig);
    size_t most = rig->world.memory_max;
    for (uint32_t i = 0; i < 60; i++) {
        /* Room for what is read, then none for what is written. */
        rig->world.memory_max = rig->world.memory_bytes + i * 100000;
        rig_pass(rig, 20);
    }
    rig->world.memory_max = most;
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 2);
    for (uint32_t i = 0; i < 12; i++) {
        struct rig_key key = rig_key(1, i);
        uint32_t round = i % 4 == 0 ? 0 : 4;
        assert_int_equal(rig_check(rig, &key, T0 + round, round + i, 2000000), 0);
    }
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
}

/* The same for long: the segments that have large values are left, though they have the most to
 * give back, and others are compacted meanwhile. With memory again those follow. */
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
    /* Of four large values in the first segments one lives, of the small ones every other. */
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
    switch_on(rig);
    size_t most = rig->world.memory_max;
    rig->world.memory_max = rig->world.memory_bytes + left;
    settle(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 5);
    assert_non_null(strstr(rig->last_event, "too large for the memory"));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    rig->world.memory_max = most;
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
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
}

static void little_memory_for_long(void **state)
{
    left_for_memory(state, 2u << 20); /* too little to read a large value, */
    left_for_memory(state, 4u << 20); /* or to write it */
}

/* While all places in flight are taken copies wait; writes that come meanwhile have theirs. */
static void writes_first(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    fill(rig, &shelf, 8);
    /* Just enough to begin: what is urgent goes before. */
    uint64_t share = rig_stat(rig, STAT_dead_bytes) * 100 / rig_stat(rig, STAT_sealed_bytes);
    rig_stop(rig);
    rig->options.compact_dead_percent = (uint32_t)share - 3;
    rig_kill(rig);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 8; i++) {
        put(rig, &shelf, 1, i, 50);
        rig_run(rig);
    }
    switch_on(rig);
    uint64_t taken = store_sequence_taken(rig->store);
    for (uint32_t i = 0; i < 20; i++)
        rig_pass(rig, 20);
    struct rig_key key;
    assert_int_equal(store_sequence_taken(rig->store), taken);
    assert_int_equal(copies_in_flight(rig, &key), 0);
    rig->hold_commits = false;
    rig_release(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) >= 1);
    check_all(rig, &shelf);
}

static uint32_t unread_segments(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->depot.manifest;
    uint32_t unread = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        const struct segment *s = manifest_segment(manifest, i);
        unread += s->state == SEGMENT_LISTED && s->unread;
    }
    return unread;
}

/* Of a segment that a start can't open the index names no record. It may be there again at the next
 * one, so it isn't given back while the episode is open; nor once it is, though that happens again
 * and again. */
static void unread_at_a_start(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig_ready(rig);
    fill(rig, &shelf, 12);
    uint64_t records = rig_stat(rig, STAT_records);
    rig_stop(rig);
    rig->options.compact_rate = 1ull << 30;
    for (int times = 0; times < 4; times++) {
        const struct manifest *manifest = &rig->store->depot.manifest;
        struct memory_file *file = memory_disk_file(
            &rig->disk, FILE_SEGMENT, manifest_segment(manifest, manifest->oldest)->id);
        assert_non_null(file);
        file->name.id = file->stable_name.id += 1000;
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_true(store_episodes(rig->store, NULL, 0) > 0);
        settle(rig);
        assert_true(times > 0 || rig_stat(rig, STAT_compacted_segments) > 0);
        assert_int_equal(unread_segments(rig), 1);
        file->name.id = file->stable_name.id -= 1000;
        rig_crash(rig);
        assert_int_equal(unread_segments(rig), 0);
        assert_int_equal(rig_stat(rig, STAT_records), records);
    }
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_close_episodes(rig), 0);
    for (int pass = 0; pass < 2; pass++) {
        settle(rig);
        check_all(rig, &shelf);
        rig_crash(rig);
    }
}

/* What blocks take, in all segments. */
static uint64_t stored_sum(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->depot.manifest;
    uint64_t sum = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        sum += manifest_segment((struct manifest *)manifest, i)->stored;
    return sum;
}

/* A commit of one small record is padding for the most part. That it is dead is known after a
 * start, too, from footers and from the blocks behind the last one. */
static void padding_stays_dead(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    rig->options.footer_entries = 10;
    rig_ready(rig);
    for (uint32_t i = 0; i < 45; i++) {
        put(rig, &shelf, 1, i, 100);
        rig_run(rig);
    }
    uint64_t stored = stored_sum(rig);
    assert_in_range(stored, 45 * 300, 45 * 500);
    rig_crash(rig);
    assert_int_equal(stored_sum(rig), stored);
    /* What a start read of the blocks stands in the next footer. */
    for (uint32_t i = 45; i < KEYS; i++) {
        put(rig, &shelf, 1, i, 100);
        rig_run(rig);
    }
    stored = stored_sum(rig);
    rig_crash(rig);
    assert_int_equal(stored_sum(rig), stored);
    check_all(rig, &shelf);
}

int main(void)
{
#define COMPACT_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        COMPACT_TEST(keeps_all),
        COMPACT_TEST(padding_stays_dead),
        COMPACT_TEST(unread_at_a_start),
        COMPACT_TEST(keeps_up),
        COMPACT_TEST(recycling_crashes),
        COMPACT_TEST(looks_in_time),
        COMPACT_TEST(compressed),
        COMPACT_TEST(crashes),
        COMPACT_TEST(reads_in_flight),
        COMPACT_TEST(overwritten_meanwhile),
        COMPACT_TEST(source_away),
        COMPACT_TEST(found_again),
        COMPACT_TEST(rotten_source),
        COMPACT_TEST(disk_full),
        COMPACT_TEST(kept_given_up),
        COMPACT_TEST(rot_while_copied),
        COMPACT_TEST(discarded_while_copied),
        COMPACT_TEST(discarded_while_held),
        COMPACT_TEST(little_memory),
        COMPACT_TEST(little_memory_for_long),
        COMPACT_TEST(writes_first),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
