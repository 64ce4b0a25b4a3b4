/* store_refuse_test.c: tests the writes that a store refuses: below the purge watermark, after a
 * failed write, and without disk space or memory. */
#include "node/store/format/manifest.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

#include <internal/base/placeholder.h>

#include <errno.h>

/* Replaces the manifest of a stopped shard with this purge watermark and purge generation for every
 * partition. */
static void watermarks_set(struct rig *rig, uint64_t watermark, uint64_t purge_generation)
{
    struct inode *file = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    struct shard_env env;
    struct manifest manifest;
    env_init(&env, 1u << 20, 1);
    manifest_init(&manifest, &env);
    assert_int_equal(manifest_decode(&manifest, file->data, file->size), 0);
    for (uint32_t p = 0; p < RIG_PARTITIONS; p++)
        manifest.watermarks[p] =
            (struct watermark){.counter = watermark, .purge_generation = purge_generation};
    uint8_t bytes[4096] = {0};
    assert_true(manifest_length(&manifest) <= file->size);
    manifest_encode(&manifest, bytes);
    memory_disk_fill(file, 0, file->size, 0);
    memcpy(file->data, bytes, manifest_length(&manifest));
    memcpy(file->stable, bytes, manifest_length(&manifest));
    manifest_fini(&manifest);
}

/* Writes at or below the purge watermark are refused if they could undo a delete (R7):
 * - A client's write at or below the map's watermark is refused as stale if the key is absent or
 *   the write is a delete.
 * - A copy of an absent key at or below the partition's watermark is refused only if the partition
 *   has been purged since the copy was read from its source.
 * - Updates of existing keys, and writes above the watermark, succeed. */
static void watermarks(void **state)
{
    struct rig *rig = *state;
    struct wire_probe_response probe;
    struct rig_key there = rig_key(1, 1), absent = rig_key(1, 2);
    rig_ready(rig);
    put(rig, 1, 1, 5, 10);
    rig_run(rig);
    rig->watermark = T0 + 100;
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    rig_stop(rig);
    watermarks_set(rig, T0 + 100, 3);
    rig_crash(rig);
    store_probe(rig->store, &(struct wire_probe_request){1, absent.partition, absent.hash}, 1,
                &probe);
    assert_int_equal(probe.watermark, T0 + 100);
    assert_int_equal(probe.purge_generation, 3);
    assert_int_equal(rig_put(rig, &absent, T0 + 100, 1, 10, false, NULL), KHO_ESTALE);
    assert_int_equal(rig_put(rig, &absent, T0 + 100, 1, 10, true, NULL), KHO_EPURGED);
    assert_int_equal(rig_put(rig, &there, T0 + 50, 1, RIG_TOMBSTONE, false, NULL), KHO_ESTALE);
    assert_int_equal(rig_put(rig, &there, T0 + 50, 1, 10, false, NULL), 0);
    assert_int_equal(rig_put(rig, &absent, T0 + 101, 1, 10, false, NULL), 0);
    rig_run(rig);
    watermarks_set(rig, T0 + 200, 0);
    rig_crash(rig);
    struct rig_key other = rig_key(1, 3);
    /* The rig's copies carry purge generation 0, which now matches the partition's. */
    assert_int_equal(rig_put(rig, &other, T0 + 150, 1, 10, true, NULL), 0);
    rig_run(rig);
    assert_int_equal(rig_check(rig, &other, T0 + 150, 1, 10), 0);
}

