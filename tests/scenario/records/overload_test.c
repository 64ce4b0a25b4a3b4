/* overload_test.c: overload slows calls down and does not fail them. */
#include "tests/scenario/lib/story.h"

#include "client/lib/kv/state/types.h"

enum { CLIENTS = 12 };

static struct story *begin(uint32_t clients_max, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.clients = CLIENTS;
    options.clients_max = clients_max;
    return story_begin(&options, seed);
}

static void set_disk_times(struct story *s, uint64_t ns)
{
    for (int i = 0; i < 3; i++)
        vdisk_faults(s->nodes[i].disk)->write_ns = vdisk_faults(s->nodes[i].disk)->read_ns = ns;
}

/* `clients` clients each put or get their own key at the same moment, and all must succeed. */
static void burst(struct story *s, uint32_t clients, enum client_verb verb, const uint8_t *value,
                  size_t len)
{
    struct call_result calls[CLIENTS] = {0};
    for (uint32_t i = 0; i < clients; i++) {
        struct kho_item item = {.key = &i, .key_len = sizeof i, .value = value, .value_len = len};
        assert_int_equal(
            submit_records(&calls[i], &s->cluster->clients[i], verb, "records", &item, 1, 120000),
            0);
    }
    assert_true(call_results_wait_all(s->cluster, 121 * SIM_S));
    for (uint32_t i = 0; i < clients; i++) {
        assert_int_equal(calls[i].results[0].status, 0);
        assert_int_equal(calls[i].results[0].value_len, len);
        call_result_fini(&calls[i]);
    }
}

/* Counts the sessions of all clients: the connected ones or, if `parked` is set, the parked ones. A
 * parked session does not reconnect until it has work. */
static uint32_t sessions(const struct story *s, bool parked)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < CLIENTS; i++) {
        QUEUE_FOREACH (link, &s->cluster->clients[i].client->sessions) {
            const struct session *session = KHO_CONTAINER_OF(link, struct session, link);
            count += parked ? session->parked : session->state == SESSION_UP;
        }
    }
    return count;
}

/* Every disk takes about 10 s per write. The put waits for them, and is sent only once. */
static void test_slow_disks(void **state)
{
    (void)state;
    struct story *s = begin(0, 1);
    story_put(s, "k", "old");
    story_flush(s);
    const struct session *session = s->client->client->endpoints[0]->sessions[0];
    uint64_t connected_ns = session->state_since_ns;
    set_disk_times(s, 10 * SIM_S);
    struct outcome put = story_write(s, s->client, CLIENT_PUT, "k", "new", NULL, 100000);
    assert_int_equal(put.status, 0);
    assert_true(put.took_ms > 4000);
    assert_int_equal(session->state_since_ns, connected_ns);
    story_end(s);
}

/* Six clients each put and then get a 9 MiB value at the same time. A node has memory for only two
 * such values, and its disk is slow. All calls must succeed. */
static void test_large_values(void **state)
{
    (void)state;
    enum { BYTES = 9 << 20 };
    struct story *s = begin(0, 2);
    struct kho_random random;
    uint8_t *value = malloc(BYTES);
    assert_non_null(value);
    kho_random_init(&random, 2);
    for (size_t i = 0; i < BYTES; i += 8)
        kho_store64(value + i, kho_random_next(&random));
    set_disk_times(s, 300 * SIM_MS);
    uint64_t since_ns = s->sim.now_ns;
    burst(s, 6, CLIENT_PUT, value, BYTES);
    assert_true(s->sim.now_ns - since_ns > 4 * SIM_S);
    burst(s, 6, CLIENT_GET, NULL, BYTES);
    free(value);
    story_end(s);
}

/* Twelve clients share three connections per node. All are served, and evicted clients do not
 * reconnect until they have work again. */
static void test_more_clients_than_connections(void **state)
{
    (void)state;
    struct story *s = begin(3, 3);
    sim_client_crash(s->admin);

    /* A client that has just got its map still asks the other seeds, and may leave a slot free. */
    burst(s, CLIENTS, CLIENT_PUT, (const uint8_t *)"first", 5);
    story_run_ms(s, 20000);

    for (int round = 0; round < 2; round++) {
        burst(s, CLIENTS, CLIENT_PUT, (const uint8_t *)"value", 5);
        story_run_ms(s, 20000);
        uint64_t refused = node_stat(&s->nodes[0], STAT_requests_refused);
        for (int second = 0; second < 30; second++) {
            story_run_ms(s, 1000);
            assert_int_equal(sessions(s, false), 3 * 3);
            assert_int_equal(sessions(s, true), (CLIENTS - 3) * 3);
        }
        assert_int_equal(node_stat(&s->nodes[0], STAT_requests_refused), refused);
    }
    burst(s, CLIENTS, CLIENT_GET, NULL, 5);
    story_end(s);
}

