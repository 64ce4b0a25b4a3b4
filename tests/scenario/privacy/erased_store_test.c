/* erased_store_test.c: a store's progress never reaches an erasure boundary while any file holds
 * the erased value, unless its generation has changed (R14). It recompacts only the segments that
 * may hold the value's collection. The store runs on an in-memory disk. */
#include "node/store/format/location.h"
#include "tests/lib/node/overwrite_rig.h"

#include <errno.h>
#include <internal/base/family.h>
#include <internal/base/quantities.h>
#include <internal/proto/erasure.h>

enum { SECRET_SEED = 4242, SECRET_BYTES = 300 };

/* The erased key. Its value has the counter T0, and its tombstone T0 + 1. */
static struct rig_key secret_key(void)
{
    return rig_key(2, 1000);
}

static int put_secret(struct rig *rig, uint32_t len, bool copy)
{
    struct rig_key key = secret_key();
    return rig_put(rig, &key, T0, SECRET_SEED, len, copy, NULL);
}

static void write_newer(struct rig *rig, uint64_t counter, uint32_t len)
{
    struct rig_key key = secret_key();
    assert_int_equal(rig_put(rig, &key, counter, 1, len, false, NULL), 0);
    rig_run(rig);
}

static void put_and_delete_secret(struct rig *rig)
{
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    rig_run(rig);
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
}

static bool secret_is_deleted(struct rig *rig)
{
    struct rig_key key = secret_key();
    struct erasure_key erased = {key.partition, key.hash, {T0 + 1, 5}, 0};
    return store_is_deleted(rig->store, key.collection, &erased);
}

/* Returns true if a file with at least this id holds the value, now or after a power cut. It looks
 * for random bytes, which compression leaves as they are. */
static bool disk_has_secret(const struct rig *rig, uint64_t from_id)
{
    uint8_t *value = rig_value(SECRET_SEED, 64);
    bool found = memory_disk_contains(&rig->disk, from_id, value + 40, 16);
    free(value);
    return found;
}

static struct store_erasure_progress progress_of(struct rig *rig)
{
    struct store_erasure_progress progress;
    store_erasure_progress(rig->store, rig->now, &progress);
    return progress;
}

static struct store_boundary boundary_begin(struct rig *rig, uint32_t collection)
{
    struct store_boundary boundary;
    assert_int_equal(store_boundary_begin(rig->store, collection, &boundary), 0);
    return boundary;
}

/* Returns as soon as the store would sign. */
static struct store_boundary boundary_await(struct rig *rig, struct store_boundary boundary)
{
    int status;
    for (int i = 0; (status = store_boundary_advance(rig->store, &boundary, rig->now)) == -EAGAIN;
         i++) {
        assert_true(i < 10);
        rig_run(rig);
    }
    assert_int_equal(status, 0);
    return boundary;
}

static struct store_boundary boundary_in(struct rig *rig, uint32_t collection)
{
    return boundary_await(rig, boundary_begin(rig, collection));
}

static struct store_boundary boundary_of(struct rig *rig)
{
    return boundary_in(rig, secret_key().collection);
}

/* Returns true if the store's progress completes the erasure, and then checks that it is right. */
static bool is_erased(struct rig *rig, struct store_boundary boundary)
{
    struct store_erasure_progress progress = progress_of(rig);
    if (progress.generation != boundary.generation || progress.segment < boundary.segment)
        return false;
    assert_false(disk_has_secret(rig, 0));
    return true;
}

static void await_erased(struct rig *rig, struct store_boundary boundary)
{
    for (int i = 0; !rig->crashed && !is_erased(rig, boundary); i++) {
        assert_true(i < 2000);
        rig_pass(rig, 100);
    }
}

