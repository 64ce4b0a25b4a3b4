/* reader_test.c: tests many concurrent reads through the store's interface, on an in-memory disk.
 * Adjacent blocks are fetched with one disk read, and a corrupt block among them affects only its
 * own records. The test counts calls of index_scan() with the linker's --wrap option. */
#include "tests/lib/node/store_rig.h"
#include "tests/lib/unit.h"

#include "node/store/format/block.h"
#include "node/store/index/index.h"
#include "node/store/store_internal.h"

#include <errno.h>

enum { READS = 240, LENGTH = 300, BLOCKS_MAX = 64 };

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

static uint32_t scans; /* Number of index scans. */

typedef bool (*scan_each)(void *arg, uint32_t collection, uint32_t partition,
                          struct index_entry *entry);
void __real_index_scan(struct index *index, uint32_t collection, uint32_t partition, scan_each each,
                       void *arg);
void __wrap_index_scan(struct index *index, uint32_t collection, uint32_t partition, scan_each each,
                       void *arg);
void __wrap_index_scan(struct index *index, uint32_t collection, uint32_t partition, scan_each each,
                       void *arg)
{
    scans++;
    __real_index_scan(index, collection, partition, each, arg);
}

struct fixture {
    struct rig rig;
    struct rig_key keys[READS];
    struct store_read reads[READS];
    uint64_t blocks[BLOCKS_MAX]; /* Offsets in segment 1. */
    uint32_t block_count;
};

/* Finds the offsets of the blocks in segment 1. */
static void blocks_find(struct fixture *s)
{
    const struct inode *file = memory_disk_file(&s->rig.disk, FILE_SEGMENT, 1);
    s->block_count = 0;
    for (uint64_t at = 0; at + BLOCK_HEADER <= file->used; at += BLOCK_ALIGN)
        if (kho_load32(file->data + at) == BLOCK_MAGIC) {
            assert_true(s->block_count < BLOCKS_MAX);
            s->blocks[s->block_count++] = at;
        }
}

/* Creates a store with READS small records in one commit, and an empty cache. */
static int setup(void **state)
{
    struct fixture *s = calloc(1, sizeof *s);
    assert_non_null(s);
    rig_init(&s->rig);
    rig_ready(&s->rig);
    for (uint32_t i = 0; i < READS; i++) {
        s->keys[i] = rig_key(1, i);
        assert_int_equal(rig_put(&s->rig, &s->keys[i], T0 + i, i, LENGTH, false, NULL), 0);
    }
    rig_run(&s->rig);
    rig_crash(&s->rig);
    blocks_find(s);
    assert_true(s->block_count >= 4);
    *state = s;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *s = *state;
    rig_fini(&s->rig);
    free(s);
    return 0;
}

static struct store_read *read_prepare(struct fixture *s, uint32_t i)
{
    s->reads[i] = (struct store_read){.collection = 1,
                                      .partition = s->keys[i].partition,
                                      .hash = s->keys[i].hash,
                                      .key = s->keys[i].key,
                                      .key_len = s->keys[i].key_len};
    return &s->reads[i];
}

static uint64_t stat_of(struct fixture *s, enum wire_stat stat)
{
    uint64_t stats[STAT_COUNT] = {0};
    store_stats(s->rig.store, stats);
    return stats[stat];
}

/* Starts all reads in an order that differs from the disk order, and runs until they have
 * completed. */
static void read_all(struct fixture *s)
{
    struct store_done done;
    uint32_t ended = 0;
    for (uint32_t i = 0; i < READS; i++)
        ended += store_read(s->rig.store, read_prepare(s, i * 77 % READS), s->rig.now);
    rig_run(&s->rig);
    while (store_next_done(s->rig.store, &done))
        ended++;
    assert_int_equal(ended, READS);
    assert_int_equal(s->rig.store->reader.pending, 0);
}

static void end_all(struct fixture *s)
{
    for (uint32_t i = 0; i < READS; i++)
        store_read_end(s->rig.store, &s->reads[i]);
}

/* Returns the number of records that were read correctly. Asserts that the other reads have
 * `status` and report the right version. */
static uint32_t count_right(struct fixture *s, int status)
{
    uint32_t right = 0;
    for (uint32_t i = 0; i < READS; i++) {
        const struct store_read *read = &s->reads[i];
        if (read->status != 0) {
            assert_int_equal(read->status, status);
            assert_int_equal(read->state, WIRE_VALUE_UNKNOWN);
            assert_int_equal(read->record.version.counter, T0 + i);
            continue;
        }
        assert_int_equal(read->state, WIRE_PRESENT);
        assert_int_equal(read->record.version.counter, T0 + i);
        assert_memory_equal(read->record.key, s->keys[i].key, s->keys[i].key_len);
        assert_true(record_value_matches(&read->record));
        right++;
    }
    return right;
}

