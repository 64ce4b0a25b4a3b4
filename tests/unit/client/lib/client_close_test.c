/* client_close_test.c: tests that every call completes exactly once despite closing, failed
 * allocations and invalid bytes, and that destroying a client leaks nothing. */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/base/call.h"

/* Deadlines are capped at one day, so a flush that waits for a lagging replica cannot block close
 * for longer. */
static void test_longest_deadline(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done put, flush = {0}, closed = {0};
    kho_call_id call;
    fake_call(cluster, CLIENT_GET, "k", NULL);
    fake_node_down(cluster, 2);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, UINT32_MAX, &put);
    assert_int_equal(client_flush(cluster->client, UINT32_MAX, &flush, cluster->now, &call), 0);
    client_close(cluster->client, &closed, cluster->now);
    fake_run(cluster, KHO_DEADLINE_MAX_MS - 1000, &closed);
    fake_assert_succeeded(&put);
    assert_false(closed.completed);
    fake_run(cluster, 5000, &closed);
    assert_true(closed.completed && closed.done.verb == CLIENT_CLOSED);
    for (int i = 0; i < FAKE_CONNS; i++)
        assert_false(cluster->conns[i].open);
    fake_destroy(cluster);
}

/* Destroying a client at any step leaks no memory. */
static void test_destroy_in_the_middle(void **state)
{
    (void)state;
    static char big[600000];
    fake_random_bytes(big, sizeof big, 8);

    for (int steps = 0; steps < 40; steps++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done[4];
        kho_call_id call;
        struct kho_item item = {.key = "big", .key_len = 3, .value = big, .value_len = sizeof big};
        fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 0, &done[0]);
        fake_submit(cluster, CLIENT_PUT, "people", "k", "w", NULL, 0, &done[1]);
        fake_submit(cluster, CLIENT_GET, "people", "k", NULL, NULL, 0, &done[2]);
        memset(&done[3], 0, sizeof done[3]);
        client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 0, &done[3], cluster->now,
                       &call);
        client_flush(cluster->client, 0, NULL, cluster->now, &call);
        for (int i = 0; i < steps; i++)
            fake_step(cluster);
        fake_destroy(cluster);
    }
}

static kho_call_id g_dependent;

static void must_not_run(struct client *client, struct call *call, struct kho_now now)
{
    (void)client, (void)call, (void)now;
    fail_msg("a call ran while its client was destroyed");
}

static void release_and_cancel(struct client *client, struct call *call)
{
    assert_int_equal(client->timers.count, 0);
    call_cancel(client, g_dependent, client->observed.now);
    call_free(client, call);
}

/* A call that is freed may cancel another, as a feed's page cancels its reads. While the client is
 * destroyed, that must touch no call or timer, because some are already freed. */
static void test_destroy_with_dependent_calls(void **state)
{
    static const struct call_kind kind = {
        .timer = must_not_run, .cancel = must_not_run, .release = release_and_cancel};
    struct fake_cluster *cluster = fake_open();
    (void)state;
    for (uint32_t deadline_ms = 5000; deadline_ms > 0; deadline_ms -= 1000) {
        struct call *call = client_allocate_zeroed(cluster->client, sizeof *call);
        assert_int_equal(call_submit(cluster->client, call, &kind, CLIENT_FLUSH, deadline_ms, NULL,
                                     cluster->now, &g_dependent),
                         0);
    }
    fake_destroy(cluster);
}

/* If a callback resubmits a call that fails immediately, the new result is delivered only after the
 * next step. The network and the timers therefore still run. */
static void test_again_from_the_callback(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done put;
    struct client_done done;
    struct kho_item item = {.key = "k", .key_len = 1, .value = "v", .value_len = 1};
    kho_call_id call;
    fake_call(cluster, CLIENT_GET, "k", NULL);
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 30000, &put);
    fake_run(cluster, 10000, &put);
    for (int step = 0; step < 3; step++) {
        int delivered = 0;
        assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 30000,
                                        NULL, cluster->now, &call),
                         0);
        client_step_end(cluster->client, cluster->now);
        while (client_next_done(cluster->client, &done)) {
            assert_int_equal(done.records.results[0].status, KHO_EUNAVAILABLE);
            assert_true(delivered++ <= step);
            assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 30000,
                                            NULL, cluster->now, &call),
                             0);
        }
        assert_int_equal(delivered, step + 1);
    }
    fake_destroy(cluster);
}

