/* recovery_test.c: tests recovery of a shard's directory: the manifest format, log tails with
 * several commits in flight, holes, stray files and unreadable data. */
#include "node/store/format/manifest.h"
#include "node/store/state/state.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>

static void put(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    assert_int_equal(rig_put(rig, &key, T0 + 1, number + 1, len, false, NULL), 0);
}

static int check(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, T0 + 1, number + 1, len);
}

static void put_commits(struct rig *rig, uint32_t first, uint32_t count)
{
    for (uint32_t i = first; i < first + count; i++) {
        put(rig, i, 100);
        rig_run(rig);
    }
}

static void manifest_fill(struct manifest *m)
{
    m->identity = (struct identity){.cluster = {{1}}, .incarnation = {{2}}, .shard = 1};
    m->shard_count = 2;
    m->generation = 5;
    m->durable = 77;
    m->next_segment = 9;
    m->readmitted = 3;
    assert_int_equal(manifest_set_partitions(m, 16), 0);
    struct segment sealed = {.id = 1,
                             .size = 4u << 20,
                             .alignment = 4096,
                             .sealed = true,
                             .end = 8192,
                             .last_sequence = 6,
                             .last_checksum = {{4}}};
    struct segment open = {.id = 8, .size = 4u << 20, .alignment = 512};
    assert_int_equal(manifest_add_segment(m, &sealed), 0);
    assert_int_equal(manifest_add_segment(m, &open), 0);
    struct damage_marker *e = manifest_open_marker(m, WIRE_MARKER_CORRUPTION, 4, 1000, false);
    manifest_marker_set(m, e, 3);
    manifest_marker_set(m, e, 15);
    struct damage damage = {
        .segment = 1, .offset = 4096, .length = 192, .marker = e->id, .found_ms = 8};
    manifest_add_damage(m, &damage);
    m->watermarks[4] = (struct watermark){.counter = 44, .purge_generation = 2};
    m->base = 3;
    m->base_checksum = (struct kho_id){{7, 7}};
}

/* The manifest survives a round trip, and a bit flip in any of its bytes is detected. */
static void manifest_bytes(void **state)
{
    struct shard_env env;
    struct manifest m, read;
    uint8_t bytes[2048], again[2048];
    (void)state;
    env_init(&env, 1 << 20, 1);
    manifest_init(&m, &env);
    manifest_fill(&m);
    size_t length = manifest_length(&m);
    assert_true(length < sizeof bytes);
    manifest_encode(&m, bytes);
    manifest_init(&read, &env);
    assert_int_equal(manifest_decode(&read, bytes, length), 0);
    assert_int_equal(manifest_length(&read), length);
    manifest_encode(&read, again);
    assert_memory_equal(again, bytes, length);
    assert_int_equal(manifest_unknown_marker(&read, 3), 1);
    assert_int_equal(manifest_unknown_marker(&read, 4), 0);
    assert_true(manifest_damage_known(&read, 1, 4096, 192));
    assert_false(manifest_damage_known(&read, 1, 4096 + 192, 192));
    assert_int_equal(read.watermarks[4].counter, 44);
    manifest_fini(&read);
    for (size_t i = 0; i < length; i++) {
        bytes[i] ^= 0x40;
        manifest_init(&read, &env);
        assert_true(manifest_decode(&read, bytes, length) < 0);
        manifest_fini(&read);
        bytes[i] ^= 0x40;
    }
    for (size_t cut = 0; cut < length; cut += 7) {
        manifest_init(&read, &env);
        assert_true(manifest_decode(&read, bytes, cut) < 0);
        manifest_fini(&read);
    }
    manifest_fini(&m);
    assert_int_equal(env.memory_bytes, 0);
}

/* A range that proves to be intact can be removed from the start, the end or the middle of a known
 * damaged range, or remove it entirely. */