/* After a failed or short write, no later commit becomes durable, but reads continue (R4). */
static void write_fails(void **state)
{
    struct rig *rig = *state;
    for (int pass = 0; pass < 2; pass++) {
        uint64_t sequence;
        struct rig_key key = rig_key(1, 100);
        rig_fini(rig);
        rig_init(rig);
        put_twenty(rig);
        uint64_t durable = store_durable(rig->store);
        rig->disk.fail_kind = OP_WRITE;
        rig->disk.fail_count = 1;
        rig->disk.fail_error = pass == 0 ? -EIO : 0;
        assert_int_equal(rig_put(rig, &key, T0 + 1, 1, 100, false, &sequence), 0);
        rig_run(rig);
        assert_int_equal(store_failed(rig->store), KHO_EREADONLY);
        assert_non_null(strstr(rig->last_event, "segment-0000000000000001"));
        assert_true(store_durable(rig->store) < sequence);
        assert_int_equal(rig_put(rig, &key, T0 + 2, 1, 100, false, &sequence), KHO_EREADONLY);
        rig_pass(rig, 1000);
        assert_int_equal(store_durable(rig->store), durable);
        assert_int_equal(check(rig, 1, 3, 1, 100), 0);
        assert_int_equal(check(rig, 1, 100, 1, 100), KHO_ENOTFOUND);
        rig_stop(rig);
        assert_int_equal(store_phase(rig->store), STORE_STOPPED);
    }
}

/* If one of several commits in flight fails, the earlier ones can still become durable (R4). */
static void write_fails_among_others(void **state)
{
    struct rig *rig = *state;
    uint64_t sequence[3];
    rig_ready(rig);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 3; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i + 1, 40, false, &sequence[i]), 0);
        rig_run(rig);
    }
    rig->held[1]->result = -EIO;
    store_completed(rig->store, rig->held[1], rig->now);
    rig->held[1] = rig->held[2];
    rig->held_count = 2;
    rig->reversed = true;
    rig_release(rig);
    assert_int_equal(store_durable(rig->store), sequence[0]);
    assert_int_equal(check(rig, 1, 0, 1, 40), 0);
    assert_int_equal(check(rig, 1, 2, 1, 40), KHO_ENOTFOUND);
    rig_stop(rig);
    assert_int_equal(store_phase(rig->store), STORE_STOPPED);
}

/* Without space for a segment, writes are refused before they are acknowledged, and resume when
 * there is space (R4). Below the reserve, client writes stop first, then copies, and
 * deletes last. */
static void disk_full(void **state)
{
    struct rig *rig = *state;
    struct rig_key key;
    int status = 0;
    uint32_t taken = 0;
    rig->disk.free_bytes = 10u << 20;
    rig->options.reserve_bytes = 0;
    rig_ready(rig);
    for (; taken < 1000; taken++) {
        key = rig_key(1, taken);
        status = rig_put(rig, &key, T0 + 1, taken + 1, 20000, false, NULL);
        rig_run(rig);
        if (status != 0)
            break;
    }
    assert_int_equal(status, KHO_ENOSPACE);
    assert_true(taken > 200);
    for (uint32_t i = 0; i < taken; i++)
        assert_int_equal(check(rig, 1, i, 1, 20000), 0);
    rig->disk.free_bytes = 100u << 20;
    rig_pass(rig, 2000);
    assert_int_equal(rig_put(rig, &key, T0 + 1, taken + 1, 20000, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(check(rig, 1, taken, 1, 20000), 0);
    rig_stop(rig);
    rig->disk.free_bytes = 0;
    rig->options.reserve_bytes = 8u << 20;
    rig_crash(rig);
    rig->disk.free_bytes = 5u << 20;
    rig_pass(rig, 2000);
    key = rig_key(1, 5000);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 1, 20, false, NULL), KHO_ENOSPACE);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 1, 20, true, NULL), 0);
    assert_int_equal(rig_put(rig, &key, T0 + 2, 1, RIG_TOMBSTONE, false, NULL), 0);
    rig->disk.free_bytes = 3u << 20;
    rig_pass(rig, 2000);
    assert_int_equal(rig_put(rig, &key, T0 + 3, 1, 20, true, NULL), KHO_ENOSPACE);

    /* Deletes end when they have filled a quarter of the last segment. */
    uint64_t counter = T0 + 3;
    for (status = 0; status == 0 && counter < T0 + 10000; counter++) {
        status = rig_put(rig, &key, counter, 1, RIG_TOMBSTONE, false, NULL);
        rig_run(rig);
    }
    const struct log *log = &rig->store->log;
    uint64_t quarter = rig->options.segment_bytes / 4;
    assert_int_equal(status, KHO_ENOSPACE);
    assert_int_equal(log->next, LOG_NO_SEGMENT);
    assert_in_range(log->position, quarter - (64 << 10), quarter);
}