/* Corrupts the block of the key's newest version, and lets a read find that. */
static void corrupt_newest(struct rig *rig)
{
    struct rig_key key = secret_key();
    struct store_state *shared = &rig->store->shared;
    struct index_entry entry;
    assert_true(
        index_get(shared->index, key.collection, key.partition, key_fingerprint(key.hash), &entry));
    uint64_t id = manifest_segment(&shared->manifest, location_slot(entry.location))->id;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, id),
                     location_offset(entry.location) + BLOCK_HEADER + 8, 1);
    assert_int_equal(rig_check(rig, &key, entry.version.counter, 0, 0), KHO_EDAMAGED);
}

static void enter_epoch(struct rig *rig, uint64_t epoch)
{
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
}

static bool is_commit(const struct op *op)
{
    return op->purpose == PURPOSE_COMMIT;
}

static bool is_metadata(const struct op *op)
{
    return op->purpose == PURPOSE_ATOMIC_FILE;
}

static bool is_space_check(const struct op *op)
{
    return op->kind == OP_SPACE;
}

static bool is_removal_sync(const struct op *op)
{
    return op->purpose == PURPOSE_RECLAIM && op->kind == OP_SYNC_DIR;
}

static void release(struct rig *rig)
{
    rig->holds = NULL;
    rig_release(rig);
    rig_run(rig);
}

/* Keeps recompactions for erasures from starting by themselves for a day. */
static void use_up_period(struct rig *rig)
{
    rig->options.erasure_period_ms = rig->store->shared.options.erasure_period_ms = 24 * HOUR_MS;
    await_erased(rig, boundary_of(rig));
    rig_pass(rig, 1000);
}

/* --- The boundary ----------------------------------------------------------------------------- */

/* A key counts as deleted only with its tombstone or a higher version. */
static void a_key_needs_its_tombstone(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_false(secret_is_deleted(rig));
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    rig_run(rig);
    assert_false(secret_is_deleted(rig));
    rig->holds = is_commit;
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    assert_false(secret_is_deleted(rig));
    release(rig);
    assert_true(secret_is_deleted(rig));
    write_newer(rig, T0 + 2, 100);
    assert_true(secret_is_deleted(rig));
}

/* A replica that has purged up to the tombstone needs none, and refuses the old value. */
static void a_purged_key_is_deleted(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    rig_pass(rig, 1000);
    rig->watermark = T0 + 1;
    enter_epoch(rig, 2);
    assert_false(secret_is_deleted(rig));
    assert_int_equal(store_purge(rig->store, secret_key().partition, T0 + 1, rig->now), 0);
    assert_true(secret_is_deleted(rig));
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), KHO_ESTALE);
}

