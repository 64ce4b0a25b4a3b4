/* store_file_test.c: tests shard files that are missing, truncated, corrupt or cannot be
 * written. */
#include "node/store/format/manifest.h"
#include "tests/lib/node/store_records.h"

#include <errno.h>

/* If the manifest cannot be written, the callers that wait for it get an error, and shutdown does
 * not hang. */
static void manifest_fails(void **state)
{
    struct rig *rig = *state;
    rig_start(rig);
    rig_map_build(rig, 5, 5, 1);
    assert_int_equal(rig_map_set(rig), 0);
    rig_run(rig);
    rig->disk.fail_kind = OP_RENAME;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = -EIO;
    assert_int_equal(rig_clear_markers(rig), -EIO);
    assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
    rig_map_build(rig, 6, 5, 1);
    assert_int_equal(rig_map_set(rig), KHO_EREADONLY);
    rig_stop(rig);
    assert_int_equal(store_phase(rig->store), STORE_STOPPED);
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
}

static void fail_next(struct rig *rig, enum op_kind kind, uint32_t after, int error)
{
    rig->disk.fail_kind = kind;
    rig->disk.fail_after = after;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = error;
    rig->last_event[0] = 0;
}

/* Writes enough records to need a new segment, retries those that are deferred, and checks all of
 * them. */
static void write_on(struct rig *rig, uint64_t version)
{
    int status = 0;
    for (uint32_t i = 0; i < 200; i++) {
        struct rig_key key = rig_key(1, i);
        for (uint32_t again = 0; again < 5; again++) {
            status = rig_put(rig, &key, T0 + version, i + version, 30000, false, NULL);
            rig_run(rig);
            if (status != -EAGAIN)
                break;
            rig_pass(rig, 1000);
        }
        assert_int_equal(status, 0);
    }
    for (uint32_t i = 0; i < 200; i++)
        assert_int_equal(check(rig, 1, i, version, 30000), 0);
}

/* A lack of file descriptors or memory when opening a segment, the manifest or the map is logged
 * and can be retried. The sender of a map also gets an error. */
static void no_handles(void **state)
{
    static const int errors[] = {-EMFILE, -ENFILE, -ENOMEM};
    for (size_t e = 0; e < KHO_COUNT_OF(errors); e++)
        /* The first open is for the next segment, and the second for the manifest that lists it. */
        for (uint32_t after = 0; after < 2; after++) {
            teardown(state);
            setup(state);
            struct rig *rig = *state;
            rig_ready(rig);
            fail_next(rig, OP_OPEN, after, errors[e]);
            write_on(rig, 1);
            assert_int_equal(rig->disk.fail_count, 0);
            assert_non_null(
                strstr(rig->last_event, after == 0 ? "cannot create" : "cannot open the file"));
            assert_non_null(strstr(rig->last_event, after == 0 ? "segment-" : "'manifest'"));
            rig_map_build(rig, 2, 0, 1);
            fail_next(rig, OP_OPEN, 0, errors[e]);
            assert_int_equal(rig_map_set(rig), -ENOMEM);
            assert_non_null(strstr(rig->last_event, "'map'"));
            assert_int_equal(rig_map_set(rig), 0);
            write_on(rig, 2);
            assert_int_equal(store_failed(rig->store), 0);
        }
}

/* An exhausted disk quota is treated as a full disk, for both the map and the manifest. */
static void no_quota(void **state)
{
    static const enum op_kind kinds[] = {OP_OPEN, OP_WRITE};
    for (size_t k = 0; k < KHO_COUNT_OF(kinds); k++) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        rig_map_build(rig, 2, 0, 1);
        fail_next(rig, kinds[k], 0, -EDQUOT);
        assert_int_equal(rig_map_set(rig), KHO_ENOSPACE);
        assert_int_equal(rig_map_set(rig), 0);
        write_on(rig, 1);
        /* This map sets a damage marker, so the manifest is written first. */
        rig_map_build(rig, 3, 3, 1);
        fail_next(rig, kinds[k], 0, -EDQUOT);
        assert_int_equal(rig_map_set(rig), KHO_ENOSPACE);
        assert_non_null(strstr(rig->last_event, "no disk space for the file 'manifest'"));
        rig_pass(rig, 2000);
        assert_int_equal(rig_map_set(rig), 0);
        assert_int_equal(store_failed(rig->store), 0);
    }
}

