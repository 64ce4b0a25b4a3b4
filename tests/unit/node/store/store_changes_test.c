/* store_changes_test.c: the store finds exactly the versions above a counter, whether the ring of
 * recent writes knows them or the index is swept. */
#include "tests/lib/node/store_fixture.h"

#include "node/store/state/recent_writes.h"

enum { KEYS = 2000 };

/* Checks the changes above `after` against the counters that the keys have. Returns how many
 * batches that took. */
static uint32_t expect_changes(struct rig *rig, const uint64_t *counters, uint64_t after)
{
    uint64_t expected_sum = 0, sum = 0;
    uint32_t batches = 0;
    for (uint32_t i = 0; i < KEYS; i++)
        if (counters[i] > after)
            expected_sum += rig_key(RIG_CAS, i).hash.high ^ counters[i];
    for (uint32_t partition = 0; partition < RIG_PARTITIONS; partition++) {
        static struct store_changes changes;
        struct key_fingerprint from = {0}, before = {0};
        do {
            store_changes(rig->store, RIG_CAS, partition, from, after, &changes);
            for (uint32_t i = 0; i < changes.count; before = changes.entries[i++].fingerprint) {
                assert_true(key_fingerprint_compare(changes.entries[i].fingerprint, before) > 0);
                sum += changes.entries[i].fingerprint.high ^ changes.entries[i].version.counter;
            }
            from = changes.next;
            batches++;
        } while (changes.more);
    }
    assert_int_equal(sum, expected_sum);
    return batches;
}

static void write_key(struct rig *rig, uint64_t *counters, uint32_t number, uint64_t counter)
{
    struct rig_key key = rig_key(RIG_CAS, number);
    uint32_t len = counter % 5 == 0 ? RIG_TOMBSTONE : 8;
    assert_int_equal(rig_put(rig, &key, counter, 1, len, true, NULL), 0);
    counters[number] = kho_max(counters[number], counter);
    if (counter % 100 == 0)
        rig_run(rig);
}

/* Recent changes take one batch per table. Older ones, those from before the ring or a restart, and
 * too many for a batch are found by a sweep. */
static void test_ring_and_sweep(void **state)
{
    static uint64_t counters[KEYS];
    struct rig *rig = *state;
    rig->third_collection = true;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++)
        write_key(rig, counters, i, T0 + 1 + i);
    rig_run(rig);
    store_changes_prepare(rig->store);
    assert_true(expect_changes(rig, counters, T0 + KEYS / 2) > RIG_PARTITIONS);
    for (uint32_t i = 0; i < 300; i++)
        write_key(rig, counters, i % 200, T0 + 5000 + i);
    write_key(rig, counters, 1999, T0 + 4000); /* a late copy, below the writes before it */
    rig_run(rig);
    for (uint64_t after = T0 + 3999; after < T0 + 5400; after += 50)
        assert_int_equal(expect_changes(rig, counters, after), RIG_PARTITIONS);
    assert_true(expect_changes(rig, counters, 0) > RIG_PARTITIONS);
    for (uint32_t i = 0; i <= STORE_CHANGES_MAX; i++)
        write_key(rig, counters, 7, T0 + 6000 + i);
    rig_run(rig);
    assert_true(expect_changes(rig, counters, T0 + 5200) > RIG_PARTITIONS);
    rig_crash(rig);
    store_changes_prepare(rig->store);
    assert_true(expect_changes(rig, counters, T0 + 5200) > RIG_PARTITIONS);
    assert_int_equal(expect_changes(rig, counters, T0 + 9000), RIG_PARTITIONS);
}

/* A ring either names every key above a counter, or says that it cannot tell. It can always tell if
 * no write above the counter has left it. */
static void test_ring_wraps(void **state)
{
    enum { CAPACITY = 16, PARTITIONS = 3, WRITES = 400 };
    static struct {
        uint32_t collection, partition;
        uint64_t counter;
    } writes[WRITES];
    struct shard_env env;
    struct recent recent;
    struct kho_random random;
    (void)state;
    env_init(&env, 1 << 20, 1);
    kho_random_init(&random, 1);
    assert_int_equal(recent_init(&recent, &env, CAPACITY, PARTITIONS), 0);
    for (uint32_t n = 0; n < WRITES; n++) {
        writes[n].collection = 1 + (uint32_t)kho_random_below(&random, 2);
        writes[n].partition = kho_random_below(&random, 10) == 0 ? 0 : 1 + n % 2;
        writes[n].counter = 1 + n + kho_random_below(&random, 8);
        recent_add(&recent, writes[n].collection, writes[n].partition,
                   (struct key_fingerprint){.high = n}, writes[n].counter);
        uint64_t after = n + 8 - kho_random_below(&random, kho_min(n + 8, 3 * CAPACITY));
        struct key_fingerprint found[CAPACITY];
        int count = recent_find(&recent, 1, n % PARTITIONS, after, found, CAPACITY);
        bool overwritten = false;
        for (uint32_t k = 0; k <= n; k++) {
            if (writes[k].partition != n % PARTITIONS || writes[k].counter <= after)
                continue;
            bool named = writes[k].collection != 1;
            for (int i = 0; i < count; i++)
                named |= found[i].high == k;
            assert_true(named || count < 0);
            overwritten |= n - k >= CAPACITY;
        }
        assert_int_equal(count < 0, overwritten);
    }
    recent_fini(&recent, &env);
    assert_int_equal(env.memory_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_ring_and_sweep, setup, teardown),
        cmocka_unit_test(test_ring_wraps),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