/* Adjacent blocks are fetched with one disk read and are then cached. */
static void neighbours(void **state)
{
    struct fixture *s = *state;
    uint64_t before = stat_of(s, STAT_disk_reads);
    read_all(s);
    assert_int_equal(count_right(s, 0), READS);
    end_all(s);
    assert_int_equal(stat_of(s, STAT_disk_reads) - before, 1);
    for (uint32_t i = 0; i < READS; i += STORE_LOOKUP_BATCH) {
        uint32_t count = (uint32_t)kho_min(STORE_LOOKUP_BATCH, READS - i);
        for (uint32_t k = 0; k < count; k++)
            read_prepare(s, i + k);
        uint32_t done = store_read_cached(s->rig.store, &s->reads[i], count);
        assert_int_equal(done, UINT32_MAX >> (32 - count));
    }
    assert_int_equal(count_right(s, 0), READS);
    end_all(s);
    assert_int_equal(stat_of(s, STAT_disk_reads) - before, 1);
}

/* A bit flip within a merged read affects only the records of its block. */
static void damaged_among_neighbours(void **state)
{
    struct fixture *s = *state;
    struct inode *file = memory_disk_file(&s->rig.disk, FILE_SEGMENT, 1);
    memory_disk_flip(file, s->blocks[2] + BLOCK_HEADER + 100, 1);
    uint32_t lost = kho_load32(file->data + s->blocks[2] + 80);
    read_all(s);
    assert_int_equal(count_right(s, KHO_EDAMAGED), READS - lost);
    end_all(s);
    assert_int_equal(stat_of(s, STAT_damaged_blocks), 1);
    assert_int_equal(stat_of(s, STAT_damaged_values), lost);
}

/* Corrupt blocks that are found together cause only one scan of the index, which is expensive. */
static void damaged_together(void **state)
{
    struct fixture *s = *state;
    struct inode *file = memory_disk_file(&s->rig.disk, FILE_SEGMENT, 1);
    uint32_t lost = 0;
    for (uint32_t i = 1; i < s->block_count; i++) {
        memory_disk_flip(file, s->blocks[i] + BLOCK_HEADER + 100, 1);
        lost += kho_load32(file->data + s->blocks[i] + 80);
    }
    scans = 0;
    read_all(s);
    assert_int_equal(scans, 1);
    assert_int_equal(count_right(s, KHO_EDAMAGED), READS - lost);
    end_all(s);
    assert_int_equal(stat_of(s, STAT_damaged_blocks), s->block_count - 1);
    assert_int_equal(stat_of(s, STAT_damaged_values), lost);
}

/* Returns the number of records in the blocks that overlap the sector. */
static uint32_t records_in(struct fixture *s, uint64_t sector)
{
    const struct inode *file = memory_disk_file(&s->rig.disk, FILE_SEGMENT, 1);
    uint64_t alignment = s->rig.options.alignment;
    uint32_t records = 0;
    for (uint32_t i = 0; i < s->block_count; i++) {
        const uint8_t *header = file->data + s->blocks[i];
        if (s->blocks[i] < sector + alignment &&
            s->blocks[i] + BLOCK_HEADER + kho_load32(header + 76) > sector)
            records += kho_load32(header + 80);
    }
    return records;
}

/* An unreadable sector affects only the blocks that overlap it. The merged read is retried block by
 * block, and finally with each block's exact length. */
static void unreadable_among_neighbours(void **state)
{
    struct fixture *s = *state;
    uint32_t sectors = 0;
    uint64_t alignment = s->rig.options.alignment;
    uint64_t at = s->blocks[0] & ~(alignment - 1);
    for (uint32_t lost; (lost = records_in(s, at)) > 0; at += alignment, sectors++) {
        s->rig.disk.bad_segment = 1;
        s->rig.disk.bad_from = at + 100;
        s->rig.disk.bad_to = at + 101;
        read_all(s);
        assert_int_equal(count_right(s, -EIO), READS - lost);
        end_all(s);
        s->rig.disk.bad_segment = 0;
        assert_int_equal(teardown(state), 0);
        assert_int_equal(setup(state), 0);
        s = *state;
    }
    assert_true(sectors > 10);
}

/* store_read_cached() completes only the reads of absent or cached records, and does not start the
 * others. */
