/* startup_memory_test.c: fails the N-th allocation of a store during creation, recovery and writes.
 * The store must stop or refuse the write with a suitable error, free all its memory, and lose
 * nothing that it acknowledged. The test injects the failures with the linker's --wrap option. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>

enum { RECORDS = 16, LEN = 3000 };

static uint64_t allocations, fail_at;
static bool none; /* If set, every allocation fails. */

void *__real_env_allocate(struct shard_env *env, size_t size, size_t alignment);
void *__wrap_env_allocate(struct shard_env *env, size_t size, size_t alignment);
void *__wrap_env_allocate(struct shard_env *env, size_t size, size_t alignment)
{
    return none || ++allocations == fail_at ? NULL : __real_env_allocate(env, size, alignment);
}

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

/* The contents of the directory to recover:
 *
 * - FOOTERS: footers, and one block that is known to be corrupt.
 * - BLOCKS: many keys without a footer, an unlisted file, and undetected corruption of a commit
 *   header, a block header and a block body.
 * - GARBAGE: the same as BLOCKS, with garbage after the end of the log. */
enum contents { FOOTERS, BLOCKS, GARBAGE };
enum { MANY = 400 };

/* Creates a non-empty segment file that the manifest does not list. */
static void stray_create(struct rig *rig)
{
    memory_disk_fill(memory_disk_copy_segment(&rig->disk, 1, 70, 0), 8192, 10, 7);
}

static void blocks_make(struct rig *rig, enum contents contents)
{
    uint64_t at[3] = {0};
    rig_fini(rig);
    rig_init(rig);
    rig_ready(rig);
    for (uint32_t i = 0; i < MANY; i++) {
        if (i == 200 || i == 300)
            at[i / 100 - 2] = rig->store->log.position;
        assert_int_equal(put(rig, i, i == 100 ? 150000 : 300), 0);
        if (i % 20 == 19)
            rig_run(rig);
    }
    /* Three blocks in one commit. */
    at[2] = rig->store->log.position;
    for (uint32_t i = MANY; i < MANY + 3; i++)
        assert_int_equal(put(rig, i, 20000), 0);
    rig_run(rig);
    put(rig, MANY + 3, 300);
    rig_run(rig);
    if (contents == BLOCKS)
        rig_pass(rig, 60);
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
    struct inode *segment = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_flip(segment, at[0] + 20, 1);
    memory_disk_flip(segment, at[1] + COMMIT_HEADER + BLOCK_HEADER + 20, 1);
    memory_disk_flip(segment, at[2] + COMMIT_HEADER + 20, 1);
    if (contents == GARBAGE)
        memory_disk_flip(segment, 3u << 20, 1);
    stray_create(rig);
}