/* A partition with a damage marker vouches for no key, even if it has the tombstone. */
static void damage_prevents_a_boundary(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    rig_map_build(rig, 2, 2, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_false(secret_is_deleted(rig));
    assert_int_equal(progress_of(rig).generation, 0);
    rig_map_build(rig, 3, 2, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_true(secret_is_deleted(rig));
}

/* A commit that was accepted earlier goes below the boundary, although it starts a new segment. */
static void it_waits_for_commits(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig->options.commits_max = 1;
    rig_ready(rig);
    put(rig, &model, 1, 0, 600000);
    settle(rig);
    rig->holds = is_commit;
    put(rig, &model, 1, 1, 100);
    rig_run(rig);
    assert_int_equal(put_secret(rig, 600000, false), 0);
    rig->one_collection = true;
    enter_epoch(rig, 2);
    struct store_boundary boundary = boundary_begin(rig, secret_key().collection);
    assert_int_equal(store_boundary_advance(rig->store, &boundary, rig->now), -EAGAIN);
    release(rig);
    boundary = boundary_await(rig, boundary);
    assert_false(disk_has_secret(rig, boundary.segment));
    await_erased(rig, boundary);
}

/* Compaction has buffered the value when it is deleted. A stream of boundaries neither lets that
 * copy through nor keeps compaction from ending. */
static void buffered_copies_are_dropped(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    fill(rig, &model, 3);
    rig->store->shared.options.compact_rate = 256 << 10;
    rig->store->shared.options.compact_dead_percent = 99;
    settle(rig);
    manifest_segment(&rig->store->shared.manifest, 0)->erase_by = 2;
    rig->store->shared.manifest.erasure = (struct manifest_erasure){.generation = 1, .boundary = 2};
    recompaction_extend(&rig->store->recompaction, 2);
    for (int i = 0; rig->store->compaction.copier.recluster.used == 0; i++) {
        assert_true(i < 100);
        rig_pass(rig, 100);
    }
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    struct store_boundary first = boundary_of(rig);
    for (int i = 0; !is_erased(rig, first); i++) {
        assert_true(i < 1000);
        rig_pass(rig, 100);
        boundary_of(rig);
    }
    check_all(rig, &model);
}

/* --- Progress --------------------------------------------------------------------------------- */

/* The power fails right after the boundary, or at any later point. The erasure still ends. */
static void crashes_do_not_lose_it(void **state)
{
    bool crashed = true;
    for (uint64_t at = 0; crashed; at += 1 + at / 16) {
        struct model model = {0};
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        put_and_delete_secret(rig);
        fill(rig, &model, 1);
        struct store_boundary boundary = boundary_of(rig);
        assert_true(disk_has_secret(rig, 0));
        rig->crash_at = rig->disk.executed + at;
        await_erased(rig, boundary);
        crashed = rig->crashed;
        rig_crash(rig);
        await_erased(rig, boundary);
        check_all(rig, &model);
    }
}

/* A file counts until its removal is durable. */
static void it_waits_for_the_directory(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    rig->holds = is_removal_sync;
    struct store_boundary boundary = boundary_of(rig);
    settle(rig);
    assert_int_equal(rig->held_count, 1);
    assert_false(is_erased(rig, boundary));
    release(rig);
    await_erased(rig, boundary);
}

/* A corrupt block, and the records of a partition that the node no longer has, are erased too. */
static void unreachable_bytes_are_erased(void **state)
{
    for (int corrupt = 0; corrupt < 2; corrupt++) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
        rig_run(rig);
        if (corrupt)
            corrupt_newest(rig);
        rig_map_build(rig, 3, 0, corrupt ? 1 : 3);
        assert_int_equal(rig_map_set(rig), 0);
        assert_true(disk_has_secret(rig, 0));
        await_erased(rig, boundary_of(rig));
    }
}

static void copy_segment(struct rig *rig, uint64_t from, uint64_t to)
{
    inode_truncate(memory_disk_copy_segment(&rig->disk, from, to, 16384), 16384);
}

/* A file that the manifest does not list keeps the erasure open, and makes it overdue. */
static void a_stray_file_keeps_it_open(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    rig_stop(rig);
    copy_segment(rig, 1, 99);
    rig_kill(rig);
    struct store_boundary boundary = boundary_of(rig);
    assert_non_null(strstr(rig->last_event, "an erasure cannot finish"));
    settle(rig);
    assert_false(is_erased(rig, boundary));
    rig_pass(rig, ERASURE_DEADLINE_MS - HOUR_MS);
    assert_int_equal(rig_stat(rig, STAT_erasure_overdue), 0);
    rig_crash(rig);
    rig_pass(rig, HOUR_MS);
    assert_int_equal(rig_stat(rig, STAT_erasure_overdue), 1);
    rig_stop(rig);
    memory_disk_remove(&rig->disk, memory_disk_file(&rig->disk, FILE_SEGMENT, 99));
    rig_kill(rig);
    await_erased(rig, boundary);
    rig_pass(rig, 1000);
    assert_int_equal(rig_stat(rig, STAT_erasure_overdue), 0);
}

/* --- Skipped segments ------------------------------------------------------------------------- */

/* Writes large records of a collection until the log has left `count` segments. */
static void fill_segments(struct rig *rig, uint32_t collection, uint64_t count)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    uint64_t last = manifest_segment(manifest, rig->store->log.current)->id + count;
    while (manifest_segment(manifest, rig->store->log.current)->id < last) {
        struct rig_key key = rig_key(collection, 2000 + (uint32_t)rig->store->log.sequence);
        assert_int_equal(rig_put(rig, &key, T0, 1, 200000, false, NULL), 0);
        rig_run(rig);
    }
    rig_pass(rig, 1000);
}