static void cached_only(void **state)
{
    struct fixture *s = *state;
    struct store_done done;
    assert_false(store_read(s->rig.store, read_prepare(s, 0), s->rig.now));
    rig_run(&s->rig);
    assert_true(store_next_done(s->rig.store, &done));
    store_read_end(s->rig.store, &s->reads[0]);
    read_prepare(s, 0);
    read_prepare(s, 1);
    s->reads[1].hash.high ^= 1;
    s->reads[2] = *read_prepare(s, READS - 1);
    assert_int_equal(store_read_cached(s->rig.store, s->reads, 3), 3);
    assert_int_equal(s->reads[0].state, WIRE_PRESENT);
    assert_int_equal(s->reads[1].state, WIRE_ABSENT);
    assert_int_equal(s->reads[1].status, 0);
    assert_int_equal(s->rig.store->reader.pending, 0);
    store_read_end(s->rig.store, &s->reads[0]);
    store_read_end(s->rig.store, &s->reads[1]);
}

/* Reads return correct values while nearby records are being overwritten. */
static void written_meanwhile(void **state)
{
    struct fixture *s = *state;
    struct store_done done;
    for (uint32_t round = 0; round < 20; round++) {
        uint32_t ended = 0;
        for (uint32_t i = round % 3; i < READS; i += 3) {
            assert_int_equal(rig_put(&s->rig, &s->keys[i], T0 + (round + 1) * 1000 + i, i + round,
                                     LENGTH / 2 + round, false, NULL),
                             0);
            if (i % 30 == 0)
                store_step_end(s->rig.store, s->rig.now);
        }
        for (uint32_t i = 0; i < READS; i++)
            ended += store_read(s->rig.store, read_prepare(s, i), s->rig.now);
        rig_run(&s->rig);
        while (store_next_done(s->rig.store, &done))
            ended++;
        assert_int_equal(ended, READS);
        for (uint32_t i = 0; i < READS; i++) {
            assert_int_equal(s->reads[i].status, 0);
            assert_true(record_value_matches(&s->reads[i].record));
        }
        end_all(s);
    }
}

static void sweeps_end(struct fixture *s, bool others)
{
    struct shard_env *env = &s->rig.env;
    struct store_done done;
    uint32_t right = 0;
    uint64_t max = env->memory_max;
    env->memory_max = env->memory_bytes;
    for (uint32_t i = 0; i < READS; i++) {
        struct store_read *read = read_prepare(s, i);
        read->sequential = !others || i % 2 == 0;
        read->status = 1;
        assert_false(store_read(s->rig.store, read, s->rig.now));
    }
    rig_run(&s->rig);
    while (store_next_done(s->rig.store, &done))
        right += done.read->status == 0;
    assert_in_range(right, 1, READS - 1);
    for (uint32_t i = 0; i < READS; i += 2)
        assert_true(s->reads[i].status == 0 || s->reads[i].status == -ENOMEM);
    for (uint32_t i = 0; i < READS; i++)
        if (s->reads[i].status != 1)
            store_read_end(s->rig.store, &s->reads[i]);
    env->memory_max = max;
    rig_pass(&s->rig, 2000);
    while (store_next_done(s->rig.store, &done))
        store_read_end(s->rig.store, done.read);
    assert_int_equal(s->rig.store->reader.pending, 0);
}

/* Without free memory, all reads share one reserved page, which a read holds until its caller
 * releases it. The reads of a listing then fail instead of waiting, even among other reads that do
 * wait. A listing could otherwise deadlock by waiting for the page that it holds itself. */
static void sweeps_never_wait(void **state)
{
    struct fixture *s = *state;
    for (uint32_t others = 0; others < 2; others++) {
        sweeps_end(s, others == 1);
        rig_kill(&s->rig); /* Restart to empty the cache. */
    }
}

/* Ordinary reads wait if there is no free memory. They resume as soon as any memory is freed, and
 * do not wait for the reserved page, which another read may hold much longer. */
static void memory_comes_back(void **state)
{
    struct fixture *s = *state;
    struct shard_env *env = &s->rig.env;
    struct store_done done;
    uint64_t max = env->memory_max;
    const size_t much = 4u << 20;
    void *taken = env_allocate(env, much, 0);
    assert_non_null(taken);
    env->memory_max = env->memory_bytes;
    for (uint32_t i = 0; i < READS; i++)
        assert_false(store_read(s->rig.store, read_prepare(s, i), s->rig.now));
    rig_run(&s->rig);
    uint32_t ended = 0;
    while (store_next_done(s->rig.store, &done))
        ended++;
    assert_in_range(ended, 1, READS - 1);
    env_release(env, taken, much);
    rig_pass(&s->rig, 2000);
    while (store_next_done(s->rig.store, &done))
        ended++;
    assert_int_equal(ended, READS);
    assert_int_equal(count_right(s, 0), READS);
    end_all(s);
    env->memory_max = max;
}

