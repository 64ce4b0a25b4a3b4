/* outage_test.c: how soon calls fail or recover if nodes are down or silent, and which nodes their
 * results blame. */
#include "tests/scenario/client/client_story.h"

#define N1_AND_N2(cause) "node n1 at n1:7001: " cause "; node n2 at n2:7002: " cause

static void expect_detail(enum client_verb verb, uint32_t deadline_ms, int status,
                          const char *detail)
{
    struct call_result call;
    story_submit(s, &call, verb, verb == CLIENT_APPEND ? NULL : "k", "v", deadline_ms);
    struct outcome outcome = story_outcome(s, &call);
    assert_int_equal(outcome.status, status);
    assert_string_equal(outcome.detail, detail);
}

static struct outcome get_from_unknown_collection(uint32_t deadline_ms)
{
    struct call_result call = {0};
    const struct kho_item item = {.key = "k", .key_len = 1};
    assert_int_equal(submit_records(&call, s->client, CLIENT_GET, "absent", &item, 1, deadline_ms),
                     0);
    return story_outcome(s, &call);
}

/* With one node down, nobody is to blame. With two, a call fails after two seconds, and later calls
 * at once. They do not blame the healthy node, although they have no response from it either. */
static void test_dead_nodes(void **state)
{
    (void)state;
    for (int put = 0; put < 2; put++) {
        begin();
        kill_nodes(N2);
        story_run_ms(s, 3000);
        expect_detail(CLIENT_DEL, 0, 0, "");
        expect_detail(CLIENT_GET, 0, KHO_ENOTFOUND, "");
        assert_string_equal(get_from_unknown_collection(0).detail, "");
        kill_nodes(N1);
        assert_in_range(expect(put ? CLIENT_PUT : CLIENT_GET, KHO_EUNAVAILABLE).took_ms, 1990,
                        2010);
        for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_STAT; verb++)
            expect_detail(verb, 1, KHO_EUNAVAILABLE, N1_AND_N2("Connection refused"));
        story_end(s);
    }
}

/* Silent nodes may only be busy, so a call waits until its deadline. It then names the nodes that
 * it has awaited, in each of its phases. The client keeps reconnecting meanwhile. */
static void test_silent_nodes(void **state)
{
    (void)state;
    struct call_result first;
    begin();
    losing_acks = N1 | N2;
    expect_detail(CLIENT_PUT, 100, KHO_EINDOUBT, N1_AND_N2("no response"));
    heal();
    mute(N1 | N2);
    expect_detail(CLIENT_PUT, 100, KHO_EDEADLINE, N1_AND_N2("no response"));
    expect_detail(CLIENT_GET, 100, KHO_EDEADLINE, N1_AND_N2("no response"));
    assert_string_equal(get_from_unknown_collection(100).detail, N1_AND_N2("no response"));
    story_submit(s, &first, CLIENT_PUT, "k", "v", 1000);
    expect_detail(CLIENT_PUT, 100, KHO_EDEADLINE, "an earlier write to the same key had not ended");
    story_cancel(s, &first);
    assert_string_equal(story_outcome(s, &first).detail, N1_AND_N2("no response"));
    assert_int_equal(expect(CLIENT_PUT, KHO_EDEADLINE).took_ms, s->cluster->options.deadline_ms);
    heal();
    expect(CLIENT_PUT, 0);
    assert_true(traffic[1].connections + traffic[2].connections > 0);
    story_end(s);
}

/* A silent node that the others can replace is unreachable after 3 s: the client waits 2 s for a
 * response, and then 1 s for a new connection. Once a call needs the node, it is awaited again. */
static void test_silent_minority(void **state)
{
    (void)state;
    struct call_result get;
    begin();
    mute(N2);
    expect(CLIENT_PUT, 0);
    story_run_ms(s, 3010);
    assert_int_equal(story_counter(s->client, "node.n2.unreachable"), 1);
    kill_nodes(N1);
    expect_detail(CLIENT_GET, 0, KHO_EDEADLINE,
                  "node n1 at n1:7001: Connection refused; node n2 at n2:7002: no response");
    story_submit(s, &get, CLIENT_GET, "k", NULL, 7000);
    story_run_ms(s, 6000);
    heal();
    assert_int_equal(story_outcome(s, &get).status, 0);
    story_end(s);
}

