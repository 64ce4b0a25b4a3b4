/* append_test.c: an append takes one round trip, unless it needs promises after all (R8.10). */
#include "tests/scenario/cas/cas_story.h"

static uint64_t total(const struct story *s, enum wire_stat stat)
{
    uint64_t sum = 0;
    for (unsigned i = 0; i < s->cluster->options.nodes; i++)
        sum += s->nodes[i].up ? node_stat(&s->nodes[i], stat) : 0;
    return sum;
}

/* Appends a record, checks that a get returns it, and returns its version. */
static struct kho_version append(struct story *s)
{
    struct call_result put = {0}, get = {0};
    struct kho_item item = {.value = "event", .value_len = 5};
    story_await(s, &put, submit_records(&put, s->client, CLIENT_APPEND, "records", &item, 1, 0));
    expect_result(put.results[0], 0, KHO_APPLIED);
    item = (struct kho_item){.key = put.results[0].key, .key_len = put.results[0].key_len};
    assert_int_equal(submit_records(&get, s->client, CLIENT_GET, "records", &item, 1, 0), 0);
    struct kho_result got = result_of(s, 0, &get);
    assert_int_equal(got.status, 0);
    expect_version(got.version, put.results[0].version);
    call_result_fini(&put);
    return got.version;
}

static void expect_done(struct story *s, struct call_result *call, int submitted)
{
    assert_int_equal(submitted, 0);
    story_await(s, call, 0);
    assert_int_equal(call->status, 0);
    call_result_fini(call);
    story_run_ms(s, 3000);
}

/* An append sends no PREPARE, even if a node is down. */
static void test_no_promises(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    node_kill(&s->nodes[2]);
    uint64_t given = total(s, STAT_promises_given);
    assert_int_equal(append(s).writer, KHO_WRITER_UNPREPARED);
    assert_int_equal(total(s, STAT_promises_given), given);
    story_end(s);
}

/* An append ends above a fence that all replicas have. */
static void test_fence(void **state)
{
    (void)state;
    struct story *s = cas_begin(3, 1);
    uint64_t counter = counter_in(s, 5000);
    for (unsigned node = 0; node < 3; node++)
        fence(s, node, counter);
    assert_true(append(s).counter >= counter);
    assert_int_equal(total(s, STAT_writes_outbid), 3);
    story_end(s);
}

/* One of the two replicas with a fence is wiped. It does not help an append to pass that fence. */
static void test_lost_fence(void **state)
{
    struct call_result call = {0};
    (void)state;
    struct story *s = cas_begin(3, 1);
    uint64_t counter = counter_in(s, 20000);
    fence(s, 0, counter);
    fence(s, 1, counter);
    story_wipe(s, 1);
    expect_done(s, &call, submit_readmit(&call, s->admin, s->nodes[1].name, 20000));
    story_expect(s, "k", NULL); /* the client gets the new map */
    story_run_ms(s, 100);
    append(s);
    assert_int_equal(total(s, STAT_writes_outbid), 2);
    assert_int_equal(observed(s, 0)->cas_rewrites, 1);
    story_end(s);
}

/* An append to a partition that is being rebalanced collects promises. */
static void test_rebalance(void **state)
{
    struct call_result call = {0};
    struct cluster_options options = story_options();
    (void)state;
    options.nodes = 4;
    options.partitions = 1;
    struct story *s = story_begin(&options, 1);
    struct kho_node_change drain = {.verb = KHO_NODE_DRAIN,
                                    .name = s->nodes[cluster_map_replica(&options, 0, 1)].name};
    expect_done(s, &call, submit_node_change(&call, s->admin, &drain, 10000));
    assert_int_not_equal(append(s).writer, KHO_WRITER_UNPREPARED);
    story_end(s);
}

/* All clocks move by a week without the client's knowledge. An append succeeds, and its record does
 * not look old. */
static void test_clocks_moved(void **state)
{
    (void)state;
    for (int64_t days = -7; days <= 7; days += 14) {
        struct story *s = cas_begin(3, 1);
        for (unsigned node = 0; node < 3; node++)
            s->nodes[node].skew_ms = days * 24 * 3600 * 1000;
        uint64_t earliest = counter_in(s, 0) - version_counter_at(1000);
        assert_true(append(s).counter >= earliest);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_promises),  cmocka_unit_test(test_fence),
        cmocka_unit_test(test_lost_fence),   cmocka_unit_test(test_rebalance),
        cmocka_unit_test(test_clocks_moved),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
