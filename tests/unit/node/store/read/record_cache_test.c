/* record_cache_test.c: tests the sets of single records while their table grows and shrinks. */
#include "node/base/env.h"
#include "node/store/format/location.h"
#include "node/store/read/record_cache.h"
#include "tests/lib/unit.h"

enum { KEYS = 400, SLOTS = 3, SET_BYTES = 4000, SETS_MAX = 20, VALUE_MAX = 500 };

struct fixture {
    struct shard_env env;
    struct record_cache cache;
};

static int setup(void **state)
{
    struct fixture *f = malloc(sizeof *f);
    assert_non_null(f);
    env_init(&f->env, UINT64_MAX, 1);
    record_cache_init(&f->cache, &f->env, SET_BYTES);
    assert_int_equal(record_cache_grow(&f->cache), 0);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    record_cache_fini(&f->cache);
    assert_int_equal(f->env.memory_bytes, 0);
    free(f);
    return 0;
}

static struct record_id id_of(uint32_t key, uint32_t slot)
{
    uint64_t seed = key;
    return (struct record_id){.location = location_in_slot(slot, key << 6),
                              .hash = (uint32_t)kho_splitmix(&seed)};
}

/* Returns the key's record in this segment. It borrows static memory until the next call. */
static struct record record_of(uint32_t key, uint32_t slot)
{
    static uint8_t name[4], lineage[KHO_LINEAGE_SIZE], value[VALUE_MAX];
    uint32_t len = (key * 37 + slot) % VALUE_MAX;
    kho_store32(name, key);
    memset(value, (int)(key + slot), len);
    return (struct record){.key = name,
                           .key_len = sizeof name,
                           .lineage = lineage,
                           .value = value,
                           .raw_len = len,
                           .stored_len = len};
}

static void add(struct fixture *f, uint32_t key, uint32_t slot)
{
    struct record record = record_of(key, slot);
    record_cache_add(&f->cache, id_of(key, slot), &record);
}

/* Returns true if the record is cached, and then checks its bytes. */
static bool has(struct fixture *f, uint32_t key, uint32_t slot)
{
    struct record_hit hit;
    if (!record_cache_find(&f->cache, id_of(key, slot), &hit))
        return false;

    uint8_t expected[RECORD_CACHE_RECORD_MAX];
    struct record record = record_of(key, slot);
    assert_int_equal(hit.len, record_encode(&record, expected));
    assert_memory_equal(hit.bytes, expected, hit.len);
    return true;
}

static void resize_at_random(struct fixture *f)
{
    if (f->cache.set_count < SETS_MAX && kho_random_below(&f->env.random, 2) == 0)
        assert_int_equal(record_cache_grow(&f->cache), 0);
    else if (f->cache.set_count > 1)
        record_cache_shrink(&f->cache);
    assert_int_equal(f->env.memory_bytes, record_cache_bytes(&f->cache));
}

/* Under random use, only a key's latest record is found, with the right bytes. A sweep removes all
 * records of its segment, although the table is resized meanwhile. */
static void test_random_use(void **state)
{
    struct fixture *f = *state;
    uint32_t hits = 0;
    for (uint32_t round = 0; round < 100; round++) {
        for (uint32_t i = 0; i < 200; i++) {
            uint32_t key = (uint32_t)kho_random_below(&f->env.random, KEYS);
            uint32_t slot = (uint32_t)kho_random_below(&f->env.random, SLOTS);
            hits += has(f, key, slot);
            add(f, key, slot);
            assert_true(has(f, key, slot));
            assert_false(has(f, key, (slot + 1) % SLOTS));
        }

        for (uint32_t set = 0; set < f->cache.set_count; set++) {
            record_cache_invalidate_segment(&f->cache, round % SLOTS, set);
            resize_at_random(f);
        }
        for (uint32_t key = 0; key < KEYS; key++)
            assert_false(has(f, key, round % SLOTS));
    }
    assert_true(hits > 100);
}

/* Growth loses no record, even if it fails for lack of memory. */
static void test_growth(void **state)
{
    enum { FEW = 8 };
    struct fixture *f = *state;
    for (uint32_t key = 0; key < FEW; key++)
        add(f, key, 0);

    while (f->cache.set_count < SETS_MAX) {
        f->env.memory_max = f->env.memory_bytes + record_cache_growth_bytes(&f->cache) - 1;
        assert_int_equal(record_cache_grow(&f->cache), -ENOMEM);
        f->env.memory_max++;
        assert_int_equal(record_cache_grow(&f->cache), 0);

        assert_int_equal(f->env.memory_bytes, record_cache_bytes(&f->cache));
        for (uint32_t key = 0; key < FEW; key++)
            assert_true(has(f, key, 0));
    }
}

/* A record follows only its own copy. Another version or location of its key stays behind, and so
 * leaves memory with the segment that holds it. */
static void test_move(void **state)
{
    struct fixture *f = *state;
    struct record_hit hit;
    uint64_t copy_location = id_of(7, 2).location;
    struct version version = {.counter = 5}, newer = {.counter = 6};
    struct record record = record_of(7, 0);
    record.version = version;
    record_cache_add(&f->cache, id_of(7, 0), &record);

    record_cache_move(&f->cache, id_of(7, 0), newer, copy_location);
    record_cache_move(&f->cache, id_of(7, 1), version, copy_location);
    assert_true(record_cache_find(&f->cache, id_of(7, 0), &hit));

    record_cache_move(&f->cache, id_of(7, 0), version, copy_location);
    record_cache_invalidate_segment(&f->cache, 0, 0);
    assert_true(record_cache_find(&f->cache, id_of(7, 2), &hit));
    record_cache_invalidate_segment(&f->cache, 2, 0);
    assert_false(record_cache_find(&f->cache, id_of(7, 2), &hit));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_random_use, setup, teardown),
        cmocka_unit_test_setup_teardown(test_growth, setup, teardown),
        cmocka_unit_test_setup_teardown(test_move, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