/* Each node allows one connection, and a client that has sent part of a frame holds it. A put waits
 * until its deadline and fails with KHO_ECONNLIMIT, whether or not its client has got a map. An
 * admin's status call gets through at once. */
static void test_connections_taken(void **state)
{
    (void)state;
    struct story *s = begin(1, 4);
    struct raw holders[3];
    struct call_result status = {0};
    story_run_ms(s, 20000);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(raw_open(&holders[i], &s->nodes[i], NULL, 0), 0);
        assert_int_equal(holders[i].hello.status, 0);
        vnet_raw_send(s->cluster->net, holders[i].conn, "\x40", 1);
    }
    story_run_ms(s, 2000); /* the nodes evict the clients that had the slots */

    for (int restarted = 0; restarted < 2; restarted++) {
        struct outcome put = story_write(s, s->client, CLIENT_PUT, "k", "v", NULL, 8000);
        assert_int_equal(put.status, KHO_ECONNLIMIT);
        assert_int_equal(put.outcome, KHO_NOT_APPLIED);
        assert_int_equal(put.took_ms, 8000);
        assert_int_equal(client_has_map(s->client->client), !restarted);
        story_restart_client(s);
    }

    assert_int_equal(submit_status(&status, s->admin, 1000), 0);
    assert_true(call_result_wait(&status, s->admin, 100 * SIM_MS));
    assert_int_equal(status.count, 3);
    for (int i = 0; i < 3; i++)
        assert_int_equal(status.nodes[i].status, 0);
    call_result_fini(&status);
    story_end(s);
}

/* Submits one call that puts the keys from `first` on. */
static void put_range(struct story *s, struct call_result *call, uint32_t first, uint32_t count)
{
    uint32_t *keys = calloc(count, sizeof *keys);
    struct kho_item *items = calloc(count, sizeof *items);
    assert_true(keys != NULL && items != NULL);
    for (uint32_t i = 0; i < count; i++) {
        keys[i] = first + i;
        items[i] = (struct kho_item){.key = &keys[i], .key_len = 4, .value = "v", .value_len = 1};
    }
    assert_int_equal(submit_records(call, s->client, CLIENT_PUT, "records", items, count, 120000),
                     0);
    free(items);
    free(keys);
}

static void expect_applied(struct call_result *call, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        assert_int_equal(call->results[i].status, 0);
    call_result_fini(call);
}

static uint32_t writes_running(const struct story *s)
{
    uint32_t count = 0;
    QUEUE_FOREACH (link, &s->client->client->calls)
        count += KHO_CONTAINER_OF(link, struct kv_call, call.link)->preparing_count;
    return count;
}

/* A client submits ten windows of single puts at once. Only one window draws ballots, so that few
 * of them are lost. */
static void test_backlog_of_single_puts(void **state)
{
    (void)state;
    enum { PUTS = 10 * WRITE_WINDOW_SMALL };
    struct story *s = begin(0, 5);
    struct call_result *calls = calloc(PUTS, sizeof *calls);
    assert_non_null(calls);
    story_put(s, "k", "connect");
    for (uint32_t i = 0; i < PUTS; i++)
        put_range(s, &calls[i], i, 1);
    assert_in_range(writes_running(s), 0, WRITE_WINDOW_SMALL);
    assert_true(call_results_wait_all(s->cluster, 121 * SIM_S));
    for (uint32_t i = 0; i < PUTS; i++)
        expect_applied(&calls[i], 1);
    assert_in_range(s->client->client->observed.cas_retries, 0, PUTS / 100);
    free(calls);
    story_end(s);
}

