/* cached_store_test.c: a full cache keeps the records that are read, and never serves or keeps one
 * that has been replaced. The store runs on an in-memory disk, and has 15 times as much data as its
 * cache can hold. */
#include "node/base/env.h"
#include "tests/lib/node/overwrite_rig.h"

enum { RECORDS = 40000, LENGTH = 300, CACHE_BYTES = 1 << 20 };
/* The hot records take a third of the cache, but almost every block has one. */
enum { HOT = 800, HOT_STRIDE = RECORDS / HOT };
/* The blocks of this many neighbouring records take three quarters of the cache. */
enum { NEIGHBOURS = 1800 };

static int setup_filled(void **state)
{
    setup(state);
    struct rig *rig = *state;
    rig->options.cache_bytes_max = CACHE_BYTES;
    rig_ready(rig);
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + i, i, LENGTH, false, NULL), 0);
        if (i % 500 == 499)
            rig_run(rig);
    }
    return 0;
}

static struct cache *cache_of(const struct rig *rig)
{
    return rig->store->reader.cache;
}

/* Gets a record and checks it. Returns the number of disk reads that it took. */
static uint64_t get(struct rig *rig, uint32_t number)
{
    struct rig_key key = rig_key(1, number);
    uint64_t before = rig->store->reader.disk_reads;
    assert_int_equal(rig_check(rig, &key, T0 + number, number, LENGTH), 0);
    assert_in_range(cache_bytes(cache_of(rig)), 0, CACHE_BYTES);
    return rig->store->reader.disk_reads - before;
}

/* Gets each hot record once, always in the same order. Returns the number of disk reads. */
static uint64_t get_hot(struct rig *rig)
{
    uint64_t disk_reads = 0;
    for (uint32_t i = 0; i < HOT; i++)
        disk_reads += get(rig, i * 331 % HOT * HOT_STRIDE);
    return disk_reads;
}

/* Gets `count` random records among the first `range`. Returns the number of disk reads. */
static uint64_t get_random(struct rig *rig, uint32_t range, uint32_t count)
{
    uint64_t disk_reads = 0;
    for (uint32_t i = 0; i < count; i++)
        disk_reads += get(rig, (uint32_t)kho_random_below(&rig->env.random, range));
    return disk_reads;
}

static void warm_up(struct rig *rig)
{
    for (int round = 0; round < 10; round++)
        get_hot(rig);
    assert_int_equal(get_hot(rig), 0);
}

/* Reads a record as a listing does. Returns the number of disk reads that it took. */
static uint64_t list(struct rig *rig, uint32_t number)
{
    struct rig_key key = rig_key(1, number);
    struct store_read read = {
        .collection = 1, .partition = key.partition, .hash = key.hash, .sequential = true};
    struct store_done done;
    uint64_t before = rig->store->reader.disk_reads;
    if (!store_read(rig->store, &read, rig->now)) {
        rig_run(rig);
        assert_true(store_next_done(rig->store, &done));
    }
    assert_int_equal(read.state, WIRE_PRESENT);
    store_read_end(rig->store, &read);
    return rig->store->reader.disk_reads - before;
}

/* Hot records that are scattered over all blocks are served from memory, even if they are read in a
 * loop, and even if the cache was full of other records before. */
static void test_scattered_hot_records(void **state)
{
    struct rig *rig = *state;
    get_random(rig, RECORDS, 3000);
    warm_up(rig);

    uint64_t before = rig_stat(rig, STAT_cache_record_hits);
    assert_int_equal(get_hot(rig), 0);
    assert_in_range(rig_stat(rig, STAT_cache_record_hits) - before, HOT * 9 / 10, HOT);
    assert_in_range(rig_stat(rig, STAT_cache_record_bytes), HOT * LENGTH,
                    rig_stat(rig, STAT_cache_bytes));
}

