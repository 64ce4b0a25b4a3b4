/* promises_test.c: tests the table of promises, in which keys share memory. */
#include "tests/lib/unit.h"

#include "node/store/state/promises.h"

#include "node/store/state/contenders.h"

#include <errno.h>

static const uint64_t MS = 1000000;

static struct shard_env env;
static struct promises promises;

static int setup(void **state)
{
    (void)state;
    env_init(&env, 1u << 20, 1);
    promises_init(&promises, &env, 7);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    promises_fini(&promises);
    assert_int_equal(env.memory_bytes, 0);
    return 0;
}

static struct key_fingerprint key(uint32_t number)
{
    return key_fingerprint(key_hash(1, &number, sizeof number, 0));
}

static struct version ballot(uint64_t counter)
{
    return (struct version){counter, 5};
}

/* No key's promise ever falls, although there are many more keys than entries, the ballots come in
 * any order, and the table grows halfway. */
static void never_falls(void **state)
{
    enum { KEYS = 2000, STEPS = 40000 };
    static struct version seen[KEYS];
    struct kho_random random;
    (void)state;
    kho_random_init(&random, 1);
    for (uint32_t step = 0; step < STEPS; step++) {
        uint32_t n = (uint32_t)(kho_random_next(&random) % KEYS);
        struct version promise = promises_get(&promises, 1, key(n));
        assert_true(version_compare(promise, seen[n]) >= 0);
        assert_true(promise.counter < promises.ceiling || step == 0);
        seen[n] = promise;
        if (step % 3 != 1) {
            seen[n] = ballot(promise.counter + 1 + kho_random_next(&random) % 1000);
            promises_give(&promises, 1, key(n), seen[n], 0);
            assert_int_equal(promises_get(&promises, 1, key(n)).counter, seen[n].counter);
        }
        if (step == STEPS / 2)
            assert_int_equal(promises_grow(&promises, 4 * PROMISE_BUCKETS_MIN), 0);
    }
}

/* Gives rising ballots to 1,000 keys. Returns how many keys then have a higher promise than their
 * own, and sets their flags in `ret_outbid`. */
static uint32_t count_outbid(bool *ret_outbid)
{
    uint32_t count = 0;
    for (uint32_t n = 0; n < 1000; n++)
        promises_give(&promises, 1, key(n), ballot(1 + n), 0);
    for (uint32_t n = 0; n < 1000; n++) {
        ret_outbid[n] = promises_get(&promises, 1, key(n)).counter != 1 + n;
        count += ret_outbid[n];
    }
    return count;
}

/* Few keys are disturbed by others while the table is half full, and another seed disturbs other
 * keys. */
static void keys_rarely_collide(void **state)
{
    static bool outbid[2][1000];
    uint32_t both = 0, counts[2];
    (void)state;
    for (uint32_t seed = 0; seed < 2; seed++) {
        promises_fini(&promises);
        promises_init(&promises, &env, seed);
        assert_int_equal(promises_grow(&promises, 2048 / PROMISE_WAYS), 0);
        counts[seed] = count_outbid(outbid[seed]);
        assert_in_range(counts[seed], 10, 60);
    }
    for (uint32_t n = 0; n < 1000; n++)
        both += outbid[0][n] && outbid[1][n];
    assert_true(both < counts[0] / 2);
}

/* A reservation lasts PROMISE_RESERVATION_MS whenever it begins, even when the 16-bit clock wraps
 * around. */
static void reservation_expires(void **state)
{
    (void)state;
    for (uint64_t ms = 65500; ms < 65560; ms++) {
        promises_give(&promises, 1, key(1), ballot(ms), ms * MS);
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), ms * MS).counter, ms);
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), (ms + 18) * MS).counter, ms);
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), (ms + 20) * MS).counter, 0);
        promises_release(&promises, 1, key(1), ballot(ms));
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), ms * MS).counter, 0);
    }
}

/* Every release ends the reservations that began since the last one, and keeps their promises. */
static void releases_repeat(void **state)
{
    (void)state;
    for (uint32_t n = 1; n <= 3; n++) {
        promises_give(&promises, 1, key(n), ballot(n), MS);
        assert_int_equal(promises_reserved_for(&promises, 1, key(n), MS).counter, n);

        promises_release_all(&promises);
        assert_int_equal(promises_reserved_for(&promises, 1, key(n), MS).counter, 0);
        assert_int_equal(promises_get(&promises, 1, key(n)).counter, n);
    }
}

/* A slow writer lengthens the reservations up to their limit, and fast ones shorten them gradually.
 */
static void reservation_follows_writers(void **state)
{
    static const struct {
        uint64_t at_ms, took_ms, reservation_ms;
    } steps[] = {{1000, 1, 20}, {2000, 30, 120}, {3000, 1, 120}, {13000, 1, 60}, {14000, 900, 500}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(steps); i++) {
        uint64_t ms = steps[i].at_ms, end_ms = ms + steps[i].reservation_ms;
        promises_give(&promises, 1, key(1), ballot(ms), ms * MS);
        promises_note_write(&promises, 1, key(1), ballot(ms), (ms + steps[i].took_ms) * MS);
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), (end_ms - 1) * MS).counter,
                         ms);
        assert_int_equal(promises_reserved_for(&promises, 1, key(1), end_ms * MS).counter, 0);
    }
}

/* A slow writer lengthens neither the reservations of another collection, nor the time for which
 * readers give way to a refused writer. */
