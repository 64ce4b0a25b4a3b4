/* catch_up_test.c: a service's writes reach all replicas, although it may send no copy (R11.2). */
#include "tests/scenario/cas/cas_story.h"

/* Creates a secured cluster with two services, which have not connected yet. */
static struct story *services_begin(void)
{
    static struct fake_crypto service;
    struct cluster_options options;
    cluster_options_init(&options);
    options.clients = 2;
    options.level = KHO_SECURITY_ENFORCED;
    struct story *s = story_begin(&options, 7);
    fake_crypto_init(&service, KHO_ROLE_SERVICE, "writer", 0);
    story_grant(s, "writer", 1, KHO_RIGHT_WRITE);
    for (unsigned i = 0; i < options.clients; i++)
        sim_client_restart_as(client_of(s, i), &service.crypto);
    return s;
}

static int flush_status(struct story *s, unsigned client)
{
    struct call_result call = {0};
    assert_int_equal(submit_flush(&call, client_of(s, client), 60000), 0);
    assert_true(call_result_wait(&call, client_of(s, client), 61 * SIM_S));
    int status = call.status;
    call_result_fini(&call);
    return status;
}

static void expect_on_all_replicas(struct story *s, const char *key)
{
    struct version first = story_probe(s, 0, key).version;
    assert_false(version_is_zero(first));
    for (unsigned node = 1; node < 3; node++)
        assert_int_equal(version_compare(story_probe(s, node, key).version, first), 0);
}

/* A put and a delete reach a replica with a higher promise, and the put keeps its version. */
static void test_higher_promise(void **state)
{
    (void)state;
    struct story *s = services_begin();
    fence(s, 2, counter_in(s, 2000));
    struct kho_result put = write_item(s, 0, item_of("v"));
    assert_int_equal(flush_status(s, 0), 0);
    expect_on_all_replicas(s, "k");
    expect_version(expect_get(s, 1, ALL_NODES, "v"), put.version);
    fence(s, 2, counter_in(s, 3600000));
    expect_result(write_item(s, 0, item_of(NULL)), 0, KHO_APPLIED);
    assert_int_equal(flush_status(s, 0), 0);
    expect_on_all_replicas(s, "k");
    expect_get(s, 1, ALL_NODES, NULL);
    story_end(s);
}

/* A write that arrives after its successor is not missing, and needs no rewrite. */
static void test_superseded_write(void **state)
{
    (void)state;
    struct story *s = services_begin();
    reach(s, 0, N0 | N1);
    story_put(s, "k", "first");
    expect_result(write_item(s, 1, item_of("second")), 0, KHO_APPLIED);
    assert_int_equal(flush_status(s, 1), 0);
    reach(s, 0, ALL_NODES);
    assert_int_equal(flush_status(s, 0), 0);
    assert_int_equal(observed(s, 0)->cas_rewrites, 0);
    story_expect(s, "k", "second");
    story_end(s);
}

/* The flush fails if the replica dies after its refusal. */
static void test_replica_out_of_reach(void **state)
{
    (void)state;
    struct story *s = services_begin();
    fence(s, 2, counter_in(s, 2000));
    story_put(s, "k", "v");
    story_run_ms(s, 5);
    node_kill(&s->nodes[2]);
    assert_int_equal(flush_status(s, 0), KHO_EUNAVAILABLE);
    assert_int_equal(observed(s, 0)->abandoned.count, 1);
    assert_int_equal(observed(s, 0)->cas_rewrites, 0);
    story_end(s);
}

/* Closes the first client, and returns true if that takes at most `ms`. */
static bool closes_within(struct story *s, uint32_t ms)
{
    client_close(s->client->client, NULL, sim_client_now(s->client));
    sim_client_step_soon(s->client);
    story_run_ms(s, ms);
    return client_closed(s->client->client);
}

/* However patient a client is, it closes without a dead replica. The replica dies before the write,
 * or at any time until the catch-up has ended. */
static void test_close_without_dead_replica(void **state)
{
    (void)state;
    for (int after_ms = -1; after_ms < 60; after_ms += 3) {
        struct story *s = services_begin();
        s->client->client->unavailable_after_ns = 600 * SIM_S;
        fence(s, 2, counter_in(s, 2000));
        if (after_ms < 0)
            node_kill(&s->nodes[2]);
        assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "v", NULL, 600000).status, 0);
        if (after_ms >= 0) {
            story_run_ms(s, (uint32_t)after_ms);
            node_kill(&s->nodes[2]);
        }
        assert_true(closes_within(s, 1000));
        story_end(s);
    }
}