/* Gives a client the effect of kho_options_need_all_nodes(), and a deadline of 20 s. */
static void need_all_nodes(struct sim_client *sim_client)
{
    sim_client->client->needs_all_nodes = true;
    sim_client->client->default_deadline_ms = 20000;
}

/* A client that needs all nodes waits for a slow one, on an established connection and on a new
 * one. Its puts still return at a quorum. */
static void test_all_nodes_needed_and_one_is_slow(void **state)
{
    (void)state;
    for (int reconnects = 0; reconnects < 2; reconnects++) {
        struct call_result verify = {0};
        begin();
        mute(N2);
        if (reconnects)
            story_restart_client(s);
        need_all_nodes(s->client);
        assert_in_range(expect(CLIENT_PUT, 0).took_ms, 0, 500);

        assert_int_equal(submit_verify(&verify, s->client, "records", 0), 0);
        story_run_ms(s, 15000);
        heal();
        story_await(s, &verify, 0);
        assert_int_equal(verify.status, 0);
        assert_int_equal(verify.verify[0].partitions_unreached, 0);

        call_result_fini(&verify);
        story_end(s);
    }
}

/* A repair waits too, even if it has nothing to do but to push the map and to compare. */
static void test_all_nodes_needed_by_a_repair(void **state)
{
    (void)state;
    struct call_result repair = {0};
    begin();
    assert_int_equal(story_repair(s, NULL), 0);
    need_all_nodes(s->admin);

    mute(N2);
    assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
    story_run_ms(s, 15000);
    heal();
    story_await(s, &repair, 0);
    assert_int_equal(repair.status, 0);

    call_result_fini(&repair);
    story_end(s);
}

/* Returns how long a repair takes to report an unreachable node. */
static uint64_t failed_repair_ms(void)
{
    struct call_result repair = {0};
    story_await(s, &repair, submit_repair(&repair, s->admin, NULL));
    assert_int_equal(repair.status, KHO_EUNAVAILABLE);

    uint64_t took_ms = (repair.ended_ns - repair.begun_ns) / SIM_MS;
    call_result_fini(&repair);
    return took_ms;
}

/* A hung node costs such a client one deadline in all, and a dead node only the usual 2 s. */
static void test_all_nodes_needed_and_one_has_failed(void **state)
{
    (void)state;
    begin();
    need_all_nodes(s->admin);
    mute(N2);
    assert_in_range(failed_repair_ms(), 20000, 22000);
    assert_in_range(failed_repair_ms(), 0, 1000);
    story_end(s);

    begin();
    need_all_nodes(s->admin);
    kill_nodes(N2);
    assert_in_range(failed_repair_ms(), 0, 3000);
    story_end(s);
}

/* A new client succeeds although every response takes 4 s. */
static void test_slow_nodes(void **state)
{
    (void)state;
    begin();
    delay(ALL_NODES, 4000);
    story_restart_client(s);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "w", NULL, 30000).status, 0);
    story_end(s);
}

/* No put fails or waits during a rolling restart. When the client loses a connection, it at once
 * tries the nodes that it believes to be down, and so finds the one that has returned. */
static void test_rolling_restart(void **state)
{
    (void)state;
    begin();
    for (unsigned round = 0; round < 12; round++) {
        kill_nodes(1u << round % NODES);
        for (unsigned i = 0; i < 10; i++) {
            assert_in_range(expect(CLIENT_PUT, 0).took_ms, 0, 100);
            story_run_ms(s, 700 + 117 * round);
        }
        start_nodes(1u << round % NODES);
        story_run_ms(s, UINT64_C(3) * round);
    }
    story_end(s);
}

/* A client without a map names its seeds. */
static void test_seeds(void **state)
{
    (void)state;
    begin();
    kill_nodes(N0 | N2);
    mute(N1);
    story_restart_client(s);
    expect_detail(CLIENT_PUT, 100, KHO_EDEADLINE,
                  "seed n0:7000: Connection refused; seed n1:7001: no response; "
                  "seed n2:7002: Connection refused");
    kill_nodes(N1);
    expect_detail(CLIENT_GET, 0, KHO_EUNAVAILABLE,
                  "seed n0:7000: Connection refused; seed n1:7001: Connection refused; "
                  "seed n2:7002: Connection refused");
    story_end(s);
}