/* A single put overtakes most of a large batch that was submitted before it. */
static void test_small_call_behind_a_batch(void **state)
{
    (void)state;
    enum { BATCH = 4 * WRITE_WINDOW_SMALL };
    struct story *s = begin(0, 6);
    struct call_result batch = {0};
    story_put(s, "k", "connect");
    put_range(s, &batch, 0, BATCH);
    const struct kv_call *call =
        KHO_CONTAINER_OF(s->client->client->calls.prev, struct kv_call, call.link);
    story_put(s, "k", "small");
    assert_in_range(call->ended_count, 1, BATCH / 4 * 3);
    assert_true(call_results_wait_all(s->cluster, 121 * SIM_S));
    expect_applied(&batch, BATCH);
    story_end(s);
}

/* The writes of a backlog start shard by shard, and a single put does not wait for all of them. */
static void test_backlog_is_grouped_by_shard(void **state)
{
    (void)state;
    enum { BATCH = WRITE_WINDOW_BACKLOG * WRITE_WINDOW_SMALL };
    struct cluster_options options = story_options();
    options.shards = 3;
    struct story *s = story_begin(&options, 8);
    struct call_result batch = {0};
    story_put(s, "k", "connect");
    put_range(s, &batch, 0, BATCH);
    const struct write_window *window = &s->client->client->write_windows[WRITES_OF_VALUES];
    const struct kv_call *call =
        KHO_CONTAINER_OF(s->client->client->calls.prev, struct kv_call, call.link);
    story_put(s, "k", "small");
    assert_int_not_equal(window->paced_limit, 0);
    assert_in_range(call->ended_count, 0, BATCH / 4 * 3);
    uint32_t started[3] = {0};
    for (uint32_t i = 0; i < BATCH; i++)
        started[call->key_ops[i].partition % 3] += call->key_ops[i].state != KEY_OP_QUEUED;
    for (int shard = 0; shard < 3; shard++)
        assert_true(started[shard] > 0 && started[shard] % (3 * WRITE_WINDOW_TURN) == 0);
    assert_true(call_results_wait_all(s->cluster, 121 * SIM_S));
    expect_applied(&batch, BATCH);
    story_end(s);
}

/* The window grows with the cluster, but a new map does not undo what an overload has taught it. */
static void test_window_follows_the_cluster(void **state)
{
    (void)state;
    struct write_window window;
    write_window_init(&window);
    write_window_resize(&window, 24, 16, 3);
    assert_int_equal(window.limit, 8192);
    write_window_shrink(&window);
    write_window_resize(&window, 48, 16, 3);
    assert_int_equal(window.limit, 8192 - WRITE_WINDOW_STEP);
    write_window_resize(&window, 3, 1, 3);
    assert_int_equal(window.limit, WRITE_WINDOW_SMALL);
}

/* Writes that wait for stalled disks fill the window, but the next ones start after two periods. */
static void test_stalled_writes_leave_the_window(void **state)
{
    (void)state;
    struct story *s = begin(0, 7);
    struct call_result stalled = {0}, next = {0};
    story_put(s, "k", "connect");
    set_disk_times(s, 1500 * SIM_MS);
    put_range(s, &stalled, 0, WRITE_WINDOW_SMALL);
    put_range(s, &next, WRITE_WINDOW_SMALL, 1);
    const struct kv_call *call =
        KHO_CONTAINER_OF(s->client->client->calls.prev, struct kv_call, call.link);
    story_run_ms(s, 100);
    assert_int_equal(call->key_ops[0].state, KEY_OP_QUEUED);

    /* A write whose deadline passes meanwhile names the window, and not its key. */
    struct call_result hurried;
    story_submit(s, &hurried, CLIENT_PUT, "hurried", "v", 10);
    struct outcome outcome = story_outcome(s, &hurried);
    assert_int_equal(outcome.status, KHO_EDEADLINE);
    assert_string_equal(outcome.detail, "the client had too many other writes in progress");

    story_run_ms(s, 2 * WRITE_WINDOW_PERIOD_NS / SIM_MS);
    assert_true(key_op_is_running(&call->key_ops[0]));
    assert_true(call_results_wait_all(s->cluster, 121 * SIM_S));
    expect_applied(&stalled, WRITE_WINDOW_SMALL);
    expect_applied(&next, 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_disks),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_more_clients_than_connections),
        cmocka_unit_test(test_connections_taken),
        cmocka_unit_test(test_backlog_of_single_puts),
        cmocka_unit_test(test_small_call_behind_a_batch),
        cmocka_unit_test(test_backlog_is_grouped_by_shard),
        cmocka_unit_test(test_window_follows_the_cluster),
        cmocka_unit_test(test_stalled_writes_leave_the_window),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