static void footers_make(struct rig *rig)
{
    rig_fini(rig);
    rig_init(rig);
    rig->options.segment_bytes = 1u << 20;
    rig->options.footer_entries = 4;
    rig_ready(rig);
    for (uint32_t i = 0; i < RECORDS; i++) {
        assert_int_equal(put(rig, i, i % 8 == 0 ? 150000 : LEN), 0);
        rig_run(rig);
    }
    rig_pass(rig, 60);
    /* Let a read find a corrupt block, so that recovery has a list of known damage to load. */
    struct inode *segment = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_flip(segment, 4096 + 100000, 1);
    rig_crash(rig);
    assert_int_equal(check(rig, 0, 150000), KHO_EDAMAGED);
    rig_run(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
}

/* Creates and starts the store, and fails allocation `n` (0 for none). Returns the store's phase,
 * or the error of store_create(). */
static int start(struct rig *rig, uint64_t n)
{
    struct file_found files[MEMORY_FILES];
    size_t count = memory_disk_list(&rig->disk, files, MEMORY_FILES);
    env_init(&rig->env, rig->options.memory_max, rig->options.seed);
    allocations = 0;
    fail_at = n;
    int error = store_create(&rig->options, &rig->env, &rig->store);
    if (error != 0) {
        assert_int_equal(rig->env.memory_bytes, 0);
        rig->store = NULL;
        return error;
    }
    store_start(rig->store, files, count, rig->now);
    rig_run(rig);
    return (int)store_phase(rig->store);
}

static void end(struct rig *rig)
{
    fail_at = 0;
    store_destroy(rig->store);
    rig->store = NULL;
    assert_int_equal(rig->env.memory_bytes, 0);
    memory_disk_crash(&rig->disk);
}

/* Clears the damage markers as repair would. Returns the number of records that are then
 * readable. */
static uint32_t repaired(struct rig *rig, enum contents contents)
{
    uint32_t there = 0;
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (uint32_t i = 0; contents == FOOTERS && i < RECORDS; i++)
        there += check(rig, i, i % 8 == 0 ? 150000 : LEN) == 0;
    for (uint32_t i = 0; contents != FOOTERS && i < MANY + 3; i++)
        there += check(rig, i, i >= MANY ? 20000 : i == 100 ? 150000 : 300) == 0;
    return there;
}

static void starts(struct rig *rig, enum contents contents)
{
    uint32_t tried = 0, not_created = 0, ended = 0;
    if (contents == FOOTERS)
        footers_make(rig);
    else
        blocks_make(rig, contents);
    for (uint64_t n = 1;; n++) {
        rig->last_event[0] = 0;
        int phase = start(rig, n);
        if (phase < 0) {
            assert_int_equal(phase, -ENOMEM);
            not_created++;
        } else if (phase == STORE_FAILED) {
            ended++;
            if (strstr(rig->last_event, "memory") == NULL)
                fail_msg("allocation %u: '%s'", (uint32_t)n, rig->last_event);
        } else {
            /* If only the manifest's buffer could not be allocated, the write is retried a little
             * later. */
            if (phase == STORE_STARTING)
                rig_pass(rig, 2000);
            assert_int_equal(store_phase(rig->store), STORE_READY);
        }
        bool fired = allocations >= n;
        end(rig);
        tried++;
        if (!fired)
            break;
    }
    /* The failed startups have caused no additional damage. */
    assert_int_equal(start(rig, 0), STORE_READY);
    assert_in_range(store_markers(rig->store, NULL, 0), 1, 2);
    assert_int_equal(store_suspect(rig->store), contents == GARBAGE);
    uint32_t all = contents == FOOTERS ? RECORDS : MANY + 3, there = repaired(rig, contents);
    assert_in_range(there, contents == FOOTERS ? all - 2 : all - 42, all - 1);
    print_message("%u startups: %u failed in creation, %u in recovery\n", tried, not_created,
                  ended);
    assert_true(not_created > 10 && ended > 5);
}

/* Recovery from footers handles the failure of any one allocation. */
static void starts_from_footers(void **state)
{
    starts(*state, FOOTERS);
}

/* Recovery from corrupt blocks handles the failure of any one allocation. */
static void starts_from_blocks(void **state)
{
    starts(*state, BLOCKS);
}

/* Recovery of a log that ends in garbage handles the failure of any one allocation. */
static void starts_from_garbage(void **state)
{
    starts(*state, GARBAGE);
}

/* With less and less memory, startup either succeeds completely or fails with an explanation. */
static void ever_less_memory(void **state)
{
    struct rig *rig = *state;
    uint32_t tried = 0, ended = 0, served = 0;
    size_t most = rig->options.memory_max;
    footers_make(rig);
    for (size_t memory = most; memory > 1u << 20; memory -= memory / 8) {
        rig->options.memory_max = memory;
        rig->last_event[0] = 0;
        int phase = start(rig, 0);
        tried++;
        if (phase == STORE_READY) {
            served++;
            assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        } else {
            ended++;
            assert_true(phase == -ENOMEM || strstr(rig->last_event, "memory") != NULL);
        }
        if (phase >= 0)
            end(rig);
    }
    rig->options.memory_max = most;
    assert_int_equal(start(rig, 0), STORE_READY);
    assert_in_range(repaired(rig, FOOTERS), RECORDS - 2, RECORDS - 1);
    print_message("%u memory limits tried, %u were sufficient\n", tried, served);
    assert_true(ended > 3 && served > 3);
}

/* Overwrites an existing key, and retries while the store has no capacity. Returns the last
 * status. */
static int overwrite(struct rig *rig, uint32_t number, uint64_t version, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    int status = -EAGAIN;
    for (uint32_t i = 0; i < 20 && status == -EAGAIN; i++) {
        status = rig_put(rig, &key, T0 + version, number + version, len, false, NULL);
        rig_pass(rig, 10);
    }
    return status;
}

static uint32_t bitmap_count(const struct rig *rig)
{
    const struct manifest *manifest = &rig->store->shared.manifest;
    uint32_t count = 0;
    for (uint32_t i = 0; i < manifest->segments.count; i++)
        for (uint32_t k = 0; k < manifest_segment(manifest, i)->summary.count; k++)
            count += manifest_segment(manifest, i)->summary.entries[k].regions != NULL;
    return count;
}

/* A shard whose index fills its memory can restart with the same limit. With less memory it either
 * fails with an explanation, or accepts a new map and more than a segment of updates. The bitmaps
 * of the summaries take nothing from the last sixteenth of its memory. */
static void full_of_keys(void **state)
{
    enum { STEP = 256 << 10, UPDATES = 30, UPDATE_LEN = 100000 };
    struct rig *rig = *state;
    uint32_t keys = 0, served = 0, ended = 0, tight = 0;
    uint64_t epoch = 1;
    int status = 0;
    rig->options.commits_max = 1;
    rig->options.segment_bytes = 2u << 20;
    rig->options.memory_max = 40u << 20;
    rig_ready(rig);
    while (status == 0 || status == -EAGAIN) {
        struct rig_key key = rig_key(1, keys);
        status = rig_put(rig, &key, T0, keys, 10, false, NULL);
        keys += status == 0;
        if (status == -EAGAIN || keys % 1000 == 0)
            rig_run(rig);
    }
    assert_int_equal(status, KHO_EFULL);
    rig_run(rig);
    rig_stop(rig);
    end(rig);
    for (uint64_t memory = rig->options.memory_max; ended < 4; memory -= STEP) {
        rig->options.memory_max = memory;
        rig->last_event[0] = 0;
        if (start(rig, 0) != STORE_READY) {
            assert_non_null(strstr(rig->last_event, "raise --memory"));
            end(rig);
            ended++;
            continue;
        }
        assert_int_equal(ended, 0);
        served++;
        if (rig->env.memory_bytes > memory - memory / 16) {
            assert_int_equal(bitmap_count(rig), 0);
            tight++;
        }
        rig_map_build(rig, ++epoch, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        for (uint32_t i = 0; i < UPDATES; i++)
            assert_int_equal(overwrite(rig, i, epoch, UPDATE_LEN), 0);
        rig_stop(rig);
        end(rig);
    }
    print_message("%u keys, %u memory limits were sufficient\n", keys, served);
    assert_true(served > 0 && tight > 0);
}

/* If the index cannot allocate memory for durable commits, their records stay unacknowledged and
 * invisible. This is logged once, and the commits are applied when memory returns. */
static void apply_without_memory(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    assert_int_equal(put(rig, 1, LEN), 0);
    rig_run(rig);
    uint64_t durable = store_durable(rig->store);
    rig->hold_commits = true;
    for (uint32_t i = 100; i < 600; i++)
        assert_int_equal(put(rig, i, 100), 0);
    rig_run(rig);
    rig->last_event[0] = 0;
    none = true;
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(store_durable(rig->store), durable);
    assert_non_null(strstr(rig->last_event, "out of memory for the index"));
    rig->last_event[0] = 0;
    rig_pass(rig, 50);
    rig_pass(rig, 500);
    assert_int_equal(store_durable(rig->store), durable);
    assert_int_equal(rig->last_event[0], 0);
    none = false;
    rig_pass(rig, 500);
    assert_true(store_durable(rig->store) > durable);
    for (uint32_t i = 100; i < 600; i++)
        assert_int_equal(check(rig, i, 100), 0);
}

/* If the shard stops while commits wait for index memory, they are not acknowledged, but the next
 * startup finds them. If memory returns at the last moment, they are applied. */
static void apply_without_memory_at_shutdown(void **state)
{
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 2; which++) {
        rig_fini(rig);
        rig_init(rig);
        rig_ready(rig);
        rig->hold_commits = true;
        for (uint32_t i = 100; i < 1300; i++) {
            assert_int_equal(put(rig, i, 100), 0);
            if (i % 400 == 0)
                rig_run(rig);
        }
        rig_run(rig);
        assert_true(rig->held_count > 1);
        none = true;
        rig->hold_commits = false;
        rig_release(rig);
        uint64_t durable = store_durable(rig->store);
        assert_true(durable < store_sequence_accepted(rig->store));
        none = which == 0;
        rig_stop(rig);
        assert_int_equal(store_phase(rig->store), STORE_STOPPED);
        assert_int_equal(store_durable(rig->store) > durable, which == 1);
        if (which == 0)
            assert_non_null(strstr(rig->last_event, "the next start will recover them"));
        none = false;
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 100; i < 1300; i++)
            assert_int_equal(check(rig, i, 100), 0);
    }
}