/* A closing client finishes a catch-up, and gives up on a silent replica once it is unreachable. */
static void test_close_with_live_or_silent_replica(void **state)
{
    (void)state;
    struct story *s = services_begin();
    fence(s, 2, counter_in(s, 2000));
    story_put(s, "k", "v");
    assert_true(closes_within(s, 1000));
    expect_on_all_replicas(s, "k");
    story_end(s);
    s = services_begin();
    story_put(s, "k", "v");
    node_pause(&s->nodes[2], 600 * SIM_S);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "w", NULL, 600000).status, 0);
    assert_true(closes_within(s, 4000));
    story_end(s);
}

/* A catch-up goes on until its deadline, however many ballots it loses. */
static void test_many_lost_ballots(void **state)
{
    (void)state;
    struct story *s = services_begin();
    fence(s, 2, counter_in(s, 2000));
    story_put(s, "k", "v");
    for (unsigned i = 0; i < 5000 && observed(s, 0)->cas_retries < 12; i++)
        fence(s, 2, counter_in(s, 3000 + UINT64_C(1000) * i));
    assert_int_equal(flush_status(s, 0), 0);
    assert_true(observed(s, 0)->cas_retries > BALLOT_LOSSES_MAX);
    expect_on_all_replicas(s, "k");
    story_end(s);
}

/* Two catch-ups of one key do not pass it back and forth while writes wait, whatever the time
 * between them. The conditions of those writes are false, so the slower replica keeps lagging. */
static void test_writes_pass_two_catch_ups(void **state)
{
    (void)state;
    for (unsigned gap_ms = 0; gap_ms < 12; gap_ms += 2) {
        struct call_result writes[10];
        struct story *s = cas_begin(3, 1);
        /* Every read takes equally long: it asks all replicas, and a near one for the value. */
        s->client->client->hedge_ns = CLIENT_NEVER;
        s->client->client->endpoints[2]->other_zone = true;
        vnet_options(s->cluster->net)->distance_ns = 2 * SIM_MS;
        vnet_options(s->cluster->net)->node_delay_ns[2] = 3 * SIM_MS;
        fence(s, 2, counter_in(s, 5000));
        story_put(s, "k", "first");
        story_run_ms(s, gap_ms);
        story_put(s, "k", "second");
        for (size_t i = 0; i < KHO_COUNT_OF(writes); i++)
            write_begin(s, 0, item_if_absent("third"), 350, &writes[i]);
        for (size_t i = 0; i < KHO_COUNT_OF(writes); i++)
            expect_result(result_of(s, 0, &writes[i]), KHO_ECHANGED, KHO_NOT_APPLIED);
        assert_int_equal(flush_status(s, 0), 0);
        expect_on_all_replicas(s, "k");
        story_end(s);
    }
}

/* Two of the largest batches would overflow the table of promises. They lose few ballots. */
static void test_largest_batches(void **state)
{
    static struct fake_crypto admin;
    static char keys[2][KHO_BATCH_MAX][8];
    static struct kho_item items[KHO_BATCH_MAX];
    struct call_result calls[2] = {0};
    (void)state;
    struct story *s = services_begin();
    for (unsigned c = 0; c < 2; c++) {
        for (unsigned i = 0; i < KHO_BATCH_MAX; i++) {
            snprintf(keys[c][i], sizeof keys[c][i], "%u-%05u", c, i);
            items[i] = (struct kho_item){.key = keys[c][i], .key_len = 7};
        }
        assert_int_equal(submit_records(&calls[c], client_of(s, c), CLIENT_PUT, "records", items,
                                        KHO_BATCH_MAX, 60000),
                         0);
    }
    assert_true(call_results_wait_all(s->cluster, 61 * SIM_S));
    for (unsigned c = 0; c < 2; c++) {
        for (unsigned i = 0; i < KHO_BATCH_MAX; i++)
            assert_int_equal(calls[c].results[i].status, 0);
        call_result_fini(&calls[c]);
        assert_int_equal(flush_status(s, c), 0);
        assert_in_range(observed(s, c)->cas_retries, 0, KHO_BATCH_MAX / 100);
    }
    fake_crypto_init(&admin, KHO_ROLE_ADMIN, "admin", 0);
    sim_client_restart_as(s->client, &admin.crypto);
    story_expect_verified(s);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_higher_promise),
        cmocka_unit_test(test_superseded_write),
        cmocka_unit_test(test_replica_out_of_reach),
        cmocka_unit_test(test_many_lost_ballots),
        cmocka_unit_test(test_writes_pass_two_catch_ups),
        cmocka_unit_test(test_largest_batches),
        cmocka_unit_test(test_close_without_dead_replica),
        cmocka_unit_test(test_close_with_live_or_silent_replica),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
