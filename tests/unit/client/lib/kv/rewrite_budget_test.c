/* rewrite_budget_test.c: tests that concurrent stats hold only a few large values if they must
 * rewrite them, and that none of them is left waiting. */
#include <internal/base/quantities.h>

#include "client/lib/kv/state/rewrite_budget.h"
#include "tests/lib/client/fake_cluster.h"

enum {
    STATS = 8,
    MEDIUM_BYTES = REWRITE_BUDGET_BYTES / 3,
    LARGE_BYTES = REWRITE_BUDGET_BYTES + 1, /* only the unlimited reservation has room for it */
};

static const char *const keys[STATS] = {"a", "b", "c", "d", "e", "f", "g", "h"};

/* Counts the allocations of at least `min_bytes`, and the most that have existed at once. */
static struct {
    void *live[4 * STATS];
    size_t min_bytes, count, peak;
} large;

static void *counting_allocate(size_t size, void *arg)
{
    void *memory = fake_allocate(size, arg);
    if (size >= large.min_bytes) {
        assert_true(large.count < KHO_COUNT_OF(large.live));
        large.live[large.count++] = memory;
        large.peak = kho_max(large.peak, large.count);
    }
    return memory;
}

static void counting_release(void *memory, void *arg)
{
    for (size_t i = 0; i < large.count; i++)
        if (large.live[i] == memory)
            large.live[i] = large.live[--large.count];
    fake_release(memory, arg);
}

static void put_on_first_node(struct fake_cluster *cluster, const char *key, size_t value_len,
                              uint64_t counter)
{
    char *value = calloc(value_len + 1, 1);
    memset(value, 'v', value_len);
    fake_put_on_node(cluster, 0, key, value, counter);
    free(value);
}

/* Returns a cluster in which node 0 has every key, node 1 has none, and node 2 is down. */
static struct fake_cluster *open_disagreeing(size_t value_len)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    large.min_bytes = MEDIUM_BYTES;
    options.heap.allocate = counting_allocate;
    options.heap.release = counting_release;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_GET, "absent", NULL);
    fake_node_down(cluster, 2);

    for (size_t i = 0; i < STATS; i++)
        put_on_first_node(cluster, keys[i], value_len, 1);

    cluster->nodes[0].delay_ns = cluster->nodes[1].delay_ns = MS_NS;
    large.peak = 0;
    return cluster;
}

static void await_length(struct fake_cluster *cluster, struct fake_done *stat, size_t value_len)
{
    fake_run(cluster, 5000, stat);
    assert_true(stat->completed);
    assert_int_equal(stat->first.status, 0);
    assert_int_equal(stat->first.value_len, value_len);
}

static void assert_budget_is_unused(const struct fake_cluster *cluster)
{
    assert_null(cluster->client->rewrite_budget.unlimited);
    assert_int_equal(cluster->client->rewrite_budget.shared_bytes, 0);
}

/* The client holds one large value at a time, whether the stats are of one key or of many. */
static void test_large_values_take_turns(void **state)
{
    (void)state;
    for (size_t key_count = 1; key_count <= STATS; key_count *= 2) {
        struct fake_cluster *cluster = open_disagreeing(LARGE_BYTES);
        struct fake_done stats[STATS];
        for (size_t i = 0; i < STATS; i++)
            fake_submit(cluster, CLIENT_STAT, "people", keys[i % key_count], NULL, NULL, 0,
                        &stats[i]);

        for (size_t i = 0; i < STATS; i++)
            await_length(cluster, &stats[i], LARGE_BYTES);
        assert_int_equal(large.peak, 1);
        assert_int_equal(cluster->client->observed.cas_rewrites, key_count);
        fake_destroy(cluster);
    }
}

/* A batch frees each value after its rewrite. Beside the first one, it holds as many as fit. */
static void test_batch_stays_within_the_budget(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_disagreeing(MEDIUM_BYTES);
    struct fake_done batch = {0};
    kho_call_id call;
    struct kho_item items[STATS];
    for (size_t i = 0; i < STATS; i++)
        items[i] = (struct kho_item){.key = keys[i], .key_len = 1};

    assert_int_equal(client_records(cluster->client, CLIENT_STAT, "people", items, STATS, 0, &batch,
                                    cluster->now, &call),
                     0);
    await_length(cluster, &batch, MEDIUM_BYTES);
    assert_int_equal(cluster->client->observed.cas_rewrites, STATS);
    assert_int_equal(large.peak, 1 + 3);
    fake_destroy(cluster);
}

static void stat_each_key(struct fake_cluster *cluster, struct fake_done *stats,
                          kho_call_id *ret_calls)
{
    for (size_t i = 0; i < STATS; i++)
        ret_calls[i] =
            fake_submit(cluster, CLIENT_STAT, "people", keys[i], NULL, NULL, 0, &stats[i]);
}

/* The rewrites of small values do not wait for each other. */
static void test_small_values_do_not_wait(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_disagreeing(100);
    struct fake_done stats[STATS];
    kho_call_id calls[STATS];

    cluster->nodes[1].ignore = true; /* so no rewrite ends */
    stat_each_key(cluster, stats, calls);
    fake_run(cluster, 300, NULL);
    assert_false(stats[0].completed);
    assert_int_equal(cluster->client->observed.cas_rewrites, STATS);
    fake_destroy(cluster);
}

/* Stats that have reserved room for a small value do not fetch the large one that replaces it while
 * they wait for their key. */