/* Without free memory, large values are read one at a time into a reserved buffer. A slow consumer
 * delays other large reads but no small ones. */
static void behind_a_large_one(void **state)
{
    enum { LARGE_LENGTH = 2 << 20, LEFT = 3 << 19 };
    struct fixture *s = *state;
    struct shard_env *env = &s->rig.env;
    struct store_read large[2];
    struct store_done done;
    for (uint32_t i = 0; i < 2; i++) {
        struct rig_key *key = &s->keys[i];
        *key = rig_key(1, READS + i);
        assert_int_equal(rig_put(&s->rig, key, T0 + i, i, LARGE_LENGTH, false, NULL), 0);
        rig_run(&s->rig);
    }
    env->memory_max = env->memory_bytes + LEFT;
    for (uint32_t i = 0; i < 2; i++) {
        large[i] = *read_prepare(s, i);
        assert_false(store_read(s->rig.store, &large[i], s->rig.now));
        rig_run(&s->rig);
        assert_int_equal(store_next_done(s->rig.store, &done), i == 0);
    }
    assert_false(store_read(s->rig.store, read_prepare(s, READS - 1), s->rig.now));
    rig_run(&s->rig);
    assert_true(store_next_done(s->rig.store, &done));
    assert_ptr_equal(done.read, &s->reads[READS - 1]);
    assert_int_equal(done.read->status, 0);
    store_read_end(s->rig.store, done.read);
    assert_false(store_next_done(s->rig.store, &done));
    store_read_end(s->rig.store, &large[0]);
    rig_run(&s->rig);
    assert_true(store_next_done(s->rig.store, &done));
    assert_ptr_equal(done.read, &large[1]);
    assert_int_equal(done.read->status, 0);
    assert_int_equal(done.read->record.raw_len, LARGE_LENGTH);
    store_read_end(s->rig.store, &large[1]);
}

/* A read for another key with the same hash never gets the stored record. A client can repeat such
 * a read, so only the first few are logged. */
static void collisions(void **state)
{
    struct fixture *s = *state;
    uint32_t logged = 0;
    read_all(s);
    end_all(s);
    for (uint32_t i = 0; i < 100; i++) {
        struct store_read *read = read_prepare(s, 10);
        read->key = s->keys[11].key;
        assert_true(store_read(s->rig.store, read, s->rig.now));
        assert_int_equal(read->status, KHO_ECOLLISION);
        store_read_end(s->rig.store, read);
        s->rig.last_event[0] = '\0';
        rig_run(&s->rig);
        logged += strstr(s->rig.last_event, "share the hash") != NULL;
    }
    assert_int_equal(logged, 16);
}

/* Reads one record, and returns the number of disk reads that it took. */
static uint64_t disk_reads_for(struct fixture *s, uint32_t i)
{
    uint64_t before = stat_of(s, STAT_disk_reads);
    assert_int_equal(rig_check(&s->rig, &s->keys[i], T0 + i, i, LENGTH), 0);
    return stat_of(s, STAT_disk_reads) - before;
}

/* A full cache keeps a block once it has been read twice, or for several records at once. */
static void full_cache(void **state)
{
    struct fixture *s = *state;
    struct reader *reader = &s->rig.store->reader;
    cache_destroy(reader->cache);
    assert_int_equal(cache_create(&s->rig.env, 1, &reader->cache), 0);
    assert_int_equal(disk_reads_for(s, 0), 1);
    assert_int_equal(cache_bytes(reader->cache), 0);
    assert_int_equal(disk_reads_for(s, 1), 1);
    assert_int_equal(disk_reads_for(s, 2), 0);
    read_all(s);
    end_all(s);
    assert_int_equal(disk_reads_for(s, READS - 1), 0);
}

int main(void)
{
#define READ_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        READ_TEST(neighbours),         READ_TEST(damaged_among_neighbours),
        READ_TEST(damaged_together),   READ_TEST(unreadable_among_neighbours),
        READ_TEST(cached_only),        READ_TEST(written_meanwhile),
        READ_TEST(behind_a_large_one), READ_TEST(sweeps_never_wait),
        READ_TEST(memory_comes_back),  READ_TEST(collisions),
        READ_TEST(full_cache),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