/* Leaves the dead secret in segment 1, and its tombstone in the unsealed segment 4. Everything else
 * in those four segments belongs to the collection 1. */
static void bury_secret(struct rig *rig)
{
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    rig_run(rig);
    fill_segments(rig, 1, 3);
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
}

/* Returns the segments from 1 to 4 that are still listed, as the digits of a number. */
static uint64_t kept_segments(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    uint64_t digits = 0;
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        digits = s->id <= 4 ? digits * 10 + s->id : digits;
    }
    return digits;
}

/* The segments of another collection stay, wherever the power fails. A dead record counts. */
static void other_collections_are_skipped(void **state)
{
    bool crashed = true;
    for (uint64_t at = 0; crashed; at += 1 + at / 4) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        bury_secret(rig);
        rig_crash(rig);
        struct store_boundary boundary = boundary_of(rig);
        rig->crash_at = rig->disk.executed + at;
        await_erased(rig, boundary);
        crashed = rig->crashed;
        rig_crash(rig);
        await_erased(rig, boundary);
        assert_int_equal(kept_segments(rig), 23);
    }
}

/* A segment that was unsealed at a restart is recompacted. Its summary lacks the dead secret. */
static void a_recovered_segment_is_recompacted(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    rig_run(rig);
    rig_map_build(rig, 3, 0, 3);
    assert_int_equal(rig_map_set(rig), 0);
    rig_crash(rig);
    fill_segments(rig, 1, 3);
    rig_crash(rig);
    await_erased(rig, boundary_of(rig));
    assert_int_equal(kept_segments(rig), 23);
}

static void a_damaged_segment_is_recompacted(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    bury_secret(rig);
    manifest_add_damage(&rig->store->shared.manifest,
                        &(struct damage){.segment = 3, .offset = 1000000, .length = 4096});
    await_erased(rig, boundary_of(rig));
    assert_int_equal(kept_segments(rig), 2);
}

/* A dropped collection may have been a predecessor, so an erasure in any collection covers it. */
static void a_dropped_collection_is_erased(void **state)
{
    struct rig *rig = *state;
    rig->third_collection = true;
    rig_ready(rig);
    struct rig_key key = rig_key(RIG_CAS, 0);
    assert_int_equal(rig_put(rig, &key, T0, SECRET_SEED, SECRET_BYTES, false, NULL), 0);
    rig_run(rig);
    fill_segments(rig, 1, 3);
    rig->third_collection = false;
    enter_epoch(rig, 2);
    await_erased(rig, boundary_of(rig));
    assert_int_equal(kept_segments(rig), 23);
}

/* A segment with more collections than its summary can name may hold any. */
static void a_full_summary_proves_nothing(void **state)
{
    struct rig *rig = *state;
    rig->many_collections = true;
    rig_ready(rig);
    for (uint32_t i = 1; i <= SUMMARY_ENTRIES; i++) {
        struct rig_key key = rig_key(RIG_CAS + i, 0);
        assert_int_equal(rig_put(rig, &key, T0, 1, 100, false, NULL), 0);
    }
    bury_secret(rig);
    rig_crash(rig);
    await_erased(rig, boundary_of(rig));
    assert_int_equal(kept_segments(rig), 23);
}

/* An erasure reaches the copies of its data set. One in kho's own collections, in a dropped one or
 * in KHO_ALL reaches every collection. */
