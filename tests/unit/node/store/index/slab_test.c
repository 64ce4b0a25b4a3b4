/* slab_test.c: allocates, frees and moves slab objects, and checks their contents against a plain
 * array. */
#include "node/base/env.h"
#include "node/store/index/slab.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { OWNERS = 30000, POOLS = 3 };
static const uint32_t sizes[POOLS] = {12, 132, 1932};

/* Owner n (counted from 1) has at most one object, which is filled with its number. */
struct fixture {
    struct shard_env env;
    struct kho_random random;
    struct slab_allocator allocator;
    uint64_t moves;
    slab_ref refs[OWNERS + 1];
    uint32_t pools[OWNERS + 1];
};

static void moved(void *arg, slab_ref owner, slab_ref from, slab_ref to)
{
    struct fixture *f = arg;
    assert_in_range(owner, 1, OWNERS);
    assert_int_equal(f->refs[owner], from);
    f->refs[owner] = to;
    f->moves++;
}

static struct fixture *fixture_create(uint64_t memory_max)
{
    struct fixture *f = calloc(1, sizeof *f);
    assert_non_null(f);
    env_init(&f->env, memory_max, 1);
    kho_random_init(&f->random, 1);
    slab_init(&f->allocator, &f->env, sizes, POOLS, moved, f);
    return f;
}

static void fixture_destroy(struct fixture *f)
{
    slab_fini(&f->allocator);
    assert_int_equal(f->env.memory_bytes, 0);
    free(f);
}

static bool take(struct fixture *f, uint32_t owner, uint32_t pool)
{
    assert_int_equal(f->refs[owner], 0);
    slab_ref ref = slab_alloc(&f->allocator, pool, owner);
    if (ref == 0)
        return false;
    assert_int_equal(slab_object_owner(slab_object(&f->allocator, ref)), owner);
    memset(slab_object(&f->allocator, ref) + 4, (int)(owner & 0xFF), sizes[pool] - 4);
    f->refs[owner] = ref;
    f->pools[owner] = pool;
    return true;
}

static void give(struct fixture *f, uint32_t owner)
{
    uint32_t size = sizes[f->pools[owner]];
    const uint8_t *object = slab_object(&f->allocator, f->refs[owner]);
    assert_int_equal(slab_object_owner(object), owner);
    for (uint32_t i = 4; i < size; i++)
        assert_int_equal(object[i], owner & 0xFF);
    slab_free(&f->allocator, f->refs[owner], f->pools[owner]);
    f->refs[owner] = 0;
}

static uint64_t bytes_in_use(const struct fixture *f)
{
    uint64_t bytes = 0;
    for (uint32_t owner = 1; owner <= OWNERS; owner++)
        if (f->refs[owner] != 0)
            bytes += sizes[f->pools[owner]];
    return bytes;
}

/* Objects keep their contents through phases of growth and shrinking, and at most a tenth of the
 * memory plus a few slabs is unused. */
static void test_allocate_and_free(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(UINT64_MAX);
    for (uint32_t step = 0; step < 400000; step++) {
        uint32_t owner = 1 + (uint32_t)kho_random_below(&f->random, OWNERS);
        bool shrinking = step / 50000 % 2 == 1;
        if (f->refs[owner] == 0 && (!shrinking || step % 16 == 0))
            assert_true(take(f, owner, (uint32_t)kho_random_below(&f->random, POOLS)));
        else if (f->refs[owner] != 0 && (shrinking || step % 16 == 0))
            give(f, owner);
        slab_defragment(&f->allocator);
        if (step % 10000 == 9999) {
            uint64_t slack = POOLS * 3 * UINT64_C(65536);
            assert_int_equal(f->allocator.bytes, f->env.memory_bytes);
            assert_true(f->allocator.bytes <= bytes_in_use(f) * 11 / 10 + slack);
        }
    }
    assert_true(f->moves > 1000);
    for (uint32_t owner = 1; owner <= OWNERS; owner++)
        if (f->refs[owner] != 0)
            give(f, owner);
    fixture_destroy(f);
}

/* Memory freed by one size class can be reused by another, even at the memory limit. */
static void test_reuse_across_size_classes(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(4u << 20);
    uint32_t large = 1, small;
    while (take(f, large, 2))
        large++;
    assert_true(large > 1500);
    assert_int_equal(f->refs[large], 0);
    for (uint32_t owner = 1; owner < large; owner++)
        if (owner % 4 != 0) {
            give(f, owner);
            slab_defragment(&f->allocator);
        }
    for (small = large; small <= OWNERS && take(f, small, 1); small++)
        continue;
    assert_true((small - large) * UINT64_C(132) > 2500000);
    assert_true(f->env.memory_bytes <= f->env.memory_max);
    for (uint32_t owner = 1; owner <= OWNERS; owner++)
        if (f->refs[owner] != 0)
            give(f, owner);
    fixture_destroy(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_allocate_and_free),
        cmocka_unit_test(test_reuse_across_size_classes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
