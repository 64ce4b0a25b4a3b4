/* overload_test.c: overload slows calls down and does not fail them. */
#include "tests/scenario/lib/story.h"

#include "client/lib/rpc/session.h"

enum { CLIENTS = 12 };

static struct story *begin(uint32_t clients_max, uint64_t seed)
{
    struct cluster_options options;
    cluster_options_init(&options);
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
 * until its deadline and fails with KHO_ECONNLIMIT. An admin's status call gets through at once. */
static void test_connections_taken(void **state)
{
    (void)state;
    struct story *s = begin(1, 4);
    struct raw holders[3];
    struct call_result status = {0};
    story_run_ms(s, 2000);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(raw_open(&holders[i], &s->nodes[i], NULL, 0), 0);
        assert_int_equal(holders[i].hello.status, 0);
        vnet_raw_send(s->cluster->net, holders[i].conn, "\x40", 1);
    }
    struct outcome put = story_write(s, s->client, CLIENT_PUT, "k", "v", NULL, 8000);
    assert_int_equal(put.status, KHO_ECONNLIMIT);
    assert_int_equal(put.outcome, KHO_NOT_APPLIED);
    assert_int_equal(put.took_ms, 8000);

    assert_int_equal(submit_status(&status, &s->cluster->clients[1], 1000), 0);
    assert_true(call_result_wait(&status, &s->cluster->clients[1], 100 * SIM_MS));
    assert_int_equal(status.count, 3);
    for (int i = 0; i < 3; i++)
        assert_int_equal(status.nodes[i].status, 0);
    call_result_fini(&status);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_disks),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_more_clients_than_connections),
        cmocka_unit_test(test_connections_taken),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