static void wider_erasures_skip_nothing(void **state)
{
    static const uint64_t DATASET = UINT64_C(0x1234567800000001);
    static const uint32_t named[] = {1, 1, 77, KHO_ALL};
    for (size_t i = 0; i < KHO_COUNT_OF(named); i++) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig->datasets[0] = DATASET;
        rig->datasets[1] = i == 0 ? family_copy_id(DATASET, 2) : 0;
        rig->first_name = i == 1 ? "kho.health" : NULL;
        rig_ready(rig);
        assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
        rig_run(rig);
        fill_segments(rig, 2, 3);
        write_newer(rig, T0 + 1, RIG_TOMBSTONE);
        await_erased(rig, boundary_in(rig, named[i]));
        assert_int_equal(kept_segments(rig), 0);
    }
}

/* A later erasure that needs older segments waits for its period, and reopens no earlier one. */
static void erasures_are_independent(void **state)
{
    struct rig *rig = *state;
    rig->options.erasure_period_ms = 24 * HOUR_MS;
    rig_ready(rig);
    bury_secret(rig);
    struct store_boundary first = boundary_of(rig);
    await_erased(rig, first);
    struct store_boundary second = boundary_in(rig, 1);
    rig_crash(rig);
    settle(rig);
    assert_true(is_erased(rig, first));
    assert_false(is_erased(rig, second));
    assert_int_equal(kept_segments(rig), 23);
    rig_pass(rig, 24 * HOUR_MS);
    await_erased(rig, second);
    assert_int_equal(kept_segments(rig), 0);
}

/* --- The generation --------------------------------------------------------------------------- */

/* A replayed value is not stored below its tombstone, whether or not that is intact. */
static void a_replay_is_never_stored(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    struct store_boundary boundary = boundary_of(rig);
    await_erased(rig, boundary);
    for (int damaged = 0; damaged < 2; damaged++) {
        if (damaged)
            corrupt_newest(rig);
        rig_run(rig);
        assert_int_equal(put_secret(rig, SECRET_BYTES, true), damaged ? KHO_EDAMAGED : 0);
        assert_int_equal(put_secret(rig, SECRET_BYTES, false), damaged ? KHO_EDAMAGED : 0);
        rig_run(rig);
        assert_false(disk_has_secret(rig, 0));
    }
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    assert_int_equal(rig_probe(rig, (struct rig_key[]){secret_key()}, NULL), WIRE_TOMBSTONE);
}

/* A damaged value lets an older one in (R2), but only once a restart would show that. */
static void damage_raises_it_first(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    write_newer(rig, T0 + 2, 100);
    struct store_boundary boundary = boundary_of(rig);
    await_erased(rig, boundary);
    rig_pass(rig, 1000);
    rig->holds = is_metadata;
    corrupt_newest(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, true), KHO_EBUSY);
    release(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, true), 0);
    rig_run(rig);
    rig_crash(rig);
    assert_true(disk_has_secret(rig, 0));
    assert_false(is_erased(rig, boundary));
}

/* A partition that the node gains may bring the value. Other maps and restarts change nothing. */
static void a_new_partition_raises_it(void **state)
{
    struct rig *rig = *state;
    struct store_boundary refused;
    bool done;
    rig_ready(rig);
    struct store_boundary boundary = boundary_of(rig);
    enter_epoch(rig, 2);
    rig_crash(rig);
    await_erased(rig, boundary);
    rig_map_build(rig, 4, 0, 4);
    assert_int_equal(store_map_set(rig->store, rig->map, rig->map_bytes, rig, 0, rig->now, &done),
                     0);
    assert_int_equal(store_boundary_begin(rig->store, KHO_ALL, &refused), KHO_EBUSY);
    rig_run(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, true), 0);
    rig_run(rig);
    rig_crash(rig);
    assert_false(is_erased(rig, boundary));
    assert_int_equal(progress_of(rig).generation, boundary.generation + 1);
}

/* --- The schedule ----------------------------------------------------------------------------- */

