/* metrics_test.c: tests that STATUS counts each request once, with its result and its latency. It
 * uses the fake store. */
#include "tests/lib/node/server_rig.h"

static struct serving_frame frame;

/* Returns the shard's metrics, and drops the responses that the test has not read. */
static struct wire_metrics reported(struct serving *s)
{
    struct wire_header header;
    struct wire_metrics metrics;
    serving_step(s);
    s->conns[0].taken = s->conns[0].sent_len;
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_STATUS, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    size_t offset = (size_t)header.count * WIRE_STAT_VALUE;
    assert_true(
        wire_metrics_decode(body + offset, header.length - KHO_FRAME_HEADER - offset, &metrics));
    return metrics;
}

static void expect(struct serving *s, enum wire_operation which, uint64_t ok, uint64_t refused,
                   uint64_t failed, uint64_t entries)
{
    struct kho_operation_stats operation = reported(s).operations[which];
    uint64_t timed = 0;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        timed += operation.latency.buckets[i];
    assert_int_equal(operation.requests[KHO_REQUEST_OK], ok);
    assert_int_equal(operation.requests[KHO_REQUEST_REFUSED], refused);
    assert_int_equal(operation.requests[KHO_REQUEST_FAILED], failed);
    assert_int_equal(operation.entries, entries);
    assert_int_equal(timed, ok + refused + failed);
}

/* Sends a WRITE or a READ of two keys. The node is a replica of the second only if `replica`. */
static void send_pair(struct serving *s, uint8_t type, bool replica)
{
    char key[32];
    frame_begin(&frame);
    for (uint32_t i = 0; i < 2; i++) {
        serving_key(s, i, i == 0 || replica, key, sizeof key);
        if (type == WIRE_WRITE)
            frame_add_record(&frame, 1, key, 100 + s->next_request, "v", 1);
        else
            frame_add_read(&frame, s, 1, key, KHO_READ_RECORD, false);
    }
    serving_send(s, 0, &frame, type, 0);
    serving_step(s);
}

/* A request counts under its worst entry. An absent key is not an error. */
static void test_results(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    assert_string_equal(reported(s).version, KHO_VERSION);
    expect(s, WIRE_OPERATION_ADMIN, 2, 0, 0, 0); /* the MAP_PUSH and the first STATUS */
    send_pair(s, WIRE_READ, true);
    expect(s, WIRE_OPERATION_READ, 1, 0, 0, 2);
    send_pair(s, WIRE_READ, false);
    expect(s, WIRE_OPERATION_READ, 1, 1, 0, 4);
    send_pair(s, WIRE_WRITE, true);
    expect(s, WIRE_OPERATION_WRITE, 1, 0, 0, 2);
    send_pair(s, WIRE_WRITE, false);
    expect(s, WIRE_OPERATION_WRITE, 1, 1, 0, 4);
    fake->write_status = KHO_EREADONLY;
    send_pair(s, WIRE_WRITE, false);
    expect(s, WIRE_OPERATION_WRITE, 1, 1, 1, 6);
    s->map.epoch++; /* the dispatcher refuses the frame, and no handler sees it */
    send_pair(s, WIRE_WRITE, true);
    expect(s, WIRE_OPERATION_WRITE, 1, 2, 1, 8);
    expect(s, WIRE_OPERATION_LIST, 0, 0, 0, 0);
    serving_destroy(s);
}

/* A write waits 3 ms for capacity and 4 ms for its commit. It counts once, with 7 ms. */
static void test_latency_includes_waiting(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    fake->no_capacity = fake->hold_commits = true;
    send_pair(s, WIRE_WRITE, true);
    serving_sleep(s, 3);
    fake->no_capacity = false;
    serving_sleep(s, 4);
    expect(s, WIRE_OPERATION_WRITE, 0, 0, 0, 0);
    fake->hold_commits = false;
    expect(s, WIRE_OPERATION_WRITE, 1, 0, 0, 2);
    struct kho_latency latency = reported(s).operations[WIRE_OPERATION_WRITE].latency;
    assert_int_equal(latency.sum_us, 7000);
    assert_int_equal(latency.buckets[8], 1);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_results),
        cmocka_unit_test(test_latency_includes_waiting),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