static void manifest_cuts_damage(void **state)
{
    struct shard_env env;
    struct manifest m;
    (void)state;
    env_init(&env, 1 << 20, 1);
    manifest_init(&m, &env);
    struct damage block = {.segment = 1, .offset = 4096, .length = 192};
    struct damage row = {.segment = 1, .offset = 8192, .length = 8192};
    struct damage rest = {.segment = 1, .offset = 1 << 20, .length = DAMAGE_TO_END};
    manifest_add_damage(&m, &block);
    manifest_add_damage(&m, &row);
    manifest_add_damage(&m, &rest);
    assert_false(manifest_cut_damage(&m, 2, 4096, 4096));
    assert_false(manifest_cut_damage(&m, 1, 0, 4096));
    assert_true(manifest_cut_damage(&m, 1, 4096, 4096));
    assert_int_equal(m.damages.count, 2);
    assert_false(manifest_damage_known(&m, 1, 4096, 192));
    assert_true(manifest_cut_damage(&m, 1, 8192, 64));
    assert_true(manifest_cut_damage(&m, 1, 16384 - 64, 64));
    assert_true(manifest_cut_damage(&m, 1, 10240, 1024));
    assert_int_equal(m.damages.count, 3);
    assert_true(manifest_damage_known(&m, 1, 8192 + 64, 2048 - 64));
    assert_false(manifest_damage_known(&m, 1, 8192 + 64, 2048));
    assert_true(manifest_damage_known(&m, 1, 10240 + 1024, 16384 - 64 - 10240 - 1024));
    assert_true(manifest_cut_damage(&m, 1, 2 << 20, 4096));
    assert_true(manifest_damage_known(&m, 1, 1 << 20, 1 << 20));
    assert_false(manifest_damage_known(&m, 1, 2 << 20, 192));
    assert_true(manifest_damage_known(&m, 1, (2 << 20) + 4096, 1 << 30));
    manifest_fini(&m);
    assert_int_equal(env.memory_bytes, 0);
}

/* Reclaiming a segment leaves no gap in the log, because its predecessor or the manifest takes over
 * its sequence numbers. Free slots are reused, but segment IDs never are. */
static void manifest_reclaims(void **state)
{
    struct shard_env env;
    struct manifest m, read;
    uint8_t bytes[4096];
    (void)state;
    env_init(&env, 1u << 20, 1);
    manifest_init(&m, &env);
    m.next_segment = 10;
    m.shard_count = 1;
    m.identity.cluster = (struct kho_id){{1}};
    assert_int_equal(manifest_set_partitions(&m, 16), 0);
    for (uint64_t i = 1; i <= 4; i++) {
        struct segment s = {.id = i,
                            .size = 4u << 20,
                            .alignment = 4096,
                            .sealed = true,
                            .end = 8192,
                            .last_sequence = i * 10,
                            .last_checksum = {{(uint8_t)i}}};
        struct damage damage = {.segment = i, .offset = 4096, .length = 192};
        assert_int_equal(manifest_add_segment(&m, &s), 0);
        manifest_add_damage(&m, &damage);
    }
    assert_int_equal(manifest_reclaim(&m, 1), 0);
    assert_int_equal(manifest_segment(&m, 0)->last_sequence, 20);
    assert_int_equal(manifest_segment(&m, 0)->last_checksum.bytes[0], 2);
    assert_int_equal(m.damages.count, 3);
    assert_int_equal(manifest_reclaim(&m, 0), 0);
    assert_int_equal(m.base, 20);
    assert_int_equal(m.base_checksum.bytes[0], 2);
    assert_int_equal(manifest_reclaim(&m, 3), 0);
    assert_int_equal(manifest_segment(&m, 2)->last_sequence, 40);
    assert_int_equal(m.newest, 2);
    manifest_free_slot(&m, 1);
    manifest_reclaimed_file_gone(&m, 2);
    struct segment next = {.id = 7, .size = 4u << 20, .alignment = 4096};
    uint32_t slot;
    assert_int_equal(manifest_reserve_slot(&m, &slot), 0);
    assert_int_equal(slot, 1);
    manifest_list_segment(&m, slot, &next);
    assert_int_equal(m.listed, 2);
    size_t length = manifest_length(&m);
    manifest_encode(&m, bytes);
    manifest_init(&read, &env);
    assert_int_equal(manifest_decode(&read, bytes, length), 0);
    assert_int_equal(read.listed, 2);
    assert_int_equal(manifest_segment(&read, 0)->id, 3);
    assert_int_equal(manifest_segment(&read, 1)->id, 7);
    assert_true(manifest_is_reclaimed(&read, 1));
    assert_false(manifest_is_reclaimed(&read, 2));
    assert_true(manifest_is_reclaimed(&read, 4));
    manifest_fini(&read);
    manifest_fini(&m);
}

