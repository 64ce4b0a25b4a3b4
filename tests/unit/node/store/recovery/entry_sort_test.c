/* entry_sort_test.c: tests that recovered entries are sorted by fingerprint, with one entry
 * per key. */
#include "node/base/env.h"
#include "node/store/recovery/entry_sort.h"
#include "tests/lib/unit.h"

/* Returns the entry with the highest version for a fingerprint, by linear search. */
static const struct index_entry *best_of(const struct index_entry *entries, uint32_t count,
                                         struct key_fingerprint fingerprint)
{
    const struct index_entry *best = NULL;
    for (uint32_t i = 0; i < count; i++)
        if (key_fingerprint_compare(entries[i].fingerprint, fingerprint) == 0 &&
            (best == NULL || version_compare(entries[i].version, best->version) > 0))
            best = &entries[i];
    return best;
}

/* Sorts `count` random entries and checks the result. All fingerprints have the same first
 * `shared` bits, and the following bits take `spread` different values. */
static void run(uint64_t seed, uint32_t count, uint32_t shared, uint64_t spread)
{
    static struct index_entry copy[ENTRY_SORT_ENTRIES];
    struct shard_env env;
    struct kho_random random;
    struct entry_sort entry_sort;
    uint32_t kept, keys = 0;
    env_init(&env, UINT64_MAX, seed);
    kho_random_init(&random, seed);
    assert_int_equal(entry_sort_init(&entry_sort, &env), 0);
    for (uint32_t i = 0; i < count; i++) {
        uint64_t draw = kho_random_next(&random);
        copy[i] = (struct index_entry){
            .fingerprint = {.high = (draw % spread) * (UINT64_MAX / spread) >> shared,
                            .low = draw >> 62},
            .version = {.counter = 1 + (draw >> 40) % 1000000, .writer = i},
            .location = i};
        if (shared > 0)
            copy[i].fingerprint.high |= UINT64_C(0xB1DEB1DEB1DEB1DE) >> (64 - shared)
                                                                            << (64 - shared);
        *entry_sort_next(&entry_sort) = copy[i];
    }
    const struct index_entry *sorted = entry_sort_run(&entry_sort, shared, &kept);
    for (uint32_t i = 0; i < kept; i++) {
        if (i > 0)
            assert_true(key_fingerprint_compare(sorted[i - 1].fingerprint, sorted[i].fingerprint) <
                        0);
        assert_memory_equal(&sorted[i], best_of(copy, count, sorted[i].fingerprint),
                            sizeof *sorted);
    }
    for (uint32_t i = 0; i < count; i++)
        keys += best_of(copy, count, copy[i].fingerprint) == &copy[i];
    assert_int_equal(kept, keys);
    assert_int_equal(entry_sort.count, 0);
    entry_sort_fini(&entry_sort);
    assert_int_equal(env.memory_bytes, 0);
}

/* The result is sorted for few and many entries, with fingerprints that are spread out, clustered
 * or equal. */
static void test_sorted(void **state)
{
    (void)state;
    static const uint32_t counts[] = {1, 2, 3, 17, 300, ENTRY_SORT_ENTRIES};
    static const uint64_t spreads[] = {1ull << 50, 200, 3, 1};
    for (uint32_t n = 0; n < KHO_COUNT_OF(counts); n++)
        for (uint32_t i = 0; i < KHO_COUNT_OF(spreads); i++)
            for (uint32_t shared = 0; shared <= 12; shared += 4)
                run(n + i, counts[n], shared, spreads[i]);
}

/* Among equal versions, the entry with a known location wins wherever it is in the input. */
static void test_known_location_wins(void **state)
{
    (void)state;
    struct shard_env env;
    struct entry_sort entry_sort;
    uint32_t kept;
    env_init(&env, UINT64_MAX, 1);
    assert_int_equal(entry_sort_init(&entry_sort, &env), 0);
    for (uint32_t at = 0; at < 3; at++) {
        for (uint32_t i = 0; i < 3; i++)
            *entry_sort_next(&entry_sort) =
                (struct index_entry){.fingerprint = {.high = 5},
                                     .version = {.counter = 7},
                                     .location = i == at ? 640 : LOCATION_UNKNOWN};
        const struct index_entry *sorted = entry_sort_run(&entry_sort, 0, &kept);
        assert_int_equal(kept, 1);
        assert_int_equal(sorted->location, 640);
    }
    entry_sort_fini(&entry_sort);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sorted),
        cmocka_unit_test(test_known_location_wins),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