/* Without space for a new manifest, no segment can be added, so writes are refused instead of
 * waiting (R4). They resume when there is space. */
static void manifest_full(void **state)
{
    struct rig *rig = *state;
    struct rig_key key;
    int status = 0;
    uint32_t taken = 0, waited = 0;
    rig->options.reserve_bytes = 0;
    rig_ready(rig);
    rig->disk.manifest_error = -ENOSPC;
    while (taken < 2000 && waited < 10) {
        key = rig_key(1, taken);
        status = rig_put(rig, &key, T0 + 1, taken + 1, 20000, false, NULL);
        rig_run(rig);
        taken += status == 0;
        if (status == -EAGAIN) {
            waited++;
            rig_pass(rig, 500);
        } else if (status != 0) {
            break;
        }
    }
    assert_int_equal(status, KHO_ENOSPACE);
    assert_true(taken > 100);
    assert_non_null(strstr(rig->last_event, "'manifest'"));
    for (uint32_t i = 0; i < taken; i++)
        assert_int_equal(check(rig, 1, i, 1, 20000), 0);
    rig->disk.manifest_error = 0;
    rig_pass(rig, 2000);
    assert_int_equal(rig_put(rig, &key, T0 + 1, taken + 1, 20000, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(check(rig, 1, taken, 1, 20000), 0);
    rig_stop(rig);
    assert_int_equal(store_phase(rig->store), STORE_STOPPED);
}

/* At the memory limit, new keys are refused while updates, deletes and reads continue. The
 * statistics report this for a while, even if some keys fit again. */
static void memory_full(void **state)
{
    struct rig *rig = *state;
    uint32_t count = 0;
    int status = 0;
    rig->options.memory_max = 64u << 20;
    rig->options.segment_bytes = 32u << 20;
    rig_ready(rig);
    /* Lower the limit to the current usage, to keep the test short. */
    for (; count < 20000; count++) {
        struct rig_key key = rig_key(1, count);
        if (count == 2000)
            rig->env.memory_max = rig->env.memory_bytes + 20000;
        status = rig_put(rig, &key, T0 + 1, count + 1, 30, false, NULL);
        if (status == -EAGAIN) {
            rig_run(rig);
            count--;
            continue;
        }
        if (status != 0)
            break;
        if (count % 100 == 99)
            rig_run(rig);
    }
    assert_int_equal(status, KHO_EFULL);
    assert_int_equal(rig_stat(rig, STAT_memory_full), 1);
    rig_run(rig);
    put(rig, 1, 3, 2, 30);
    put(rig, 1, 4, 2, RIG_TOMBSTONE);
    rig_run(rig);
    assert_int_equal(check(rig, 1, 3, 2, 30), 0);
    assert_int_equal(check(rig, 1, 4, 2, RIG_TOMBSTONE), 0);
    for (uint32_t i = 5; i < count; i += 97)
        assert_int_equal(check(rig, 1, i, 1, 30), 0);
    /* A delete of a new key may use the erasures' reserve, but a placeholder may not. */
    struct rig_key absent = rig_key(1, count + 1);
    assert_int_equal(rig_put(rig, &absent, T0 + 1, 1, 30, false, NULL), KHO_EFULL);
    rig->env.memory_max = rig->env.memory_bytes * 16 / 15 - 16;
    assert_int_equal(rig_put(rig, &absent, PLACEHOLDER_COUNTER, 1, RIG_TOMBSTONE, false, NULL),
                     KHO_EFULL);
    put(rig, 1, count + 1, 1, RIG_TOMBSTONE);
    rig->env.memory_max *= 2;
    rig_pass(rig, 2000);
    put(rig, 1, count, 1, 30);
    assert_int_equal(rig_stat(rig, STAT_memory_full), 1);
    rig_pass(rig, 60000);
    assert_int_equal(rig_stat(rig, STAT_memory_full), 0);
}

int main(void)
{
#define STORE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        STORE_TEST(watermarks), STORE_TEST(write_fails),   STORE_TEST(write_fails_among_others),
        STORE_TEST(disk_full),  STORE_TEST(manifest_full), STORE_TEST(memory_full),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