/* If an allocation fails during writes, each record is either refused for lack of capacity or
 * survives a crash. */
static void writes(void **state)
{
    struct rig *rig = *state;
    uint32_t tried = 0, refused = 0;
    for (uint64_t n = 1; n < 40; n++) {
        uint32_t taken[24] = {0};
        rig_fini(rig);
        rig_init(rig);
        rig->options.segment_bytes = 16u << 20;
        rig_ready(rig);
        allocations = 0;
        fail_at = n;
        for (uint32_t i = 0; i < 24; i++) {
            uint32_t len = i % 12 == 0 ? 2200000 : i * 100;
            int status = put(rig, i, len);
            if (status == 0)
                taken[i] = 1;
            else
                refused++;
            assert_true(status == 0 || status == -EAGAIN || status == KHO_EFULL ||
                        status == KHO_ENOSPACE);
            if (i % 3 == 0)
                rig_run(rig);
        }
        rig_run(rig);
        bool fired = allocations >= n;
        fail_at = 0;
        rig_crash(rig);
        for (uint32_t i = 0; i < 24; i++)
            if (taken[i] != 0)
                assert_int_equal(check(rig, i, i % 12 == 0 ? 2200000 : i * 100), 0);
        tried++;
        if (!fired)
            break;
    }
    print_message("%u runs tried, %u records refused\n", tried, refused);
    assert_true(tried > 5 && refused > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(starts_from_footers, setup, teardown),
        cmocka_unit_test_setup_teardown(starts_from_blocks, setup, teardown),
        cmocka_unit_test_setup_teardown(starts_from_garbage, setup, teardown),
        cmocka_unit_test_setup_teardown(ever_less_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(full_of_keys, setup, teardown),
        cmocka_unit_test_setup_teardown(apply_without_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(apply_without_memory_at_shutdown, setup, teardown),
        cmocka_unit_test_setup_teardown(writes, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