/* A second recompaction waits for the period, also across a restart, unless it is started at once.
 */
static void one_recompaction_per_period(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t began_ms = rig->now.wall_ms;
    use_up_period(rig);
    put_and_delete_secret(rig);
    struct store_boundary boundary = boundary_of(rig);
    assert_int_equal(progress_of(rig).due_ms, began_ms + 24 * HOUR_MS);
    rig_crash(rig);
    rig_pass(rig, 23 * HOUR_MS);
    settle(rig);
    assert_false(is_erased(rig, boundary));
    assert_true(rig_stat(rig, STAT_erasure_pending_bytes) > 0);
    rig_pass(rig, HOUR_MS);
    await_erased(rig, boundary);
    assert_int_equal(rig_stat(rig, STAT_erasure_pending_bytes), 0);
    assert_int_equal(progress_of(rig).due_ms, 0);
    boundary = boundary_of(rig);
    settle(rig);
    assert_false(is_erased(rig, boundary));
    store_erasure_start(rig->store, rig->now);
    await_erased(rig, boundary);
}

/* Returns the bytes that a recompaction reads in 100 s, while clients look up 200 keys per second.
 */
static uint64_t read_under_load(struct rig *rig)
{
    struct rig_key absent = secret_key();
    uint64_t before = rig_stat(rig, STAT_compaction_read_bytes);
    for (uint32_t i = 0; i < 1000; i++) {
        for (uint32_t k = 0; k < 20; k++)
            assert_int_equal(rig_check(rig, &absent, T0, 0, 0), KHO_ENOTFOUND);
        rig_pass(rig, 100);
    }
    return rig_stat(rig, STAT_compaction_read_bytes) - before;
}

/* A recompaction is slow while clients are active, and speeds up as its deadline comes near. */
static void the_deadline_sets_the_pace(void **state)
{
    enum { RATE = 4096 };
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 1200; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0, i, 17000, false, NULL), 0);
        rig_run(rig);
    }
    rig->store->shared.options.compact_rate = RATE;
    read_under_load(rig);
    boundary_in(rig, 1);
    assert_in_range(read_under_load(rig), 1, 100 * RATE / 4);
    rig->now.wall_ms += 60 * HOUR_MS;
    assert_in_range(read_under_load(rig), 100 * RATE, 100 * RATE * 5);
}

/* A clock that was ahead during the previous recompaction does not prolong a short period. */
static void a_corrected_clock_delays_nothing(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    use_up_period(rig);
    rig->store->shared.options.erasure_period_ms = 1000;
    rig->now.wall_ms -= HOUR_MS / 2;
    put_and_delete_secret(rig);
    struct store_boundary boundary = boundary_of(rig);
    rig_pass(rig, 2000);
    settle(rig);
    assert_true(is_erased(rig, boundary));
}

/* A shard that has returned to a state before an erasure removes the value without a request. */
static void a_rollback_repeats_it(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    rig_run(rig);
    assert_false(store_erasures_undone(rig->store));
    store_report_rollback(rig->store, 0, rig->now);
    rig_run(rig);
    rig_crash(rig);
    rig_pass(rig, 2000);
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    settle(rig);
    assert_true(disk_has_secret(rig, 0));
    assert_true(store_erasures_undone(rig->store));
    enter_epoch(rig, rig->store->shared.epoch + 1);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_true(store_erasures_undone(rig->store) || !disk_has_secret(rig, 0));
    rig_pass(rig, 2000);
    settle(rig);
    assert_false(disk_has_secret(rig, 0));
    assert_false(store_erasures_undone(rig->store));
}

/* Constant overwrites keep an aged disk low. The erasure still gets its turns, although its segment
 * is nearly all live. */