/* While the cache has room for blocks, it keeps no single records. */
static void test_data_that_fits(void **state)
{
    struct rig *rig = *state;
    get_random(rig, NEIGHBOURS, 2000);
    assert_int_equal(get_random(rig, NEIGHBOURS, 2000), 0);
    assert_int_equal(rig_stat(rig, STAT_cache_record_bytes), 0);
}

/* The hot records survive a listing of all records, and gets of many others. */
static void test_scans(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);

    for (uint32_t i = 0; i < RECORDS; i++)
        list(rig, i);
    assert_in_range(get_hot(rig), 0, HOT / 20);

    for (uint32_t i = 0; i < RECORDS / 4; i++)
        get(rig, i * 7919 % RECORDS);
    assert_in_range(get_hot(rig), 0, HOT / 20);
}

/* Uniform reads leave the cache to the blocks, even beside one very hot record. */
static void test_uniform_reads(void **state)
{
    struct rig *rig = *state;
    for (uint32_t i = 0; i < 10000; i++) {
        get_random(rig, 3 * NEIGHBOURS, 1);
        get(rig, RECORDS - 1);
        assert_in_range(cache_record_bytes(cache_of(rig)), 0, CACHE_BYTES / 8);
    }
    assert_true(rig_stat(rig, STAT_cache_record_hits) > 5000);
}

/* Hot records whose blocks were cached while there was room do not keep those blocks for ever. */
static void test_hot_records_leave_their_blocks(void **state)
{
    enum { FEW = 20 };
    struct rig *rig = *state;
    uint64_t record_hits = 0;
    for (int round = 0; round < 200; round++) {
        uint64_t before = rig->store->reader.record_hits;
        for (uint32_t i = 0; i < FEW; i++)
            get(rig, i * (RECORDS / FEW));
        record_hits = rig->store->reader.record_hits - before;
        get_random(rig, RECORDS, round < 3 ? 0 : 40);
    }
    assert_in_range(record_hits, FEW * 3 / 4, FEW);
}

/* If the gets turn to neighbouring records, the blocks get the memory back. */
static void test_neighbours_after_hot_records(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);
    assert_true(cache_record_bytes(cache_of(rig)) > CACHE_BYTES / 3);

    assert_in_range(get_random(rig, NEIGHBOURS, 5000), 1, NEIGHBOURS / 2);
    assert_int_equal(get_random(rig, NEIGHBOURS, 2000), 0);
}

/* So they do if listings keep returning to the same blocks. */
static void test_listings_after_hot_records(void **state)
{
    struct rig *rig = *state;
    uint64_t disk_reads = 0;
    warm_up(rig);

    for (int round = 0; round < 10; round++) {
        disk_reads = 0;
        for (uint32_t i = 0; i < NEIGHBOURS; i++)
            disk_reads += list(rig, i * 331 % NEIGHBOURS);
    }
    assert_int_equal(disk_reads, 0);
}

/* A get returns the new version of a cached record that was overwritten or deleted. */
static void test_overwritten_and_deleted(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);

    for (uint32_t i = 0; i < HOT; i++) {
        struct rig_key key = rig_key(1, i * HOT_STRIDE);
        uint32_t len = i % 2 == 0 ? LENGTH : RIG_TOMBSTONE;
        assert_int_equal(rig_put(rig, &key, T0 + RECORDS + i, RECORDS + i, len, false, NULL), 0);
        rig_run(rig);
        for (int again = 0; again < 2; again++)
            assert_int_equal(rig_check(rig, &key, T0 + RECORDS + i, RECORDS + i, len), 0);
    }
}

/* A get for another key with the same hash never receives the cached record. */
static void test_colliding_key(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);

    for (uint32_t i = 0; i < 20; i++) {
        struct rig_key key = rig_key(1, i * HOT_STRIDE);
        key.key[0] ^= 1;
        assert_int_equal(rig_check(rig, &key, T0, 0, LENGTH), KHO_ECOLLISION);
    }
}

