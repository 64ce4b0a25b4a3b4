/* borrowed_test.c: the simulator detects a core that breaks the rules for operations, buffers or
 * calls. The tests give the simulated network and client what such a faulty core would produce. */
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/net/net.h"

#include "tests/scenario/lib/story.h"

/* --- Sends ------------------------------------------------------------------------------------ */

struct send_rig {
    struct sim sim;
    struct vnet *net;
    struct client_op connect, send;
    uint8_t bytes[1000];
    unsigned ended;
};

static uint64_t never_paused(void *owner, uint32_t node)
{
    (void)owner;
    (void)node;
    return 0;
}
static int listens(void *owner, uint32_t node)
{
    (void)owner;
    (void)node;
    return 1;
}
static void on_completed(void *owner, uint32_t client, struct client_op *op)
{
    struct send_rig *send_rig = owner;
    (void)client;
    (void)op;
    send_rig->ended++;
}
static void on_disconnected(void *owner, uint32_t client, int32_t conn, int error)
{
    (void)owner;
    (void)client;
    (void)conn;
    (void)error;
}

/* Connects a client and starts a send. The send stays in flight, because the simulated network's
 * receive window is 0 bytes. */
static void send_rig_begin(struct send_rig *send_rig)
{
    static const struct vnet_callbacks callbacks = {.node_paused_until = never_paused,
                                                    .node_listening = listens,
                                                    .client_completed = on_completed,
                                                    .client_disconnected = on_disconnected};
    struct vnet_options options = {.delay_ns = SIM_MS, .connections_max = 4, .window_bytes = 0};
    *send_rig =
        (struct send_rig){.connect = {.kind = CLIENT_OP_CONNECT, .host = "n0", .port = VNET_PORT},
                          .send = {.kind = CLIENT_OP_SEND, .len = sizeof send_rig->bytes}};
    sim_init(&send_rig->sim, 1, false);
    send_rig->net = vnet_create(&send_rig->sim, &options, &callbacks, send_rig);
    vnet_client_op(send_rig->net, 0, &send_rig->connect);
    sim_run(&send_rig->sim, send_rig->sim.now_ns + SIM_S, NULL);
    assert_int_equal(send_rig->ended, 1);
    assert_int_equal(send_rig->connect.result, 0);
    send_rig->send.data = send_rig->bytes;
    vnet_client_op(send_rig->net, 0, &send_rig->send);
}

/* Closes the connection, which ends the send. Checks that the simulator's failure message contains
 * `failure` or, if that is NULL, that the simulator has not failed. */
static void send_rig_finish(struct send_rig *send_rig, const char *failure)
{
    struct client_op close = {.kind = CLIENT_OP_CLOSE};
    if (!send_rig->sim.failed) {
        assert_int_equal(send_rig->ended, 1);
        vnet_client_op(send_rig->net, 0, &close);
        sim_run(&send_rig->sim, send_rig->sim.now_ns + SIM_S, NULL);
    }
    if (failure == NULL)
        assert_string_equal(send_rig->sim.failure, "");
    else if (strstr(send_rig->sim.failure, failure) == NULL)
        fail_msg("expected '%s', got '%s'", failure, send_rig->sim.failure);
    vnet_destroy(send_rig->net);
    sim_fini(&send_rig->sim);
}

/* An untouched buffer passes. A changed buffer, a changed operation and a send that is submitted
 * twice are detected. */