/* Runs a series of calls while allocation `fail_at` fails, and all later ones too if `on` is set.
 * Sets `ret_over` if the run made fewer allocations than that. */
static void run_with_failing_allocation(uint64_t fail_at, bool on, bool *ret_over)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    static const enum client_verb verbs[] = {CLIENT_PUT, CLIENT_GET,    CLIENT_DEL,
                                             CLIENT_GET, CLIENT_APPEND, CLIENT_STAT};
    static char big[400000], text[400000];
    fake_random_bytes(big, sizeof big, 10);
    cluster->fail_at = fail_at;
    cluster->fail_on = on;
    int status = client_create(&options, 42, cluster->now, &cluster->client);
    uint32_t submitted = 0;
    for (size_t i = 0; status == 0 && i < KHO_COUNT_OF(verbs) * 3; i++) {
        enum client_verb verb = verbs[i % KHO_COUNT_OF(verbs)];
        struct fake_done done = {0};
        kho_call_id call = 0;
        struct kho_item item = {.key = "k",
                                .key_len = verb == CLIENT_APPEND ? 0 : 1,
                                .value = i < 6    ? "v"
                                         : i < 12 ? big
                                                  : text,
                                .value_len = i < 6 ? 1 : sizeof big};
        int taken = client_records(cluster->client, verb, "people", &item, 1, 3000, &done,
                                   cluster->now, &call);
        assert_true(taken == 0 || taken == -ENOMEM);
        if (i == 3)
            for (int n = 0; n < FAKE_NODES; n++)
                fake_node_map(cluster, n, 2);
        if (i == 8)
            fake_disconnect(cluster, 1);
        if (taken != 0)
            continue;
        submitted++;
        fake_run(cluster, 4000, &done);
        assert_true(done.completed);
    }
    if (status == 0) {
        struct fake_done closed = {0};
        client_close(cluster->client, &closed, cluster->now);
        fake_run(cluster, 20000, &closed);
        assert_true(closed.completed);
        assert_int_equal(cluster->dones, submitted + 1);
    } else {
        assert_int_equal(status, -ENOMEM);
        cluster->client = NULL;
    }
    *ret_over = cluster->allocations < fail_at;
    fake_destroy(cluster);
}

/* Whichever allocation fails, each call is refused or completes once, and nothing leaks. */
static void test_failing_allocations(void **state)
{
    (void)state;
    for (int on = 0; on < 2; on++) {
        bool over = false;
        for (uint64_t n = 1; !over; n++)
            run_with_failing_allocation(n, on == 1, &over);
    }
}

/* Invalid bytes close the connection on which they arrive, and have no other effect. */
static void test_malformed_responses(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct kho_random random;
    kho_random_init(&random, 5);
    fake_call(cluster, CLIENT_PUT, "k", "v");
    for (int round = 0; round < 60; round++) {
        uint8_t junk[400];
        for (size_t i = 0; i < sizeof junk; i++)
            junk[i] = (uint8_t)kho_random_next(&random);
        if (round % 2 == 0)
            kho_store32(junk, 300);
        for (int i = 0; i < FAKE_CONNS; i++)
            if (cluster->conns[i].open && cluster->conns[i].node == round % 3)
                client_received(cluster->client, i, junk, sizeof junk, cluster->now);
        struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
        assert_int_equal(get.first.status, 0);
        fake_run(cluster, 3000, NULL);
    }
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_longest_deadline),
        cmocka_unit_test(test_destroy_in_the_middle),
        cmocka_unit_test(test_destroy_with_dependent_calls),
        cmocka_unit_test(test_again_from_the_callback),
        cmocka_unit_test(test_failing_allocations),
        cmocka_unit_test(test_malformed_responses),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