static void an_aged_disk_delays_nothing(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig->options.reserve_bytes = 4u << 20;
    rig_ready(rig);
    put_and_delete_secret(rig);
    for (uint32_t i = 0; i < 60; i++) {
        struct rig_key key = rig_key(2, 2000 + i);
        assert_int_equal(rig_put(rig, &key, T0, i, 20000, false, NULL), 0);
        rig_run(rig);
    }

    /* Whatever compaction frees, the disk stays one segment above its reserve. */
    rig->store->shared.options.compact_rate = 1ull << 30;
    rig->store->shared.disk_free = 5u << 20;
    rig->store->shared.disk_reclaimable = 4u << 20;
    rig->holds = is_space_check;

    struct store_boundary boundary = boundary_of(rig);
    for (int i = 0; !is_erased(rig, boundary); i++) {
        assert_true(i < 20);
        fill(rig, &model, 2);
        rig_pass(rig, 1000);
        assert_true(state_disk_low(&rig->store->shared));
    }
    release(rig);
}

/* --- Cold segments ---------------------------------------------------------------------------- */

enum { SURVIVOR_BYTES = 20000 };

/* Writes a record of the first collection that stays live, and then a segment of dead ones. */
static void write_survivor(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key survivor = rig_key(1, number), filler = rig_key(1, 0);
    assert_int_equal(rig_put(rig, &survivor, T0, number, len, false, NULL), 0);
    for (uint32_t i = 0; i < 60; i++) {
        rig_run(rig);
        uint64_t counter = T0 + rig->store->log.records_accepted;
        assert_int_equal(rig_put(rig, &filler, counter, 0, SURVIVOR_BYTES, false, NULL), 0);
    }
    rig_run(rig);
}

static void expect_survivor(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key survivor = rig_key(1, number);
    assert_int_equal(rig_check(rig, &survivor, T0, number, len), 0);
}

static struct segment *open_cold_segment(const struct rig *rig)
{
    return cold_current(&rig->store->compaction.copier.cold);
}

/* A value is erased although its copy is in an open cold segment, above all segments of the log. */
static void copy_in_a_cold_segment(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    write_survivor(rig, 1, SURVIVOR_BYTES);
    enable_compaction(rig);
    settle(rig);
    assert_int_not_equal(rig->store->log.next, LOG_NO_SEGMENT);
    assert_true(disk_has_secret(rig, open_cold_segment(rig)->id));

    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    await_erased(rig, boundary_of(rig));
    expect_survivor(rig, 1, SURVIVOR_BYTES);
}

/* So is a copy in the kept file of such a segment. */
static void copy_in_a_reclaimed_cold_segment(void **state)
{
    struct rig *rig = *state;
    struct rig_key survivor = rig_key(1, 1);
    rig_ready(rig);
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    write_survivor(rig, 1, SURVIVOR_BYTES);
    enable_compaction(rig);
    settle(rig);

    /* Only one file is kept for reuse, so that of the first segment must go. */
    struct store_state *shared = &rig->store->shared;
    reclaim_remove_file(&rig->store->compaction.reclaim, shared->spare_segment_id);
    shared->spare_segment_id = 0;

    uint64_t id = open_cold_segment(rig)->id;
    open_cold_segment(rig)->seal_early = true;
    assert_int_equal(rig_put(rig, &survivor, T0 + 1, 0, RIG_TOMBSTONE, false, NULL), 0);
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    settle(rig);
    assert_int_equal(shared->spare_segment_id, id);

    struct store_boundary boundary = boundary_of(rig);
    assert_in_range(boundary.segment, id + 1, UINT64_MAX);
    await_erased(rig, boundary);
}

static bool holds_cold_syncs(const struct op *op)
{
    return op->purpose == PURPOSE_COLD && op->kind == OP_SYNC;
}