static void test_sends(void **state)
{
    (void)state;
    struct send_rig send_rig;
    send_rig_begin(&send_rig);
    send_rig_finish(&send_rig, NULL);
    send_rig_begin(&send_rig);
    send_rig.bytes[999] ^= 1;
    send_rig_finish(&send_rig, "changed a send while it was in flight");
    send_rig_begin(&send_rig);
    send_rig.send.len--;
    send_rig_finish(&send_rig, "changed a send while it was in flight");
    send_rig_begin(&send_rig);
    vnet_client_op(send_rig.net, 0, &send_rig.send);
    send_rig_finish(&send_rig, "submitted again");
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* A completion must be delivered only once, and only to its own call. */
static void test_call_completions(void **state)
{
    (void)state;
    for (int how = 0; how < 4; how++) {
        struct story *s = story_begin(NULL, 1);
        struct kho_item item = {.key = "k", .key_len = 1, .value = "v", .value_len = 1};
        struct call_result a = {0};
        assert_int_equal(submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 5000), 0);
        struct client_done done = {
            .verb = CLIENT_PUT, .call = a.call, .context = &a, .last = true, .status = 0};
        if (how == 0)
            done.call++;
        if (how == 1)
            done.verb = CLIENT_GET;
        if (how >= 2)
            story_await(s, &a, 0);
        done.last = how != 3; /* a progress report for a completed call */
        assert_false(s->sim.failed);
        call_result_deliver(s->client, &done);
        assert_true(s->sim.failed);
        assert_non_null(strstr(s->sim.failure, "is not in flight"));
        s->sim.failed = false;
        assert_true(a.done || call_result_wait(&a, s->client, 60 * SIM_S));
        call_result_fini(&a);
        story_end(s);
    }
}

/* A call that never completes is detected. */
static void test_calls_left_over(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    struct call_result never = {0};
    assert_true(call_results_wait_all(s->cluster, SIM_S));
    queue_push(&s->client->calls, &never.link);
    assert_false(call_results_wait_all(s->cluster, SIM_S));
    queue_remove(&never.link);
    assert_true(call_results_wait_all(s->cluster, SIM_S));
    story_end(s);
}

/* --- Memory ----------------------------------------------------------------------------------- */

static void put_large(struct story *s, size_t len)
{
    uint8_t *value = malloc(len);
    assert_non_null(value);
    for (uint64_t i = 0, state = 1; i < len; i += 8)
        kho_store64(value + i, kho_splitmix(&state));
    struct kho_item item = {.key = "large", .key_len = 5, .value = value, .value_len = len};
    struct call_result a = {0};
    story_await(s, &a, submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 10000));
    assert_int_equal(a.results[0].status, 0);
    call_result_fini(&a);
    free(value);
}

/* A node that is killed while it sends a large value frees the value's memory. The leak sanitizer
 * checks that. */
static void test_large_response_at_a_crash(void **state)
{
    enum { LARGE = 3 << 20 };
    (void)state;
    struct cluster_options options = story_options();
    options.net.window_bytes = 1000;
    struct story *s = story_begin(&options, 1);
    uint64_t before[3], grown = 0;
    put_large(s, LARGE);
    story_flush(s);
    for (unsigned i = 0; i < 3; i++) {
        node_kill(&s->nodes[i]); /* empties the node's cache */
        story_start(s, i);
    }
    story_put(s, "small", "v");
    for (unsigned i = 0; i < 3; i++) {
        before[i] = node_stat(&s->nodes[i], STAT_memory_bytes);
        vnet_block(s->cluster->net, UINT32_MAX, i, false, true);
    }
    struct kho_item item = {.key = "large", .key_len = 5};
    struct call_result a = {0};
    assert_int_equal(submit_records(&a, s->client, CLIENT_GET, "records", &item, 1, 30000), 0);
    story_run_ms(s, 500);
    for (unsigned i = 0; i < 3; i++)
        grown += node_stat(&s->nodes[i], STAT_memory_bytes) >= before[i] + LARGE;
    assert_true(grown > 0);
    for (unsigned i = 0; i < 3; i++)
        node_kill(&s->nodes[i]);
    vnet_heal(s->cluster->net);
    for (unsigned i = 0; i < 3; i++)
        story_start(s, i);
    story_await(s, &a, 0);
    assert_int_equal(a.results[0].status, 0);
    assert_int_equal(a.results[0].value_len, LARGE);
    call_result_fini(&a);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sends),
        cmocka_unit_test(test_call_completions),
        cmocka_unit_test(test_calls_left_over),
        cmocka_unit_test(test_large_response_at_a_crash),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