/* Removes segments from the manifest of a stopped shard, as if compaction had copied their
 * records. */
static void reclaim(struct rig *rig, const uint64_t *ids, size_t count)
{
    struct inode *file = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    struct shard_env env;
    struct manifest m;
    uint8_t bytes[4096] = {0};
    env_init(&env, 1u << 20, 1);
    manifest_init(&m, &env);
    assert_int_equal(manifest_decode(&m, file->data, file->size), 0);
    for (size_t i = 0; i < count; i++)
        for (uint32_t slot = 0; slot < m.segments.count; slot++)
            if (manifest_segment(&m, slot)->id == ids[i])
                assert_int_equal(manifest_reclaim(&m, slot), 0);
    assert_int_equal(m.reclaimed.count, count);
    assert_true(manifest_length(&m) <= file->size);
    manifest_encode(&m, bytes);
    memory_disk_fill(file, 0, sizeof bytes, 0); /* Keep the checkpoint. */
    inode_poke(file, 0, bytes, manifest_length(&m));
    /* The process ended before it synced the directory. */
    struct dir_change create = {.kind = DIR_CREATE, .name.kind = FILE_MANIFEST, .inode = file};
    memory_disk_remove(&rig->disk, file);
    medium_change(&rig->disk.medium, create, false);
    manifest_fini(&m);
}

/* Segments that the manifest lists as reclaimed are not damage, wherever they were in the log.
 * Recovery deletes their files, but only after the manifest's name is durable, because the previous
 * manifest still lists them. */
static void reclaimed(void **state)
{
    static const uint64_t sets[][3] = {{1}, {2, 3}, {1, 3}, {1, 2, 3}};
    static const size_t counts[] = {1, 2, 2, 3};
    struct rig *rig = *state;
    for (size_t i = 0; i < KHO_COUNT_OF(counts); i++) {
        uint64_t stats[STAT_COUNT] = {0};
        uint32_t there = 0;
        rig_fini(rig);
        rig_init(rig);
        rig->options.segment_bytes = 1u << 20;
        rig_ready(rig);
        for (uint32_t k = 0; k < 90; k++) {
            put(rig, k, 40000);
            rig_run(rig);
        }
        rig_stop(rig);
        reclaim(rig, sets[i], counts[i]);
        rig_kill(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        store_stats(rig->store, stats);
        assert_int_equal(stats[STAT_damaged_blocks], 0);
        assert_int_equal(rig->disk.unlinked_early, 0);
        for (size_t k = 0; k < counts[i]; k++)
            assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, sets[i][k]));
        for (uint32_t k = 0; k < 90; k++)
            there += check(rig, k, 40000) == 0;
        assert_int_equal(there, stats[STAT_records]);
        assert_true(there > 0 && there < 90);
        put_commits(rig, 100, 5);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t k = 100; k < 105; k++)
            assert_int_equal(check(rig, k, 100), 0);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
}

/* How much of a commit in flight reached the disk before the power failure. */
enum reach { NOTHING, PARTLY, WHOLE, REACHES };

/* However much of three commits in flight reaches the disk, recovery keeps the acknowledged records
 * and the longest intact prefix, and the shard is not suspect (R1, R3). */
static void several_in_flight(void **state)
{
    struct rig *rig = *state;
    for (int combination = 0; combination < REACHES * REACHES * REACHES; combination++) {
        int reach[3] = {combination % 3, combination / 3 % 3, combination / 9};
        rig_fini(rig);
        rig_init(rig);
        rig_ready(rig);
        put_commits(rig, 0, 3);
        rig->hold_commits = true;
        for (uint32_t i = 0; i < 3; i++) {
            put(rig, 10 + i, 9000);
            rig_run(rig);
        }
        assert_int_equal(rig->held_count, 3);
        for (int i = 0; i < 3; i++)
            memory_disk_tear(&rig->disk, rig->held[i],
                             reach[i] == WHOLE    ? UINT64_MAX
                             : reach[i] == PARTLY ? 0x3F
                                                  : 0);
        rig->hold_commits = false;
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        bool whole = true;
        for (uint32_t i = 0; i < 3; i++) {
            whole = whole && reach[i] == WHOLE;
            assert_int_equal(check(rig, i, 100), 0);
            assert_int_equal(check(rig, 10 + i, 9000), whole ? 0 : KHO_ENOTFOUND);
        }
        /* The log continues, and the next startup finds no damage. */
        put_commits(rig, 20, 2);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        assert_int_equal(check(rig, 21, 100), 0);
        for (uint32_t i = 0; i < 3; i++)
            assert_int_equal(check(rig, i, 100), 0);
    }
}