static void test_grown_value_needs_a_new_reservation(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_disagreeing(100);
    struct fake_done stats[STATS];
    for (size_t i = 0; i < STATS; i++)
        fake_submit(cluster, CLIENT_STAT, "people", keys[0], NULL, NULL, 0, &stats[i]);
    while (cluster->client->observed.cas_rewrites == 0) {
        assert_false(stats[0].completed);
        fake_run(cluster, 1, NULL);
    }

    put_on_first_node(cluster, keys[0], LARGE_BYTES, UINT64_C(1) << 62);
    fake_run(cluster, 60000, NULL);
    assert_int_equal(large.peak, 1);
    assert_budget_is_unused(cluster);
    fake_destroy(cluster);
}

/* Runs until a stat waits for the budget. The call that reports to `running` must not end first. */
static void await_waiters(struct fake_cluster *cluster, const struct fake_done *running)
{
    while (queue_empty(&cluster->client->rewrite_budget.waiters)) {
        assert_false(running->completed);
        fake_run(cluster, 1, NULL);
    }
}

/* The same holds for stats whose values grow while they wait for the budget. */
static void test_grown_value_of_a_waiter_needs_a_new_reservation(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_disagreeing(MEDIUM_BYTES);
    struct fake_done stats[STATS];
    kho_call_id calls[STATS];

    large.min_bytes = LARGE_BYTES;
    stat_each_key(cluster, stats, calls);
    await_waiters(cluster, &stats[0]);

    size_t grown = 0;
    QUEUE_FOREACH (link, &cluster->client->rewrite_budget.waiters) {
        const struct key_op *waiter = KHO_CONTAINER_OF(link, struct key_op, link);
        put_on_first_node(cluster, keys[waiter->record.key[0] - 'a'], LARGE_BYTES, 2);
        grown++;
    }
    assert_int_equal(grown, STATS - (1 + 3));

    for (size_t i = 0; i < STATS; i++) {
        fake_run(cluster, 5000, &stats[i]);
        assert_true(stats[i].completed);
        assert_int_equal(stats[i].first.status, 0);
    }
    assert_int_equal(large.peak, 1);
    assert_budget_is_unused(cluster);
    fake_destroy(cluster);
}

/* A large value gets its turn, although the rewrites of small ones overlap without a break. */
static void test_small_values_do_not_starve_a_large_one(void **state)
{
    (void)state;
    enum { SMALL_STATS = 50, EARLIER_STATS = 10 };
    struct fake_cluster *cluster = open_disagreeing(LARGE_BYTES);
    struct fake_done large_stat, small_stats[SMALL_STATS];
    char small_keys[SMALL_STATS][16];

    /* A stat begins every millisecond, and its rewrite takes several round trips of that length. */
    for (int i = 0; i < SMALL_STATS; i++) {
        if (i == EARLIER_STATS)
            fake_submit(cluster, CLIENT_STAT, "people", keys[0], NULL, NULL, 0, &large_stat);

        snprintf(small_keys[i], sizeof small_keys[i], "small %d", i);
        put_on_first_node(cluster, small_keys[i], 100, 1);
        fake_submit(cluster, CLIENT_STAT, "people", small_keys[i], NULL, NULL, 0, &small_stats[i]);
        fake_run(cluster, 1, NULL);
    }

    assert_true(large_stat.completed);
    await_length(cluster, &large_stat, LARGE_BYTES);
    for (int i = 0; i < SMALL_STATS; i++)
        await_length(cluster, &small_stats[i], 100);
    assert_budget_is_unused(cluster);
    fake_destroy(cluster);
}

/* Returns the index of the only key whose stat is not waiting for the budget. */
static size_t find_holder(const struct fake_cluster *cluster)
{
    unsigned others = (1u << STATS) - 1;
    QUEUE_FOREACH (link, &cluster->client->rewrite_budget.waiters)
        others &= ~(1u << (KHO_CONTAINER_OF(link, struct key_op, link)->record.key[0] - 'a'));

    assert_int_equal(__builtin_popcount(others), 1);
    return (size_t)__builtin_ctz(others);
}

/* If the stat with the reservation and a waiting one are cancelled, the others still succeed. */
static void test_cancelled_stats_block_no_others(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_disagreeing(LARGE_BYTES);
    struct fake_done stats[STATS];
    kho_call_id calls[STATS];

    stat_each_key(cluster, stats, calls);
    await_waiters(cluster, &stats[0]);

    const size_t holder = find_holder(cluster), waiter = (holder + 1) % STATS;
    client_cancel(cluster->client, calls[waiter], cluster->now);
    client_cancel(cluster->client, calls[holder], cluster->now);

    for (size_t i = 0; i < STATS; i++)
        if (i != holder && i != waiter)
            await_length(cluster, &stats[i], LARGE_BYTES);
    assert_non_null(strstr(stats[waiter].first_detail, "rewrite"));
    assert_budget_is_unused(cluster);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_large_values_take_turns),
        cmocka_unit_test(test_batch_stays_within_the_budget),
        cmocka_unit_test(test_small_values_do_not_wait),
        cmocka_unit_test(test_grown_value_needs_a_new_reservation),
        cmocka_unit_test(test_grown_value_of_a_waiter_needs_a_new_reservation),
        cmocka_unit_test(test_small_values_do_not_starve_a_large_one),
        cmocka_unit_test(test_cancelled_stats_block_no_others),
    };
    return cmocka_run_group_tests_name("rewrite_budget", tests, NULL, NULL);
}
