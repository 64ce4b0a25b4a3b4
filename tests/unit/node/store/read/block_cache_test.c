/* block_cache_test.c: tests the block cache's memory limits, pinning and eviction. */
#include <internal/base/quantities.h>

#include "node/base/env.h"
#include "node/store/format/location.h"
#include "node/store/read/block_cache.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { BLOCK = 1000, PINS_MAX = 8, LOCATIONS = 300 };

/* Sets byte i to `location` + i. That pattern repeats after 256 bytes, so the rest is copied. */
static void block_fill(struct cache_block *block, uint64_t location)
{
    for (uint32_t i = 0; i < kho_min(block->data_bytes, 256); i++)
        block->data[i] = (uint8_t)(location + i);
    for (uint32_t at = 256; at < block->data_bytes; at *= 2)
        memcpy(block->data + at, block->data, kho_min(at, block->data_bytes - at));
}

static void assert_block_holds(const struct cache_block *block, uint64_t location)
{
    assert_int_equal(block->location, location);
    for (uint32_t i = 0; i < block->data_bytes; i += 97)
        assert_int_equal(block->data[i], (uint8_t)(location + i));
}

/* Reads a block through the cache, as the store does. Returns true on a hit. */
static bool touch(struct cache *cache, uint64_t location)
{
    struct cache_block *block = cache_get(cache, location, false);
    bool hit = block != NULL;
    if (!hit) {
        block = cache_add(cache, location, BLOCK);
        assert_non_null(block);
        block_fill(block, location);
        cache_publish(cache, block);
    }
    assert_block_holds(block, location);
    cache_unpin(cache, block);
    return hit;
}

/* Under random use, every block has the right contents, only pinned blocks exceed the limit, and no
 * memory leaks. */
static void test_random_use(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 4; seed++) {
        struct shard_env env;
        struct kho_random random;
        struct cache *cache;
        struct cache_block *pinned[PINS_MAX] = {0};
        uint64_t locations[PINS_MAX] = {0};
        uint64_t bound = 40 * (BLOCK + sizeof(struct cache_block));
        env_init(&env, UINT64_MAX, seed);
        kho_random_init(&random, seed);
        assert_int_equal(cache_create(&env, bound, &cache), 0);
        uint64_t fixed = env.memory_bytes;
        for (unsigned i = 0; i < 20000; i++) {
            uint64_t location = kho_random_below(&random, LOCATIONS);
            uint64_t at = kho_random_below(&random, PINS_MAX);
            switch (kho_random_below(&random, 8)) {
            case 0:
                cache_invalidate(cache, location);
                assert_null(cache_get(cache, location, false));
                break;
            case 1:
                if (pinned[at] != NULL) {
                    assert_block_holds(pinned[at], locations[at]);
                    cache_unpin(cache, pinned[at]);
                }
                pinned[at] = cache_get(cache, location, false);
                locations[at] = location;
                break;
            case 2:
                /* A block may be pinned but never published, if two readers race or if it is
                 * corrupt. */
                if (pinned[at] != NULL)
                    break;
                pinned[at] =
                    cache_add(cache, location, 1 + (uint32_t)kho_random_below(&random, BLOCK));
                assert_non_null(pinned[at]);
                locations[at] = location;
                block_fill(pinned[at], location);
                if (kho_random_below(&random, 2) == 0)
                    cache_publish(cache, pinned[at]);
                break;
            default:
                touch(cache, location);
            }
            assert_true(cache_bytes(cache) <=
                        bound + PINS_MAX * (BLOCK + sizeof(struct cache_block)));
            assert_int_equal(env.memory_bytes, fixed + cache_bytes(cache));
        }
        for (unsigned i = 0; i < PINS_MAX / 2; i++)
            if (pinned[i] != NULL)
                cache_unpin(cache, pinned[i]);
        cache_destroy(cache); /* Some blocks are still pinned, as in a simulated crash. */
        assert_int_equal(env.memory_bytes, 0);
    }
}

