/* recompaction_test.c: tests that a recompaction removes every file below its id and keeps every
 * record, whether or not compaction is on, and despite crashes, damage and failing removals. */
#include "tests/lib/node/overwrite_rig.h"

#include <errno.h>

static uint64_t recompaction_all(struct rig *rig)
{
    struct manifest *manifest = &rig->store->shared.manifest;
    const struct prealloc *prealloc = &rig->store->prealloc;
    uint64_t id = prealloc_busy(prealloc) ? prealloc->id : manifest->next_segment;
    recompaction_mark(&rig->store->shared, id, KHO_ALL);
    manifest->erasure = (struct manifest_erasure){.generation = 1, .boundary = id};
    recompaction_extend(&rig->store->recompaction, id);
    return id;
}

/* Returns the lowest id of a segment file that exists now or would exist after a power cut. */
static uint64_t oldest_on_disk(const struct rig *rig)
{
    uint64_t oldest = UINT64_MAX;
    const struct dir *dirs[] = {&rig->disk.medium.visible, &rig->disk.medium.stable};
    for (size_t d = 0; d < KHO_COUNT_OF(dirs); d++)
        for (size_t i = 0; i < dirs[d]->count; i++)
            if (dirs[d]->entries[i].name.kind == FILE_SEGMENT)
                oldest = kho_min(oldest, dirs[d]->entries[i].name.id);
    return oldest;
}

static void await_recompaction(struct rig *rig, uint64_t id)
{
    for (uint32_t i = 0; !rig->crashed && recompaction_progress(&rig->store->shared) < id; i++) {
        assert_true(i < 2000);
        rig_pass(rig, 100);
    }
    assert_true(recompaction_progress(&rig->store->shared) < id || oldest_on_disk(rig) >= id);
}

/* Compaction is off, and does no other work afterwards. No old file is reused. */
static void without_compaction(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 8);
    uint64_t id = recompaction_all(rig);
    assert_true(recompaction_marked_bytes(&rig->store->shared, id) > 2u << 20);
    await_recompaction(rig, id);
    assert_int_equal(recompaction_marked_bytes(&rig->store->shared, id), 0);
    assert_int_equal(rig_stat(rig, STAT_recycled_segments), 0);
    uint64_t compacted = rig_stat(rig, STAT_compacted_segments);
    fill(rig, &model, 12);
    settle(rig);
    assert_int_equal(rig_stat(rig, STAT_compacted_segments), compacted);
    assert_null(rig->store->compaction.copier.memory);
    rig_crash(rig);
    check_all(rig, &model);
}

/* Segments that never received a commit are replaced too, and the log stays valid. */
static void unwritten_segments(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    for (int round = 0; round < 3; round++) {
        await_recompaction(rig, recompaction_all(rig));
        rig_crash(rig);
        check_all(rig, &model);
        put(rig, &model, 1, 1, 200000);
        rig_run(rig);
    }
}

/* The file that compaction has kept for reuse is removed. */
static void kept_file(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 16);
    enable_compaction(rig);
    settle(rig);
    assert_int_not_equal(rig->store->shared.spare_segment_id, 0);
    uint64_t recycled = rig_stat(rig, STAT_recycled_segments);
    await_recompaction(rig, recompaction_all(rig));
    assert_int_equal(rig_stat(rig, STAT_recycled_segments), recycled);
    check_all(rig, &model);
}

/* A recompaction resumes after a power cut at any point. */
static void crashes(void **state)
{
    bool crashed = true;
    for (uint64_t at = 0; crashed; at += 2) {
        struct model model = {0};
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        fill(rig, &model, 1);
        uint64_t id = recompaction_all(rig);
        rig_run(rig);
        rig->crash_at = rig->disk.executed + at;
        await_recompaction(rig, id);
        crashed = rig->crashed;
        rig->crash_at = UINT64_MAX;
        rig_crash(rig);
        await_recompaction(rig, id);
        check_all(rig, &model);
    }
}

/* A file counts until it is really gone, and a removal that fails is retried. */
static void unlink_fails(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    fill(rig, &model, 4);
    rig->disk.fail_kind = OP_UNLINK;
    rig->disk.fail_count = 2;
    rig->disk.fail_error = -EIO;
    uint64_t id = recompaction_all(rig);
    settle(rig);
    assert_int_equal(recompaction_marked_bytes(&rig->store->shared, id), 0);
    assert_int_equal(recompaction_progress(&rig->store->shared), id - 1);
    await_recompaction(rig, id);
}

/* A corrupt block does not keep its segment, and its records get a damage marker. */
static void corrupt_block(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    put(rig, &model, 1, 1, 100000);
    rig_run(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 50000, 1);
    await_recompaction(rig, recompaction_all(rig));
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
}

/* Compaction that always has space to free does not keep a recompaction from ending. */
static void under_load(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        put(rig, &model, 2, i, 30000);
        rig_run(rig);
    }
    rig->store->shared.options.compact_dead_percent = 1;
    rig->store->shared.options.compact_rate = 2u << 20;
    uint64_t id = recompaction_all(rig);
    for (uint32_t i = 0; recompaction_progress(&rig->store->shared) < id; i++) {
        assert_true(i < 1000);
        put(rig, &model, 1, i % 8, 30000);
        rig_pass(rig, 20);
    }
    check_all(rig, &model);
}

int main(void)
{
#define RECOMPACTION_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        RECOMPACTION_TEST(without_compaction), RECOMPACTION_TEST(unwritten_segments),
        RECOMPACTION_TEST(kept_file),          RECOMPACTION_TEST(crashes),
        RECOMPACTION_TEST(unlink_fails),       RECOMPACTION_TEST(corrupt_block),
        RECOMPACTION_TEST(under_load),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
