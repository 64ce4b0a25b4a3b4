/* checkpoint_test.c: recovery detects a log that has lost its end, and a shard whose recovery finds
 * any damage does not vote until it is repaired (node/doc/limits.md). */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

#include <errno.h>

enum { CHECKPOINT_AT = 4096, MARKED = 21 /* The last sequence number that put_twenty() writes. */ };

static struct inode *manifest_file(struct rig *rig)
{
    return memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
}

static uint64_t checkpoint_on_disk(struct rig *rig)
{
    return kho_load64(manifest_file(rig)->stable + CHECKPOINT_AT + 24);
}

static void zero_from(struct rig *rig, uint64_t segment, uint64_t offset)
{
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, segment);
    memory_disk_fill(file, offset, file->size - offset, 0);
}

static void start_over(struct rig *rig)
{
    rig_fini(rig);
    rig_init(rig);
}

/* Asserts that there is exactly one damage marker, that it has this kind, and that it covers all
 * partitions. */
static void assert_marker(struct rig *rig, enum wire_marker_kind kind)
{
    struct wire_marker marker;
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.kind, kind);
    assert_int_equal(marker.partitions, RIG_PARTITIONS);
}

/* Clears the damage markers as repair would, and asserts that the next startup sets none again. */
static void repair(struct rig *rig)
{
    rig_map_build(rig, store_map(rig->store)->epoch + 1, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* After a clean stop, recovery detects a log that was overwritten with zeros from any offset to its
 * end, even if the checkpoint was zeroed too. */
static void clean_stop_leaves_no_window(void **state)
{
    const uint64_t offsets[] = {0, page(0), page(19), page(19) + 512 - 64, page(20)};
    struct rig *rig = *state;
    for (size_t i = 0; i < 2 * KHO_COUNT_OF(offsets); i++) {
        start_over(rig);
        put_twenty(rig);
        rig_stop(rig);
        assert_int_equal(checkpoint_on_disk(rig), MARKED);
        zero_from(rig, 1, offsets[i / 2]);
        if (i % 2 == 1)
            memory_disk_fill(manifest_file(rig), CHECKPOINT_AT, 4096, 0);
        rig_crash(rig);
        assert_marker(rig, WIRE_MARKER_CORRUPTION);
        assert_int_equal(check(rig, 1, 19, 1, 100), KHO_EUNKNOWN);
        assert_true(store_durable(rig->store) > MARKED);
        repair(rig);
    }
}

/* The checkpoint is updated 500 ms after the first write. If the shard crashes before that,
 * recovery cannot distinguish a zeroed end of the log from a torn write. */
static void window_after_a_crash(void **state)
{
    struct rig *rig = *state;
    for (uint64_t ms = 499; ms <= 500; ms++) {
        start_over(rig);
        put_twenty(rig);
        rig_pass(rig, ms - 60);
        assert_int_equal(checkpoint_on_disk(rig), ms == 500 ? MARKED : 0);
        zero_from(rig, 1, page(19));
        rig_crash(rig);
        assert_int_equal(check(rig, 1, 19, 1, 100), ms == 500 ? KHO_EUNKNOWN : KHO_ENOTFOUND);
    }
}

/* A shard writes a checkpoint for what it recovered before it serves requests. */
static void restart_closes_the_window(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    rig_kill(rig);
    assert_int_equal(checkpoint_on_disk(rig), MARKED);
    zero_from(rig, 1, page(19));
    rig_crash(rig);
    assert_marker(rig, WIRE_MARKER_CORRUPTION);
}

/* Under steady writes the checkpoint is updated in place twice per second, without replacing the
 * manifest. An idle shard does not update it. */
static void steady_writes(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t generation = rig->store->shared.manifest.generation;
    for (uint32_t i = 1; i <= 110; i++) {
        put(rig, 1, i, 1, 100);
        rig_run(rig);
        rig_pass(rig, 10);
        assert_int_equal(checkpoint_on_disk(rig), i / 50 * 50);
    }
    rig_pass(rig, 60);
    rig_pass(rig, 340);
    assert_int_equal(checkpoint_on_disk(rig), 111);
    assert_int_equal(rig->store->shared.manifest.generation, generation);
    assert_int_equal(rig->store->checkpoint_due_ns, UINT64_MAX);
}

static bool is_manifest_write(const struct op *op)
{
    return op->kind == OP_WRITE && op->name.kind == FILE_MANIFEST;
}

/* Commits do not wait for a checkpoint write in flight. */
static void commits_do_not_wait(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    rig->holds = is_manifest_write;
    rig_pass(rig, 500);
    assert_int_equal(rig->held_count, 1);
    put(rig, 1, 20, 1, 100);
    rig_run(rig);
    assert_int_equal(store_durable(rig->store), MARKED + 1);
}

/* The checkpoint advances during operation and at shutdown even if no new file can be created. */
static void full_disk(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    rig->disk.manifest_error = -ENOSPC;
    rig_pass(rig, 500);
    assert_int_equal(checkpoint_on_disk(rig), MARKED);
    put(rig, 1, 20, 1, 100);
    rig_stop(rig);
    assert_int_equal(store_phase(rig->store), STORE_STOPPED);
    assert_int_equal(checkpoint_on_disk(rig), MARKED + 2);
    rig_crash(rig);
    assert_int_equal(check(rig, 1, 20, 1, 100), 0);
}

/* A checkpoint update is retried if the disk is full, but an I/O error makes the shard read-only
 * (R4). */
static void update_fails(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -ENOSPC;
    rig_pass(rig, 500);
    assert_non_null(strstr(rig->last_event, "cannot update the checkpoint"));
    assert_int_equal(checkpoint_on_disk(rig), 0);
    rig_pass(rig, 500);
    assert_int_equal(checkpoint_on_disk(rig), MARKED);
    put(rig, 1, 20, 1, 100);
    rig_run(rig);
    rig_pass(rig, 60);
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    rig_pass(rig, 500);
    assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
}

/* A manifest that was removed under a running shard is written again. */
static void manifest_removed(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    memory_disk_remove(&rig->disk, manifest_file(rig));
    rig_pass(rig, 500);
    rig_pass(rig, 0);
    assert_int_equal(checkpoint_on_disk(rig), MARKED);
}

/* A checkpoint that is zeroed, changed or cut off makes the shard suspect. */
static void damaged_checkpoint(void **state)
{
    struct rig *rig = *state;
    for (int how = 0; how < 3; how++) {
        start_over(rig);
        put_twenty(rig);
        rig_pass(rig, 500);
        if (how == 0)
            memory_disk_fill(manifest_file(rig), CHECKPOINT_AT, 512, 0);
        else if (how == 1)
            memory_disk_flip(manifest_file(rig), CHECKPOINT_AT + 24, 1);
        else
            manifest_file(rig)->size = CHECKPOINT_AT;
        rig_kill(rig);
        assert_marker(rig, WIRE_MARKER_SUSPECT);
        repair(rig);
        assert_int_equal(check(rig, 1, 19, 1, 100), 0);
    }
}

/* A zeroed segment is detected by its header, even before the checkpoint has been updated. */
static void zeroed_segment_within_the_window(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    zero_from(rig, 1, 0);
    rig_crash(rig);
    assert_marker(rig, WIRE_MARKER_SUSPECT);
    assert_true(store_durable(rig->store) > MARKED);
    repair(rig);
}

/* The end of the log is lost and repaired, and then the commits written since are lost too.
 * Recovery detects the second loss, although the log then seems to end at the damage that it
 * already knows. */
static void second_loss(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    rig_stop(rig);
    zero_from(rig, 1, page(10));
    rig_crash(rig);
    repair(rig);
    put(rig, 1, 50, 1, 100);
    rig_stop(rig);
    zero_from(rig, 2, page(0));
    rig_crash(rig);
    assert_marker(rig, WIRE_MARKER_CORRUPTION);
}

static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* A zeroed footer counts as damage if its write had completed, but not if a crash interrupted the
 * write. */
static void zeroed_and_interrupted_footers(void **state)
{
    struct rig *rig = *state;
    for (int completed = 0; completed < 2; completed++) {
        start_over(rig);
        rig->options.footer_entries = 15;
        rig->holds = completed ? NULL : is_footer;
        put_twenty(rig);
        rig_pass(rig, 500);
        rig->holds = NULL;
        memory_disk_fill(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(15), 4096, 0);
        rig_crash(rig);
        if (completed) {
            assert_marker(rig, WIRE_MARKER_SUSPECT);
            repair(rig);
        }
        rig_stop(rig);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        assert_int_equal(rig_stat(rig, STAT_damaged_blocks), completed);
        assert_int_equal(check(rig, 1, 19, 1, 100), 0);
    }
}

/* Restoring an old manifest, which does not list the segment with the newest records, is detected
 * as damage. */
static void old_manifest(void **state)
{
    static uint8_t old[2 * 4096];
    struct rig *rig = *state;
    rig->options.segment_bytes = 1u << 20;
    put_twenty(rig);
    memcpy(old, manifest_file(rig)->data, sizeof old);
    for (uint32_t i = 20; i < 70; i++) {
        put(rig, 1, i, 1, 50000);
        rig_run(rig);
    }
    rig_stop(rig);
    memcpy(manifest_file(rig)->data, old, sizeof old);
    rig_kill(rig);
    assert_marker(rig, WIRE_MARKER_CORRUPTION);
    assert_int_equal(check(rig, 1, 69, 1, 50000), KHO_EUNKNOWN);
    repair(rig);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(clean_stop_leaves_no_window, setup, teardown),
        cmocka_unit_test_setup_teardown(window_after_a_crash, setup, teardown),
        cmocka_unit_test_setup_teardown(restart_closes_the_window, setup, teardown),
        cmocka_unit_test_setup_teardown(steady_writes, setup, teardown),
        cmocka_unit_test_setup_teardown(commits_do_not_wait, setup, teardown),
        cmocka_unit_test_setup_teardown(full_disk, setup, teardown),
        cmocka_unit_test_setup_teardown(update_fails, setup, teardown),
        cmocka_unit_test_setup_teardown(manifest_removed, setup, teardown),
        cmocka_unit_test_setup_teardown(damaged_checkpoint, setup, teardown),
        cmocka_unit_test_setup_teardown(zeroed_segment_within_the_window, setup, teardown),
        cmocka_unit_test_setup_teardown(second_loss, setup, teardown),
        cmocka_unit_test_setup_teardown(zeroed_and_interrupted_footers, setup, teardown),
        cmocka_unit_test_setup_teardown(old_manifest, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