/* Returns true if any set has a part of the record's value, even in its free space. */
static bool sets_contain(const struct record_cache *records, uint32_t number)
{
    uint8_t *value = rig_value(number, 64);
    bool found = false;
    for (uint32_t i = 0; i < records->set_count; i++)
        found = found || memmem(records->sets[i], records->set_bytes, value + 40, 16) != NULL;
    free(value);
    return found;
}

static uint32_t hot_records_in_memory(const struct rig *rig)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < HOT; i++)
        count += sets_contain(cache_records(cache_of(rig)), i * HOT_STRIDE);
    return count;
}

/* Once compaction has reclaimed the segments of deleted records, the cache has no byte of them. */
static void test_records_end_with_their_segments(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);
    assert_true(hot_records_in_memory(rig) > HOT / 2);

    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + RECORDS + i, 0, RIG_TOMBSTONE, false, NULL), 0);
        if (i % 500 == 499)
            rig_run(rig);
    }
    enable_compaction(rig);
    settle(rig);

    assert_true(cache_records(cache_of(rig))->set_count > 0);
    assert_int_equal(hot_records_in_memory(rig), 0);
}

/* Compacts all segments, as an erasure does. */
static void recompact(struct rig *rig)
{
    struct store_boundary boundary;
    assert_int_equal(store_boundary_begin(rig->store, KHO_ALL, &boundary), 0);
    while (store_boundary_advance(rig->store, &boundary, rig->now) != 0)
        rig_run(rig);
    for (int i = 0; recompaction_progress(&rig->store->shared) < boundary.segment; i++) {
        assert_in_range(i, 0, 10000);
        rig_pass(rig, 20);
    }
}

/* The hot records stay in memory when compaction moves them, but not when they are erased. */
static void test_records_follow_their_copies(void **state)
{
    struct rig *rig = *state;
    enable_compaction(rig);
    warm_up(rig);
    uint32_t cached = hot_records_in_memory(rig);
    recompact(rig);
    assert_int_equal(hot_records_in_memory(rig), cached);
    assert_in_range(get_hot(rig), 0, HOT / 10);

    for (uint32_t i = 0; i < HOT; i++) {
        struct rig_key key = rig_key(1, i * HOT_STRIDE);
        assert_int_equal(rig_put(rig, &key, T0 + RECORDS, 0, RIG_TOMBSTONE, false, NULL), 0);
    }
    recompact(rig);
    assert_int_equal(hot_records_in_memory(rig), 0);
}

/* The single records give their memory up if the rest of the shard needs it. */
static void test_memory_is_given_back(void **state)
{
    struct rig *rig = *state;
    warm_up(rig);

    /* The cache may keep 1/32 of the limit, so this one leaves it a quarter of its size. */
    uint64_t memory_max = rig->env.memory_max;
    rig->env.memory_max = 32 * (CACHE_BYTES / 4);
    while (cache_shrink(cache_of(rig)))
        ;
    assert_in_range(cache_bytes(cache_of(rig)), 1, CACHE_BYTES / 4);

    rig->env.memory_max = memory_max;
    get_hot(rig);
}

int main(void)
{
#define CACHE_TEST(name) cmocka_unit_test_setup_teardown(name, setup_filled, teardown)
    const struct CMUnitTest tests[] = {
        CACHE_TEST(test_scattered_hot_records),
        CACHE_TEST(test_data_that_fits),
        CACHE_TEST(test_scans),
        CACHE_TEST(test_uniform_reads),
        CACHE_TEST(test_hot_records_leave_their_blocks),
        CACHE_TEST(test_neighbours_after_hot_records),
        CACHE_TEST(test_listings_after_hot_records),
        CACHE_TEST(test_overwritten_and_deleted),
        CACHE_TEST(test_colliding_key),
        CACHE_TEST(test_records_end_with_their_segments),
        CACHE_TEST(test_records_follow_their_copies),
        CACHE_TEST(test_memory_is_given_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