/* Zeros in place of a commit that is known to be durable are corruption, not a torn tail (R3). */
static void zeroed_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 6);
    memory_disk_fill(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 2 * 4096, 4096, 0);
    for (int pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_false(store_suspect(rig->store));
        assert_int_equal(check(rig, 1, 100), KHO_EUNKNOWN);
    }
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (uint32_t i = 0; i < 6; i++)
        assert_int_equal(check(rig, i, 100), i == 2 ? KHO_ENOTFOUND : 0);
}

/* Damage to the last data commit is corruption if a later empty commit proves that it was
 * durable. */
static void damage_before_empty_commit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 3);
    rig_pass(rig, 60);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 3 * 4096 + 10, 1);
    rig_crash(rig);
    assert_false(store_suspect(rig->store));
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    put_commits(rig, 10, 1);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
}

/* Damage to the last commit without a later empty commit makes the shard suspect, because the
 * commit may have been acknowledged. */
static void damage_at_unmarked_end(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 3);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 3 * 4096 + 450, 1);
    rig_crash(rig);
    assert_true(store_suspect(rig->store));
    assert_int_equal(check(rig, 0, 100), 0);
    assert_int_equal(check(rig, 1, 100), 0);
}

/* The durable sequence number does not decrease even if the number of lost commits is unknown.
 * Otherwise clients would mistake the directory for an old copy of itself. */
static void unknown_number_of_commits(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 8);
    uint64_t durable = store_durable(rig->store);
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_fill(file, 4096 + 2 * 4096, 6 * 4096, 0xA5);
    rig_crash(rig);
    assert_true(store_suspect(rig->store));
    assert_true(store_durable(rig->store) >= durable);
    put_commits(rig, 10, 1);
    rig_crash(rig);
    assert_true(store_durable(rig->store) > durable);
    assert_int_equal(check(rig, 1, 100), 0);
    assert_int_equal(check(rig, 10, 100), 0);
}

/* Garbage in the unused part of the log is detected. */
static void garbage_far_behind(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 3);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 2u << 20, 1);
    rig_crash(rig);
    assert_true(store_suspect(rig->store));
    put_commits(rig, 10, 3);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(check(rig, i, 100), 0);
        assert_int_equal(check(rig, 10 + i, 100), 0);
    }
}

/* An unreadable sector counts as corruption of one alignment unit. All other records are recovered,
 * and so is the affected one when the sector is readable again. */
static void unreadable_stretch(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 8);
    rig_pass(rig, 60);
    rig->disk.bad_segment = 1;
    rig->disk.bad_from = 4096 + 3 * 4096 + 700;
    rig->disk.bad_to = rig->disk.bad_from + 1;
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_false(store_suspect(rig->store));
    assert_int_equal(check(rig, 3, 100), KHO_EUNKNOWN);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (uint32_t i = 0; i < 8; i++)
        assert_int_equal(check(rig, i, 100), i == 3 ? KHO_ENOTFOUND : 0);
    rig->disk.bad_segment = 0;
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < 8; i++)
        assert_int_equal(check(rig, i, 100), 0);
}

/* A read that fails only once loses nothing. */
static void transient_failure(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 8);
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_after = 2; /* Skip the reads of the manifest and the map. */
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    rig_start(rig);
    assert_int_equal(rig->disk.fail_count, 0);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 0; i < 8; i++)
        assert_int_equal(check(rig, i, 100), 0);
}

/* Recovery deletes an empty segment file that the manifest does not list, but keeps one that
 * contains data. */