/* Errors that are transient when opening a file make the shard read-only if they come from a write,
 * sync or rename (R4). */
static void no_memory_to_sync(void **state)
{
    static const enum op_kind kinds[] = {OP_SYNC, OP_WRITE, OP_RENAME, OP_SYNC_DIR};
    static const int errors[] = {-EMFILE, -ENFILE, -ENOMEM};
    for (size_t e = 0; e < KHO_COUNT_OF(errors); e++)
        for (size_t k = 0; k < KHO_COUNT_OF(kinds); k++) {
            teardown(state);
            setup(state);
            struct rig *rig = *state;
            rig_ready(rig);
            rig_map_build(rig, 2, 0, 1);
            fail_next(rig, kinds[k], 0, errors[e]);
            assert_true(rig_map_set(rig) < 0);
            assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
        }
}

/* A missing sealed segment counts as corruption of the whole shard, and sets only one damage
 * marker. */
static void segment_gone(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 200; i++) {
        struct rig_key key = rig_key(1, i);
        while (rig_put(rig, &key, T0 + 1, i + 1, 50000, false, NULL) == -EAGAIN)
            rig_run(rig);
    }
    rig_run(rig);
    memory_disk_remove(&rig->disk, memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    for (int pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_int_equal(check(rig, 1, 0, 1, 50000), KHO_EUNKNOWN);
    }
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(check(rig, 1, 199, 1, 50000), 0);
}

/* If the active segment is missing, the shard continues with a damage marker and never reuses a
 * sequence number. */
static void current_segment_gone(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    uint64_t durable = store_durable(rig->store);
    memory_disk_remove(&rig->disk, memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_true(store_durable(rig->store) > durable);
    put(rig, 1, 99, 1, 10);
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
}

/* A truncated segment is reported as damage once, and the shard continues. */
static void truncated_segment(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    struct inode *segment = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    inode_truncate(segment, page(10));
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_true(store_suspect(rig->store) || store_unknown_marker(rig->store, 0) != 0);
    put(rig, 1, 99, 1, 10);
    rig_run(rig);
    uint32_t markers = store_markers(rig->store, NULL, 0);
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(store_markers(rig->store, NULL, 0), markers);
}

/* A corrupt, missing or foreign manifest makes startup fail with a message that names the
 * remedy. */
static void manifest_damaged(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    struct inode *manifest = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    memory_disk_flip(manifest, 100, 1);
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    assert_non_null(strstr(rig->last_event, "readmit"));
    memory_disk_flip(manifest, 100, 1);
    rig->options.incarnation.bytes[0] ^= 1;
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    rig->options.incarnation.bytes[0] ^= 1;
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    memory_disk_remove(&rig->disk, memory_disk_file(&rig->disk, FILE_MANIFEST, 0));
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
}

/* A corrupt map file makes startup fail. */
static void map_damaged(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    struct inode *map = memory_disk_file(&rig->disk, FILE_MAP, 0);
    memory_disk_flip(map, 30, 1);
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    memory_disk_flip(map, 30, 1);
    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
}

int main(void)
{
#define STORE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        STORE_TEST(manifest_fails),    STORE_TEST(no_handles),
        STORE_TEST(no_quota),          STORE_TEST(no_memory_to_sync),
        STORE_TEST(segment_gone),      STORE_TEST(current_segment_gone),
        STORE_TEST(truncated_segment), STORE_TEST(manifest_damaged),
        STORE_TEST(map_damaged),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