static void slow_writer_is_contained(void **state)
{
    (void)state;
    promises_give(&promises, 1, key(1), ballot(1), 1000 * MS);
    promises_note_write(&promises, 1, key(1), ballot(1), 1900 * MS);
    promises_give(&promises, 2, key(2), ballot(2), 2000 * MS);
    assert_int_equal(promises_reserved_for(&promises, 2, key(2), 2019 * MS).counter, 2);
    assert_int_equal(promises_reserved_for(&promises, 2, key(2), 2020 * MS).counter, 0);
    promises_give_reader(&promises, 1, key(1), ballot(3));
    promises_note_refused_writer(&promises, 1, key(1), 3000 * MS);
    assert_true(promises_reader_waits(&promises, 1, key(1), ballot(1), 3119 * MS));
    assert_false(promises_reader_waits(&promises, 1, key(1), ballot(1), 3120 * MS));
}

/* A key is not held by the ballots of other keys, even if they fill its bucket. */
static void reservation_is_per_key(void **state)
{
    (void)state;
    for (uint32_t n = 0; n < 2000; n++)
        promises_give(&promises, 1, key(n), ballot(1 + n), 0);
    assert_true(promises_get(&promises, 1, key(5000)).counter > 0);
    assert_int_equal(promises_reserved_for(&promises, 1, key(5000), 0).counter, 0);
}

/* A table that cannot grow keeps its promises. */
static void growth_fails(void **state)
{
    (void)state;
    promises_give(&promises, 1, key(1), ballot(9), 0);
    assert_int_equal(promises_grow(&promises, PROMISE_BUCKETS_MAX), -ENOMEM);
    assert_int_equal(promises_get(&promises, 1, key(1)).counter, 9);
}

static size_t advised_bytes;

static void note_advice(void *memory, size_t bytes)
{
    assert_int_equal((uintptr_t)memory % (2 << 20), 0);
    advised_bytes += bytes;
}

/* Only a table that fills a huge page asks for huge pages. */
static void large_table_uses_huge_pages(void **state)
{
    (void)state;
    env.memory_max = 8u << 20;
    env.advise_huge_pages = note_advice;
    assert_int_equal(promises_grow(&promises, PROMISE_BUCKETS_MAX / 4), 0);
    assert_int_equal(advised_bytes, 0);
    promises_fini(&promises);
    promises_init(&promises, &env, 7);
    assert_int_equal(promises_grow(&promises, PROMISE_BUCKETS_MAX), 0);
    assert_int_equal(advised_bytes, 4u << 20);
}

/* A writer gives way only to one that starves, and only for a limited time if that one is gone. */
static void test_giving_way(void **state)
{
    static struct contenders contenders;
    struct contender_request loser = {.key = {7, 1}, .client = 1, .ballot = {1, 0}};
    struct contender_request winner = {.key = {7, 1}, .client = 2, .ballot = {2, 0}};
    (void)state;
    for (unsigned writes = 0; writes < 4; writes++) {
        assert_int_equal(contenders_note_request(&contenders, &loser, true), 1);
        assert_false(contenders_give_way(&contenders, &winner, 40));
        assert_int_equal(contenders_note_request(&contenders, &winner, true), 2);

        /* A write that is checked twice passes the loser only once. */
        contenders_note_write(&contenders, winner.key, winner.ballot, true);
        contenders_note_write(&contenders, winner.key, winner.ballot, true);
        winner.ballot.counter++;
    }
    contenders_note_request(&contenders, &loser, true);
    assert_false(contenders_give_way(&contenders, &loser, 40));
    const struct contender_request stranger = {.key = {7, 2}, .client = 3};
    assert_false(contenders_give_way(&contenders, &stranger, 40));
    for (; winner.now_ms <= 40; winner.now_ms++)
        assert_int_equal(contenders_give_way(&contenders, &winner, 40), winner.now_ms < 40);
    contenders_note_write(&contenders, winner.key, winner.ballot, true);
    contenders_note_request(&contenders, &loser, true);
    assert_false(contenders_give_way(&contenders, &winner, 40));
    winner.now_ms = 2000;
    assert_int_equal(contenders_note_request(&contenders, &winner, true), 1);
}

/* The key is not kept free for a starving writer that asks only now and then. */
static void test_absent_writer_is_not_awaited(void **state)
{
    (void)state;
    static struct contenders contenders;
    const struct contender_request sleeper = {.key = {7, 1}, .client = 1};
    struct contender_request winner = {.key = {7, 1}, .client = 2, .ballot = {100, 0}};
    contenders_note_request(&contenders, &sleeper, true);
    for (; winner.ballot.counter < 120; winner.ballot.counter++)
        contenders_note_write(&contenders, winner.key, winner.ballot, true);

    assert_int_equal(contenders_note_request(&contenders, &sleeper, true), 1);
    assert_false(contenders_give_way(&contenders, &winner, 40));

    contenders_note_request(&contenders, &sleeper, true);
    assert_true(contenders_give_way(&contenders, &winner, 40));
}

int main(void)
{
#define PROMISES_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_giving_way),
        cmocka_unit_test(test_absent_writer_is_not_awaited),
        PROMISES_TEST(never_falls),
        PROMISES_TEST(keys_rarely_collide),
        PROMISES_TEST(reservation_expires),
        PROMISES_TEST(releases_repeat),
        PROMISES_TEST(reservation_is_per_key),
        PROMISES_TEST(reservation_follows_writers),
        PROMISES_TEST(slow_writer_is_contained),
        PROMISES_TEST(growth_fails),
        PROMISES_TEST(large_table_uses_huge_pages),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