/* A scan that reads many blocks once each does not evict frequently used blocks. */
static void test_scan_resistance(void **state)
{
    (void)state;
    struct shard_env env;
    struct cache *cache;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(cache_create(&env, 100 * (BLOCK + sizeof(struct cache_block)), &cache), 0);
    for (unsigned round = 0; round < 4; round++)
        for (uint64_t location = 0; location < 50; location++)
            touch(cache, location);
    for (uint64_t location = 1000; location < 5000; location++)
        touch(cache, location);
    unsigned hits = 0;
    for (uint64_t location = 0; location < 50; location++)
        hits += touch(cache, location);
    assert_int_equal(hits, 50);
    cache_destroy(cache);
}

/* Reading each block many times in a row does not evict frequently used blocks, whether or not the
 * reads are marked as a scan. */
static void test_sweep_of_neighbours(void **state)
{
    (void)state;
    for (int sweep = 0; sweep < 2; sweep++) {
        struct shard_env env;
        struct cache *cache;
        uint64_t bound = 100 * (BLOCK + sizeof(struct cache_block));
        env_init(&env, UINT64_MAX, 1);
        assert_int_equal(cache_create(&env, bound, &cache), 0);
        for (unsigned round = 0; round < 4; round++)
            for (uint64_t location = 0; location < 50; location++)
                touch(cache, location);
        for (uint64_t location = 1000; location < 5000; location++) {
            touch(cache, location);
            for (unsigned i = 0; i < 30; i++)
                cache_unpin(cache, cache_get(cache, location, sweep != 0));
        }
        unsigned hits = 0;
        for (uint64_t location = 0; location < 50; location++)
            hits += touch(cache, location);
        assert_int_equal(hits, 50);
        cache_destroy(cache);
    }
}

static void shrink_all(struct cache *cache)
{
    uint64_t before;
    do {
        before = cache_bytes(cache);
        cache_shrink(cache);
    } while (cache_bytes(cache) < before);
}

/* The cache uses free memory except for a reserve, and shrinks to its minimum size as other users
 * grow. */
static void test_memory_shared(void **state)
{
    (void)state;
    enum { ALL = 64 * MIB, LEFT = 24 * MIB, LEAST = ALL / 32 };
    struct shard_env env;
    struct cache *cache;
    env_init(&env, ALL, 1);
    assert_int_equal(cache_create(&env, ALL, &cache), 0);
    for (uint64_t others = 0; others <= ALL - 3 * MIB; others += 5 * MIB) {
        shrink_all(cache);
        for (uint64_t location = 0; location < ALL / BLOCK; location++)
            touch(cache, location);
        if (others + LEFT + LEAST <= ALL) {
            assert_true(env.memory_bytes + LEFT <= ALL);
            assert_true(env.memory_bytes + LEFT > ALL - 4 * BLOCK || cache_bytes(cache) > LEAST);
        }
        assert_true(cache_bytes(cache) > LEAST / 2);
        assert_true(env.memory_bytes <= ALL);
        env.memory_bytes += 5 * MIB;
    }
    /* Pretend that all memory outside the cached blocks has been freed. */
    env.memory_bytes = cache_bytes(cache);
    shrink_all(cache);
    for (uint64_t location = 0; location < ALL / BLOCK; location++)
        touch(cache, location);
    assert_true(cache_bytes(cache) > ALL / 2);
    env.memory_bytes += ALL;
    cache_destroy(cache);
}

/* When memory is short, the cache evicts unpinned blocks before it refuses a new one. */
static void test_memory_short(void **state)
{
    (void)state;
    enum { LEAST = (64 << 20) / 32, PINS = LEAST / BLOCK + 100 };
    static struct cache_block *pinned[PINS];
    struct shard_env env;
    struct cache *cache;
    env_init(&env, 64 << 20, 1);
    assert_int_equal(cache_create(&env, 32 << 20, &cache), 0);
    uint64_t taken = env.memory_max / 32 * 29 - env.memory_bytes;
    env.memory_bytes += taken;
    for (uint64_t location = 0; location < 5000; location++)
        touch(cache, location);
    assert_true(env.memory_bytes <= env.memory_max);
    unsigned count = 0;
    while (count < PINS && (pinned[count] = cache_add(cache, 10000 + count, BLOCK)) != NULL) {
        block_fill(pinned[count], 10000 + count);
        cache_publish(cache, pinned[count]);
        count++;
    }
    assert_true(count > 10 && count < PINS);
    for (unsigned i = 0; i < count; i++) {
        assert_block_holds(pinned[i], 10000 + i);
        cache_unpin(cache, pinned[i]);
    }
    assert_non_null(pinned[0] = cache_add(cache, 50000, BLOCK));
    cache_unpin(cache, pinned[0]);
    cache_destroy(cache);
    assert_int_equal(env.memory_bytes, taken);
}

