/* conn_admission_test.c: tests the connection limit, the connections reserved for admins, and
 * heartbeats. */
#include "tests/lib/node/large_value.h"

enum { CLIENTS_MAX = SERVING_CONNS - SERVING_CONNS / 8 };

/* Returns a shard with CLIENTS_MAX connections, of which number 0 is the least recently used. */
static struct serving *full_shard(void)
{
    struct serving *s = serving_ready();
    s->client_flags = KHO_CLIENT_NOTICES;
    for (int32_t c = 1; c < CLIENTS_MAX; c++)
        serving_connect(s, c);
    return s;
}

static int hello_status(struct serving *s, int32_t conn)
{
    struct wire_hello_node hello;
    serving_hello(s, conn, NULL, 0, &hello);
    return hello.status;
}

static uint32_t open_count(const struct serving *s)
{
    uint32_t count = 0;
    for (int32_t c = 0; c < SERVING_CONNS; c++)
        count += s->conns[c].open;
    return count;
}

static void expect_notice(struct serving *s, int32_t conn, int status)
{
    struct wire_header header;
    serving_expect(s, conn, 0, status, &header);
    assert_int_equal(header.type, WIRE_NOTICE);
    assert_int_equal(header.length, KHO_FRAME_HEADER);
}

/* At the connection limit, a new client replaces the least recently used connection that has
 * nothing in flight. The new client is refused if all other connections are less than a second old.
 * An idle connection stays open unless a new client needs its place. */
static void test_eviction(void **state)
{
    (void)state;
    struct serving *s = full_shard();
    assert_int_equal(hello_status(s, CLIENTS_MAX), KHO_ECONNLIMIT);
    assert_non_null(strstr(s->event, "all 56 connections are in use"));
    large_begin(s, 1, "key-1", 1 << 20);
    for (int32_t c = 0; c < CLIENTS_MAX; c++) {
        frame_begin(&frame);
        if (c != 1 && c != 7)
            serving_send(s, c, &frame, WIRE_STATUS, 0);
    }
    serving_sleep(s, 30000);
    assert_int_equal(open_count(s), CLIENTS_MAX);

    assert_int_equal(hello_status(s, CLIENTS_MAX), 0);
    expect_notice(s, 7, KHO_ECONNLIMIT);
    assert_true(s->conns[7].closed);
    assert_int_equal(hello_status(s, 7), 0);
    assert_true(s->conns[1].open);
    assert_true(s->conns[0].closed);
    assert_int_equal(open_count(s), CLIENTS_MAX);
    serving_destroy(s);
}

/* Admins can use the reserved connections while other clients are refused. Within a second, the
 * shard closes enough ordinary connections to restore the reserve. */
static void test_reserve(void **state)
{
    (void)state;
    struct serving *s = full_shard();
    assert_int_equal(hello_status(s, CLIENTS_MAX), KHO_ECONNLIMIT);
    s->client_flags |= KHO_CLIENT_ADMIN;
    for (int32_t c = CLIENTS_MAX; c < SERVING_CONNS; c++)
        assert_int_equal(hello_status(s, c), 0);
    assert_int_equal(open_count(s), SERVING_CONNS);
    serving_sleep(s, 1000);
    assert_int_equal(open_count(s), CLIENTS_MAX);
    for (int32_t c = CLIENTS_MAX; c < SERVING_CONNS; c++)
        assert_true(s->conns[c].open);
    serving_destroy(s);
}

/* Evicted clients that never take their notice occupy only half of the reserve. */
static void test_evicted_clients_do_not_read(void **state)
{
    (void)state;
    struct serving *s = full_shard();
    serving_sleep(s, 2000);
    for (int32_t c = 0; c < CLIENTS_MAX; c++)
        s->conns[c].hold_sends = true;
    for (int32_t c = CLIENTS_MAX; c < SERVING_CONNS; c++)
        assert_int_equal(hello_status(s, c), 0);
    assert_int_equal(open_count(s), CLIENTS_MAX + (SERVING_CONNS - CLIENTS_MAX) / 2);
    serving_destroy(s);
}

/* While a client waits for the shard's memory, it gets two heartbeats per second if its HELLO set
 * KHO_CLIENT_NOTICES. An idle client gets none. A client that stalls in the middle of a value is
 * still disconnected. */
static void test_heartbeats(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    serving_connect(s, 4);
    s->client_flags = KHO_CLIENT_NOTICES;
    for (int32_t c = 1; c <= 3; c++)
        serving_connect(s, c);
    serving_sleep(s, 1000);
    assert_int_equal(shard_receive_max(s->shard, 2), KHO_FRAME_MAX);
    large_begin(s, 1, "key-1", KHO_VALUE_MAX);
    assert_int_equal(shard_receive_max(s->shard, 2), 4096);
    large_begin(s, 2, "key-2", KHO_VALUE_MAX);
    large_begin(s, 4, "key-2", KHO_VALUE_MAX);
    serving_sleep(s, 3000);
    assert_false(s->conns[2].receiving);
    for (int i = 0; i < 6; i++)
        expect_notice(s, 2, 0);
    for (int32_t c = 2; c <= 4; c++)
        serving_expect_nothing(s, c);
    serving_sleep(s, 1500);
    assert_true(s->conns[1].closed);
    /* The stalled client's memory goes to the client that began to wait last. */
    assert_true(s->conns[4].receiving);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_eviction),
        cmocka_unit_test(test_reserve),
        cmocka_unit_test(test_evicted_clients_do_not_read),
        cmocka_unit_test(test_heartbeats),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