/* So is a copy beyond the end of a cold segment, whose summary lacks it after a crash. */
static void copy_beyond_a_cold_end(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    enable_compaction(rig);
    write_survivor(rig, 1, SURVIVOR_BYTES);
    settle(rig);

    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 0});
    assert_int_equal(put_secret(rig, SECRET_BYTES, false), 0);
    write_survivor(rig, 2, SURVIVOR_BYTES);
    settle(rig);
    rig->holds = holds_cold_syncs;
    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 1 << 30});
    settle(rig);
    assert_true(disk_has_secret(rig, open_cold_segment(rig)->id));

    rig->holds = NULL;
    rig->options.compact_rate = 0;
    rig_kill(rig);
    write_newer(rig, T0 + 1, RIG_TOMBSTONE);
    await_erased(rig, boundary_of(rig));
    expect_survivor(rig, 1, SURVIVOR_BYTES);
}

static bool holds_manifests(const struct op *op)
{
    return op->purpose == PURPOSE_ATOMIC_FILE;
}

/* An erasure loses nothing if it covers a cold segment that compaction has yet to receive. */
static void cold_segment_is_being_listed(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    write_survivor(rig, 1, SURVIVOR_BYTES);
    settle(rig);
    rig->holds = holds_manifests;
    enable_compaction(rig);
    settle(rig);
    assert_true(rig->store->prealloc.cold && rig->store->prealloc.awaiting_manifest);

    struct store_boundary boundary = boundary_begin(rig, secret_key().collection);
    assert_int_equal(store_boundary_advance(rig->store, &boundary, rig->now), -EAGAIN);
    settle(rig);
    rig->holds = NULL;
    rig_release(rig);
    await_erased(rig, boundary_await(rig, boundary));
    rig_crash(rig);
    expect_survivor(rig, 1, SURVIVOR_BYTES);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* An erasure finishes although each copy is too large for the rest of the cold segment. */
static void copies_that_do_not_fit(void **state)
{
    enum { COUNT = 4, LARGE_BYTES = 600000 };
    struct rig *rig = *state;
    rig_ready(rig);
    put_and_delete_secret(rig);
    for (uint32_t i = 1; i <= COUNT; i++)
        write_survivor(rig, i, LARGE_BYTES);

    await_erased(rig, boundary_in(rig, KHO_ALL));
    for (uint32_t i = 1; i <= COUNT; i++)
        expect_survivor(rig, i, LARGE_BYTES);
}

int main(void)
{
#define ERASED_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        ERASED_TEST(a_key_needs_its_tombstone),
        ERASED_TEST(a_purged_key_is_deleted),
        ERASED_TEST(damage_prevents_a_boundary),
        ERASED_TEST(it_waits_for_commits),
        ERASED_TEST(buffered_copies_are_dropped),
        ERASED_TEST(crashes_do_not_lose_it),
        ERASED_TEST(it_waits_for_the_directory),
        ERASED_TEST(unreachable_bytes_are_erased),
        ERASED_TEST(a_stray_file_keeps_it_open),
        ERASED_TEST(a_replay_is_never_stored),
        ERASED_TEST(damage_raises_it_first),
        ERASED_TEST(a_new_partition_raises_it),
        ERASED_TEST(a_rollback_repeats_it),
        ERASED_TEST(one_recompaction_per_period),
        ERASED_TEST(a_corrected_clock_delays_nothing),
        ERASED_TEST(the_deadline_sets_the_pace),
        ERASED_TEST(other_collections_are_skipped),
        ERASED_TEST(a_recovered_segment_is_recompacted),
        ERASED_TEST(a_damaged_segment_is_recompacted),
        ERASED_TEST(a_dropped_collection_is_erased),
        ERASED_TEST(a_full_summary_proves_nothing),
        ERASED_TEST(wider_erasures_skip_nothing),
        ERASED_TEST(erasures_are_independent),
        ERASED_TEST(an_aged_disk_delays_nothing),
        ERASED_TEST(copy_in_a_cold_segment),
        ERASED_TEST(copy_in_a_reclaimed_cold_segment),
        ERASED_TEST(copy_beyond_a_cold_end),
        ERASED_TEST(cold_segment_is_being_listed),
        ERASED_TEST(copies_that_do_not_fit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