/* An invalidated block stays readable while it is pinned but cannot be found. Reading its location
 * again creates a new block. */
static void test_invalidate_while_pinned(void **state)
{
    (void)state;
    struct shard_env env;
    struct cache *cache;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(cache_create(&env, 1 << 20, &cache), 0);
    touch(cache, 7);
    struct cache_block *old = cache_get(cache, 7, false);
    assert_non_null(old);
    cache_invalidate(cache, 7);
    assert_null(cache_get(cache, 7, false));
    assert_block_holds(old, 7);
    assert_false(touch(cache, 7));
    struct cache_block *new = cache_get(cache, 7, false);
    assert_non_null(new);
    assert_ptr_not_equal(new, old);
    cache_unpin(cache, old);
    cache_unpin(cache, new);
    assert_true(touch(cache, 7));
    cache_destroy(cache);
    assert_int_equal(env.memory_bytes, 0);
}

/* A cache admits every block while it has space. Once it is full, it admits a block on its second
 * use. Such a block is not yet a frequently used one, so a scan evicts it. */
static void test_admission(void **state)
{
    (void)state;
    struct shard_env env;
    struct cache *cache;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(cache_create(&env, 100 * (BLOCK + sizeof(struct cache_block)), &cache), 0);
    for (uint64_t location = 0; location < 100; location++) {
        assert_true(location > 90 || cache_admit(cache, location));
        touch(cache, location);
    }
    assert_false(cache_admit(cache, 500));
    assert_true(cache_admit(cache, 500));
    assert_false(touch(cache, 500));
    assert_true(cache_admit(cache, 0)); /* It was evicted just now. */
    for (uint64_t location = 1000; location < 1200; location++)
        touch(cache, location);
    assert_false(touch(cache, 500));
    cache_destroy(cache);
}

/* A large cache drops a segment's blocks in several calls, and keeps those of other segments. */
static void test_invalidate_segment(void **state)
{
    (void)state;
    enum { BLOCKS = 2000 };
    struct shard_env env;
    struct cache *cache;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(cache_create(&env, 64 << 20, &cache), 0);
    for (uint32_t i = 0; i < BLOCKS; i++)
        touch(cache, location_in_slot(i % 2, i << 6));
    uint32_t cursor = 0, calls = 1;
    while (!cache_invalidate_segment(cache, 1, &cursor))
        calls++;
    assert_int_equal(calls, 4);
    for (uint32_t i = 0; i < BLOCKS; i++)
        assert_int_equal(touch(cache, location_in_slot(i % 2, i << 6)), i % 2 == 0);
    cache_destroy(cache);
}

/* Blocks of similar sizes get the same allocation, which is charged in full. */
static void test_size_classes(void **state)
{
    (void)state;
    struct shard_env env;
    struct cache *cache;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(cache_create(&env, 1 << 20, &cache), 0);
    uint64_t fixed = env.memory_bytes;
    for (uint32_t bytes = 15400; bytes < 16300; bytes += 7) {
        struct cache_block *block = cache_add(cache, 1, bytes);
        block_fill(block, 1);
        assert_int_equal(env.memory_bytes - fixed, 16384 - 16);
        cache_unpin(cache, block);
    }
    cache_destroy(cache);
    assert_int_equal(env.memory_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_use),          cmocka_unit_test(test_scan_resistance),
        cmocka_unit_test(test_sweep_of_neighbours), cmocka_unit_test(test_memory_shared),
        cmocka_unit_test(test_memory_short),        cmocka_unit_test(test_invalidate_while_pinned),
        cmocka_unit_test(test_admission),           cmocka_unit_test(test_invalidate_segment),
        cmocka_unit_test(test_size_classes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
