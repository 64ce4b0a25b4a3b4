/* load_queue_test.c: tests that the queue builds the same index as single insertions do, whatever
 * the entries and the memory budget are. */
#include <internal/base/quantities.h>

#include "node/store/recovery/load_queue.h"
#include "tests/lib/unit.h"

enum { PARTITIONS = 256, COLLECTIONS = 3 };

struct fixture {
    struct shard_env env, model_env;
    struct store_state shared;
    struct load_queue queue;
    struct index *model; /* gets each entry at once */
    uint64_t peak_bytes;
};

/* Sets up a queue whose chunks hold `chunk_entries`. Its allocations fail above `limit`. */
static struct fixture *fixture_create(uint32_t chunk_entries, uint64_t budget, uint64_t limit)
{
    struct fixture *f = calloc(1, sizeof *f);
    assert_non_null(f);
    env_init(&f->env, limit, 1);
    env_init(&f->model_env, UINT64_MAX, 2);
    f->shared.env = &f->env;
    f->shared.options.memory_max = budget;
    f->shared.options.footer_entries = chunk_entries;
    f->shared.map.partitions = PARTITIONS;
    f->shared.map.collection_count = COLLECTIONS;
    assert_int_equal(index_create(&f->env, PARTITIONS, 7, &f->shared.index), 0);
    assert_int_equal(index_create(&f->model_env, PARTITIONS, 7, &f->model), 0);
    assert_int_equal(load_queue_init(&f->queue, &f->shared), 0);
    load_queue_start(&f->queue);
    return f;
}

static void fixture_destroy(struct fixture *f)
{
    load_queue_fini(&f->queue);
    index_destroy(f->shared.index);
    index_destroy(f->model);
    assert_int_equal(f->env.memory_bytes, 0);
    free(f);
}

/* Adds `count` entries for `keys` keys, and returns the first error. A quarter of the keys are
 * spread over all tables. The others are in one table, and a third of those share their first 40
 * bits. There are few versions, so the order of arrival often decides which location is kept. */
static int entries_add(struct fixture *f, uint32_t count, uint32_t keys)
{
    int error = 0;
    for (uint32_t i = 0; error == 0 && i < count; i++) {
        uint64_t draw = kho_random_next(&f->env.random), key = draw % keys;
        uint64_t hash = XXH3_64bits(&key, sizeof key), counter = 1 + (draw >> 32) % 3;
        uint32_t collection = key % 4 == 0 ? 1 + (uint32_t)(hash % COLLECTIONS) * 70000 : 1;
        uint32_t partition = key % 4 == 0 ? (uint32_t)(hash >> 8) % PARTITIONS : 5;
        struct index_entry old,
            entry = {.fingerprint = {key % 4 == 1 ? hash >> 40 : hash, (uint8_t)key},
                     .version = {.counter = counter, .writer = (uint32_t)key},
                     .tombstone = counter == 2,
                     .location = draw >> 61 == 0 ? LOCATION_UNKNOWN : i,
                     .value_bytes = counter == 2 ? 0 : (uint32_t)key};
        bool existed;
        assert_true(index_put_if_newer(f->model, collection, partition, &entry, &existed, &old) >=
                    0);
        error = load_queue_add(&f->queue, collection, partition, &entry);
        f->peak_bytes = kho_max(f->peak_bytes, f->env.memory_bytes);
    }
    return error;
}

static bool entry_compare(void *arg, uint32_t collection, uint32_t partition,
                          struct index_entry *expected)
{
    struct index_entry found;
    assert_true(index_get(arg, collection, partition, expected->fingerprint, &found));
    assert_int_equal(found.location, expected->location);
    assert_int_equal(found.shadows, expected->shadows);
    return false;
}

/* Empties the queue and compares the indexes. Returns the number of calls that this took. */
static uint32_t flush_and_compare(struct fixture *f)
{
    struct index_digest found, expected;
    uint32_t calls = 1;
    int state;
    while ((state = load_queue_flush(&f->queue)) == 1)
        calls++;
    assert_int_equal(state, 0);
    index_totals(f->shared.index, &found);
    index_totals(f->model, &expected);
    assert_memory_equal(&found, &expected, sizeof found);
    index_scan(f->model, KHO_ALL, KHO_ALL, entry_compare, f->shared.index);
    return calls;
}

static uint64_t records_in_index(const struct fixture *f)
{
    struct index_digest totals;
    index_totals(f->shared.index, &totals);
    return totals.count;
}

/* With enough memory, nothing enters the index before the flush, which takes several calls. The
 * index is no larger than one that grew by single insertions. */
static void ample_memory(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(100, 256 * MIB, UINT64_MAX);
    assert_int_equal(entries_add(f, 60000, 40000), 0);
    assert_int_equal(records_in_index(f), 0);
    assert_true(flush_and_compare(f) > 1);
    assert_true(index_memory(f->shared.index) <= index_memory(f->model) * 21 / 20);
    fixture_destroy(f);
}

/* Full-size chunks work for a few keys with thousands of versions each. */
static void few_keys(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(FOOTER_ENTRIES, 256 * MIB, UINT64_MAX);
    assert_int_equal(entries_add(f, 30000, 5), 0);
    flush_and_compare(f);
    fixture_destroy(f);
}

/* The queue stays within the budget, although more memory could be allocated. */
static void small_budget(void **state)
{
    (void)state;
    struct fixture *f = fixture_create(100, 8 * MIB, UINT64_MAX);
    assert_int_equal(entries_add(f, 60000, 20000), 0);
    assert_in_range(f->peak_bytes, 7 * MIB, 8 * MIB);
    flush_and_compare(f);
    fixture_destroy(f);
}

/* If most chunks cannot be allocated, the result is the same, or the index is reported as full. No
 * memory is lost in either case. */
static void failed_allocations(void **state)
{
    (void)state;
    uint32_t complete = 0, full = 0;
    for (uint64_t limit = MIB / 2; limit < 6 * MIB; limit += MIB / 4) {
        struct fixture *f = fixture_create(10, 256 * MIB, limit);
        int result = entries_add(f, 1500, 600);
        while (result >= 0 && (result = load_queue_flush(&f->queue)) == 1)
            continue;
        if (result == 0)
            flush_and_compare(f);
        complete += result == 0;
        full += result == KHO_EFULL;
        assert_true(result == 0 || result == KHO_EFULL);
        fixture_destroy(f);
    }
    print_message("%u limits were sufficient, and %u were not\n", complete, full);
    assert_true(complete > 0 && full > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ample_memory),
        cmocka_unit_test(few_keys),
        cmocka_unit_test(small_budget),
        cmocka_unit_test(failed_allocations),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
