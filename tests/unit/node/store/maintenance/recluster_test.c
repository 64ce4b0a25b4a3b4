/* recluster_test.c: tests the buffer in which compaction sorts records by partition. */
#include "node/base/env.h"
#include "node/store/maintenance/recluster.h"
#include "tests/lib/unit.h"

enum { PARTITIONS = 64, SIZE_MAX_DRAWN = 900 };

static uint8_t byte_of(uint32_t number)
{
    return (uint8_t)(number * 31 + 7);
}

/* Fills the buffer with records numbered from `first`. Returns how many fit. */
static uint32_t fill(struct recluster *recluster, struct kho_random *random, uint32_t first)
{
    uint8_t bytes[SIZE_MAX_DRAWN];
    uint32_t number = first;
    for (;; number++) {
        uint32_t size = 1 + (uint32_t)kho_random_below(random, SIZE_MAX_DRAWN);
        struct record_copy copy = {.partition = (uint32_t)kho_random_below(random, PARTITIONS),
                                   .value_bytes = size,
                                   .old_location = number};
        memset(bytes, byte_of(number), size);
        if (!recluster_add(recluster, 1 + number % 3, bytes, size, &copy))
            return number - first;
    }
}

static void check_all(struct recluster *recluster, uint32_t first, uint32_t count)
{
    const struct recluster_item *item;
    const uint8_t *bytes;
    uint32_t partition = 0, found = 0;
    uint64_t numbers = 0;
    while ((item = recluster_peek(recluster, &bytes)) != NULL) {
        uint32_t number = (uint32_t)item->copy.old_location;
        assert_true(item->copy.partition >= partition);
        assert_true(number >= first && number < first + count);
        assert_int_equal(item->collection, 1 + number % 3);
        assert_int_equal(item->size, item->copy.value_bytes);
        for (uint32_t i = 0; i < item->size; i++)
            assert_int_equal(bytes[i], byte_of(number));
        partition = item->copy.partition;
        numbers += number - first;
        found++;
        recluster_pop(recluster);
    }
    assert_int_equal(found, count);
    assert_int_equal(numbers, (uint64_t)count * (count - 1) / 2);
}

/* Records come out intact and sorted by partition, and the buffer can then be filled again. */
static void by_partition(void **state)
{
    struct shard_env env;
    struct kho_random random;
    struct recluster recluster;
    (void)state;
    kho_random_init(&random, 1);
    env_init(&env, 64u << 20, 1);
    recluster_init(&recluster, &env, PARTITIONS);
    assert_non_null(recluster.memory);
    uint32_t count = fill(&recluster, &random, 0);
    assert_true(count > 1000);
    check_all(&recluster, 0, count);
    uint32_t again = fill(&recluster, &random, count);
    assert_true(again > 1000);
    check_all(&recluster, count, again);
    recluster_fini(&recluster);
    assert_int_equal(env.memory_bytes, 0);
}

/* The buffer shrinks, or is not allocated at all, to leave memory for the index and for writes. */
static void little_memory(void **state)
{
    struct shard_env env;
    struct recluster recluster;
    (void)state;
    env_init(&env, 64u << 20, 1);
    recluster_init(&recluster, &env, PARTITIONS);
    uint32_t most = recluster.raw_max;
    recluster_fini(&recluster);
    void *others = env_allocate(&env, 54u << 20, 0);
    recluster_init(&recluster, &env, PARTITIONS);
    assert_non_null(recluster.memory);
    assert_true(recluster.raw_max < most);
    recluster_fini(&recluster);
    void *more = env_allocate(&env, 2u << 20, 0);
    recluster_init(&recluster, &env, PARTITIONS);
    assert_null(recluster.memory);
    recluster_fini(&recluster);
    env_release(&env, more, 2u << 20);
    env_release(&env, others, 54u << 20);
    assert_int_equal(env.memory_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(by_partition),
        cmocka_unit_test(little_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
