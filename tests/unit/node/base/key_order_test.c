/* key_order_test.c: a key order returns every key of a range in order, stays within its memory, and
 * learns of writes. */
#include "node/base/key_order.h"

#include <internal/base/quantities.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

/* The keys need about twice the memory that the orders may have. */
enum { KEYS = 16000, KEY_LEN = 1000, ORDERS_BYTES = 8 << 20 };

static struct key_order_group group_of(const char *name)
{
    return (struct key_order_group){
        .collection = 1, .name = (const uint8_t *)name, .name_len = (uint32_t)strlen(name)};
}

static struct key_bound key_of(unsigned number)
{
    struct key_bound key = {.len = KEY_LEN};
    snprintf((char *)key.bytes, KEY_LEN, "%08u", number);
    return key;
}

/* Adds the key that a scan finds at this step, which visits the keys in a scattered order. */
static void scan_step(struct shard_env *env, struct key_order_user *user, unsigned step)
{
    const unsigned number = step * 7919 % KEYS;
    const struct key_bound key = key_of(number);
    key_order_add(env, user->order, &key, (struct key_fingerprint){.high = number});
    assert_non_null(user->order);
    assert_true(key_orders_bytes(env) <= ORDERS_BYTES);
    key_order_scan(user->order)->complete = step == KEYS - 1;
}

/* Lists up to `limit` keys, which must continue the `listed` ones. Returns the last result. */
static enum key_order_result list_page(const struct key_order_user *user, struct key_range *range,
                                       unsigned limit, unsigned *listed)
{
    enum key_order_result result = KEY_ORDER_FOUND;
    struct key_fingerprint fingerprint;
    struct key_bound key;
    while (limit-- > 0 &&
           (result = key_order_first(user->order, range, &key, &fingerprint)) == KEY_ORDER_FOUND) {
        assert_int_equal(fingerprint.high,
                         range->sort == KEY_SORT_DESCENDING ? KEYS - 1 - *listed : *listed);
        key_range_pass(range, key.bytes, key.len);
        ++*listed;
    }
    return result;
}

/* A group that does not fit is scanned once per window, in either direction. */
static void test_windows(void **state)
{
    (void)state;
    const struct key_order_group group = group_of("a");
    for (enum key_sort sort = KEY_SORT_ASCENDING; sort <= KEY_SORT_DESCENDING; sort++) {
        struct shard_env env;
        struct key_range range = {.sort = sort};
        unsigned listed = 0, scans = 0;
        env_init(&env, 96 << 20, 1);
        for (enum key_order_result result = KEY_ORDER_FOUND; result != KEY_ORDER_END;) {
            struct key_order_user user = {};
            assert_int_equal(
                key_order_acquire(&env, &group, &range, result == KEY_ORDER_UNKNOWN, &user), 0);
            scans += !key_order_scan(user.order)->complete;
            for (unsigned step = 0; !key_order_scan(user.order)->complete; step++)
                scan_step(&env, &user, step);
            result = list_page(&user, &range, 100, &listed);
            key_order_release(&env, &user, 100, 0);
        }
        assert_int_equal(listed, KEYS);
        assert_in_range(scans, 2, 4);
        key_orders_destroy(&env);
        assert_int_equal(env.memory_bytes, 0);
    }
}

/* A request that has filled the memory and then stalls must share it with the next one. */
static void test_fair_shares(void **state)
{
    (void)state;
    const struct key_order_group groups[] = {group_of("a"), group_of("b")};
    struct key_order_user users[2] = {};
    struct shard_env env;
    env_init(&env, 96 << 20, 1);
    for (size_t i = 0; i < 2; i++) {
        const struct key_range all = {.sort = KEY_SORT_ASCENDING};
        assert_int_equal(key_order_acquire(&env, &groups[i], &all, false, &users[i]), 0);
        for (unsigned step = 0; step < KEYS; step++)
            scan_step(&env, &users[i], step);
    }

    for (size_t i = 0; i < 2; i++) {
        struct key_range range = {.sort = KEY_SORT_ASCENDING};
        unsigned listed = 0;
        assert_int_equal(list_page(&users[i], &range, KEYS, &listed), KEY_ORDER_UNKNOWN);
        assert_true(listed > ORDERS_BYTES / KEY_LEN / 4);
    }

    /* The index takes the memory when it needs it. */
    assert_true(env_charge(&env, env.memory_max / 8 * 7));
    while (key_orders_shrink(&env))
        ;
    assert_true(key_orders_bytes(&env) <= env.memory_max / 32);
    key_orders_destroy(&env);
}

/* An idle order notes the writes to its group, and is freed after a minute. */
static void test_writes_and_expiry(void **state)
{
    (void)state;
    const struct key_order_group group = group_of("a");
    const struct key_range all = {.sort = KEY_SORT_ASCENDING};
    struct key_order_user user = {};
    struct key_fingerprint unread;
    struct shard_env env;
    env_init(&env, 96 << 20, 1);
    assert_int_equal(key_order_acquire(&env, &group, &all, false, &user), 0);
    scan_step(&env, &user, KEYS - 1);
    key_order_release(&env, &user, 0, 0);

    key_orders_note_write(&env, 2, 0, (struct key_fingerprint){.high = 5});
    key_orders_note_write(&env, 1, 0, (struct key_fingerprint){.high = 6});
    key_orders_expire(&env, MINUTE_NS - 1);
    assert_int_equal(key_order_acquire(&env, &group, &all, false, &user), 0);
    assert_true(key_order_next_unread(user.order, (struct key_fingerprint){}, &unread));
    assert_int_equal(unread.high, 6);

    key_order_release(&env, &user, 0, 0);
    assert_int_equal(key_orders_deadline(&env, 0), MINUTE_NS);
    key_orders_expire(&env, MINUTE_NS);
    assert_int_equal(key_orders_bytes(&env), 0);
    assert_int_equal(key_orders_deadline(&env, MINUTE_NS), UINT64_MAX);
    key_orders_destroy(&env);
}

/* An order that is never idle for a minute still loses its keys after an hour. */
static void test_busy_order_ends(void **state)
{
    (void)state;
    const struct key_order_group group = group_of("a");
    const struct key_range all = {.sort = KEY_SORT_ASCENDING};
    struct key_order_user user = {};
    struct shard_env env;
    env_init(&env, 96 << 20, 1);
    assert_int_equal(key_order_acquire(&env, &group, &all, false, &user), 0);
    for (unsigned step = KEYS - 1000; step < KEYS; step++)
        scan_step(&env, &user, step);

    for (uint64_t now_ns = 0; now_ns <= 62 * MINUTE_NS; now_ns += MINUTE_NS / 2) {
        key_order_release(&env, &user, 0, now_ns);
        while (key_orders_deadline(&env, now_ns) == now_ns)
            key_orders_expire(&env, now_ns);
        assert_int_equal(key_order_acquire(&env, &group, &all, false, &user), 0);
        assert_int_equal(key_order_scan(user.order)->complete, now_ns < 60 * MINUTE_NS);
    }
    assert_true(key_orders_bytes(&env) < 10 * KEY_LEN);
    key_orders_destroy(&env);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_windows),
        cmocka_unit_test(test_fair_shares),
        cmocka_unit_test(test_writes_and_expiry),
        cmocka_unit_test(test_busy_order_ends),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