/* A refusal is named, also if it concerns the rewrite of a get. */
static void test_full_disks(void **state)
{
    (void)state;
    begin();
    exhaust_disks(N1 | N2);
    expect_detail(CLIENT_PUT, 0, KHO_EINDOUBT,
                  N1_AND_N2("the node's disk has only its reserved space left"));
    kill_nodes(N2);
    expect_detail(CLIENT_GET, 0, KHO_ENOSPACE,
                  "node n1 at n1:7001: the node's disk has only its reserved space left; "
                  "node n2 at n2:7002: Connection refused");
    story_end(s);
}

/* A delete, which a full disk accepts, does not wait for all the gets whose rewrites it refuses. */
static void test_delete_passes_failing_gets(void **state)
{
    (void)state;
    struct call_result gets[32];
    begin();
    exhaust_disks(N1 | N2);
    expect(CLIENT_PUT, KHO_EINDOUBT);
    kill_nodes(N2);
    story_run_ms(s, 3000);
    for (size_t i = 0; i < KHO_COUNT_OF(gets); i++)
        story_submit(s, &gets[i], CLIENT_GET, "k", NULL, 0);
    uint64_t refusals = story_counter(s->client, "node.n1.writes_refused");
    story_run_ms(s, 50);
    expect(CLIENT_DEL, 0);
    assert_true(story_counter(s->client, "node.n1.writes_refused") > refusals);
    unsigned refused = 0;
    for (size_t i = 0; i < KHO_COUNT_OF(gets); i++)
        refused += story_outcome(s, &gets[i]).status != KHO_ENOTFOUND;
    assert_in_range(refused, 0, 2);
    story_end(s);
}

/* Replicas that cannot supply the value or cannot vote are named as damaged. */
static void test_damage(void **state)
{
    (void)state;
    const char *detail = N1_AND_N2("the replica is damaged and may have lost the record");
    begin();
    damage(ALL_NODES, VALUE_LOST);
    expect_detail(CLIENT_GET, 0, KHO_EDAMAGED,
                  "node n0 at n0:7000: a replica is damaged; " N1_AND_N2("a replica is damaged"));
    story_end(s);
    begin();
    damage(N1, SUSPECT);
    damage(N2, UNKNOWN);
    story_run_ms(s, 15000); /* the clocks pass the promises of the restarts */
    expect_detail(CLIENT_PUT, 0, KHO_EUNAVAILABLE, detail);
    expect_detail(CLIENT_GET, 0, KHO_EDAMAGED, detail);
    story_end(s);
}

/* If there is no memory for the text, the record fails as usual but has no detail. */
static void test_no_memory_for_detail(void **state)
{
    (void)state;
    struct call_result call;
    begin();
    mute(N1 | N2);
    /* This value leaves no spare bytes in the call's own allocation. */
    story_submit(s, &call, CLIENT_PUT, "k", text(4095, false), 100);
    story_run_ms(s, 50);
    s->heaps[0].fail_in = 1;
    struct outcome put = story_outcome(s, &call);
    assert_true(put.status == KHO_EDEADLINE && put.detail[0] == '\0');
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_dead_nodes),
        cmocka_unit_test(test_silent_nodes),
        cmocka_unit_test(test_silent_minority),
        cmocka_unit_test(test_slow_nodes),
        cmocka_unit_test(test_rolling_restart),
        cmocka_unit_test(test_seeds),
        cmocka_unit_test(test_full_disks),
        cmocka_unit_test(test_delete_passes_failing_gets),
        cmocka_unit_test(test_damage),
        cmocka_unit_test(test_no_memory_for_detail),
        cmocka_unit_test(test_all_nodes_needed_and_one_is_slow),
        cmocka_unit_test(test_all_nodes_needed_by_a_repair),
        cmocka_unit_test(test_all_nodes_needed_and_one_has_failed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