static void strays(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 3);
    memory_disk_copy_segment(&rig->disk, 1, 70, 4096);
    rig_crash(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 70));
    assert_int_equal(check(rig, 1, 100), 0);

    memory_disk_copy_segment(&rig->disk, 1, 71, 8192);
    rig_crash(rig);
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 71));
    assert_int_equal(check(rig, 1, 100), KHO_EUNKNOWN);
    /* The ID of the stray file is not reused. */
    for (uint32_t i = 100; i < 250; i++) {
        struct rig_key key = rig_key(1, i);
        while (rig_put(rig, &key, T0 + 1, i + 1, 50000, false, NULL) == -EAGAIN)
            rig_run(rig);
    }
    rig_run(rig);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 2));
    assert_non_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 72));
}

/* After the device's alignment changes, the old segments stay readable and the log continues in new
 * ones. */
static void other_alignment(void **state)
{
    struct rig *rig = *state;
    static const uint32_t alignments[] = {512, 4096, 65536, 512};
    rig->options.alignment = 512;
    rig_ready(rig);
    for (uint32_t a = 0; a < KHO_COUNT_OF(alignments); a++) {
        rig->options.alignment = alignments[a];
        rig_kill(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        rig_run(rig);
        put_commits(rig, a * 10, 5);
        for (uint32_t i = 0; i < a * 10 + 5; i++)
            assert_int_equal(check(rig, i, 100), i % 10 < 5 ? 0 : KHO_ENOTFOUND);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
    rig_kill(rig);
    for (uint32_t i = 0; i < 35; i++)
        assert_int_equal(check(rig, i, 100), i % 10 < 5 ? 0 : KHO_ENOTFOUND);
}

/* Startup fails if the directory has segments but no map file. */
static void map_missing(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_commits(rig, 0, 1);
    memory_disk_remove(&rig->disk, memory_disk_file(&rig->disk, FILE_MAP, 0));
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    assert_non_null(strstr(rig->last_event, "map"));
}

/* Returns true if `op` writes a footer or the first commit of a segment. */
static bool footer_or_next(const struct op *op)
{
    bool commit = op->kind == OP_WRITE && (op->flags & OP_WRITE_DURABLE) != 0 && op->offset == 4096;
    return commit || (op->kind == OP_WRITE && op->purpose == PURPOSE_FOOTER);
}

/* If the last footer of a segment fails but the first commit of the next succeeds, the shard
 * becomes read-only (R4). The next startup finds all applied records and no damage. */
static void last_footer_fails(void **state)
{
    struct rig *rig = *state;
    rig_fini(rig);
    rig_init(rig);
    rig->options.segment_bytes = 1u << 20;
    rig->options.footer_entries = 16384; /* Write a footer only at the end of the segment. */
    rig_ready(rig);
    put_commits(rig, 0, 1);
    rig->holds = footer_or_next;
    uint32_t count = 1;
    for (; rig->held_count == 0; count++) {
        put(rig, count, 40000);
        rig_run(rig);
        assert_true(count < 40);
    }
    rig->holds = NULL;
    assert_int_equal(rig->held_count, 2);
    assert_int_equal(rig->held[0]->purpose, PURPOSE_FOOTER);
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    rig_release(rig);
    rig_run(rig);
    uint64_t stats[STAT_COUNT] = {0};
    store_stats(rig->store, stats);
    assert_int_equal(stats[STAT_readonly], 1);
    assert_int_equal(stats[STAT_records], count); /* The commit in the next segment was applied. */
    rig_kill(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 1; i < count; i++)
        assert_int_equal(check(rig, i, 40000), 0);
    put_commits(rig, 100, 5);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

int main(void)
{
#define RECOVER_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(manifest_bytes),     cmocka_unit_test(manifest_cuts_damage),
        cmocka_unit_test(manifest_reclaims),  RECOVER_TEST(reclaimed),
        RECOVER_TEST(last_footer_fails),      RECOVER_TEST(several_in_flight),
        RECOVER_TEST(zeroed_commit),          RECOVER_TEST(damage_before_empty_commit),
        RECOVER_TEST(damage_at_unmarked_end), RECOVER_TEST(unknown_number_of_commits),
        RECOVER_TEST(garbage_far_behind),     RECOVER_TEST(unreadable_stretch),
        RECOVER_TEST(transient_failure),      RECOVER_TEST(strays),
        RECOVER_TEST(other_alignment),        RECOVER_TEST(map_missing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
