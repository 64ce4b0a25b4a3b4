/* handle_large_test.c: tests writing and reading large values, including refusals and memory
 * limits. It uses the fake store. */
#include "tests/lib/node/large_value.h"

/* The largest value is written and read back intact, and small requests on the same connection are
 * served between its DATA frames. */
static void test_large(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    const uint8_t *body;
    large_fill();
    large_put(s, 0, "key-1", KHO_VALUE_MAX);
    assert_int_equal(fake->records[0].record.raw_len, KHO_VALUE_MAX);
    serving_put(s, 0, "key-2", 100, "small", 5);
    frame_begin(&frame);
    frame_add_read(&frame, s, 1, "key-2", KHO_READ_RECORD, false);
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_HEADER, true);
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    uint64_t read = serving_send(s, 0, &frame, WIRE_READ, 0);
    shard_step_end(s->shard, s->now);
    frame_begin(&frame);
    uint64_t probe = serving_send(s, 0, &frame, WIRE_STATUS, 0);
    serving_step(s);
    uint32_t responded = 0, bytes = 0, larges = 0;
    bool in_value = false, status_in_between = false, last = false;
    while (serving_response(s, 0, &header, &body)) {
        uint32_t len = header.length - KHO_FRAME_HEADER;
        if (header.request == probe) {
            status_in_between = in_value;
            continue;
        }
        assert_int_equal(header.request, read);
        assert_false(last);
        last = (header.flags & KHO_FRAME_MORE) == 0;
        if (header.type == WIRE_DATA) {
            assert_true(in_value);
            assert_memory_equal(body, large_value + bytes, len);
            bytes += len;
            in_value = (header.flags & KHO_FRAME_LAST_DATA) == 0;
            if (!in_value)
                assert_int_equal(bytes, KHO_VALUE_MAX);
            continue;
        }
        assert_false(in_value);
        for (uint32_t at = 0; at < len;) {
            struct wire_read_response response;
            wire_read_response_decode(body + at, &response);
            assert_int_equal(response.status, 0);
            assert_int_equal(response.state, WIRE_PRESENT);
            at += WIRE_READ_RESPONSE;
            responded++;
            if ((header.flags & KHO_FRAME_LARGE) != 0) {
                assert_int_equal(response.record_len,
                                 KHO_RECORD_HEADER + 5 + KHO_LINEAGE_SIZE + KHO_VALUE_MAX);
                assert_int_equal(len - at, KHO_RECORD_HEADER + 5 + KHO_LINEAGE_SIZE);
                in_value = true;
                bytes = 0;
                larges++;
                break;
            }
            if (response.index == 2)
                assert_int_equal(response.record_len, KHO_RECORD_HEADER + 5 + KHO_LINEAGE_SIZE);
            at += response.record_len;
        }
    }
    assert_true(last);
    assert_int_equal(responded, 4);
    assert_int_equal(larges, 2);
    assert_true(status_in_between);
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

/* Many slow clients can read large values at once. Each occupies a read slot, none blocks the
 * others forever, and all values arrive complete. */
static void test_large_many_readers(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    enum { READERS = 40, EACH = 3, BYTES = 3 << 20 };
    large_fill();
    large_put(s, 0, "key-1", BYTES);
    for (int32_t c = 1; c <= READERS; c++) {
        serving_connect(s, c);
        s->conns[c].hold_sends = true;
        for (int k = 0; k < EACH; k++) {
            frame_begin(&frame);
            frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
            frame_add_read(&frame, s, 1, "key-2", KHO_READ_RECORD, false);
            serving_send(s, c, &frame, WIRE_READ, 0);
        }
    }
    serving_step(s);
    assert_true(fake->pinned <= 8); /* At most 20 MiB of values. */
    for (int32_t c = READERS; c >= 1; c--)
        serving_release_send(s, c);
    serving_step(s);
    for (int32_t c = 1; c <= READERS; c++) {
        struct wire_header header;
        const uint8_t *body;
        uint32_t bytes = 0, ended = 0;
        while (serving_response(s, c, &header, &body)) {
            bytes += header.type == WIRE_DATA ? header.length - KHO_FRAME_HEADER : 0;
            ended += (header.flags & KHO_FRAME_MORE) == 0;
        }
        assert_int_equal(bytes, EACH * BYTES);
        assert_int_equal(ended, EACH);
    }
    assert_int_equal(fake->pinned, 0);
    assert_int_equal(fake->kept, 0);
    serving_destroy(s);
}

/* If a client disconnects in the middle of a value, the value stays in memory exactly until the
 * send in flight has completed. */
static void test_large_reader_gone(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct serving_conn *c = &s->conns[1];
    large_fill();
    large_put(s, 0, "key-1", 3 << 20);
    serving_connect(s, 1);
    c->hold_sends = true;
    frame_begin(&frame);
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    serving_send(s, 1, &frame, WIRE_READ, 0);
    serving_step(s);
    /* Complete the sends of the frame that announces the value and of the first DATA header. */
    while (c->held->len < KHO_FRAME_MAX - KHO_FRAME_HEADER) {
        struct op *op = c->held;
        c->held = NULL;
        shard_completed(s->shard, op, s->now);
        serving_step(s);
        assert_non_null(c->held);
    }
    shard_disconnected(s->shard, 1, s->now);
    assert_int_equal(fake->kept, 1);
    serving_step(s);
    assert_true(c->closed);
    assert_int_equal(fake->pinned, 0);
    assert_int_equal(fake->kept, 0);
    serving_destroy(s);
}

/* A failed large write is cleaned up. If its first frame is refused, its data is discarded. If the
 * data is longer or shorter than announced, the connection is closed. If the client disconnects
 * before the end, the memory is freed. */
static void test_large_refused(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    char foreign[32];
    large_fill();
    serving_key(s, 0, false, foreign, sizeof foreign);
    uint64_t request = large_begin(s, 0, foreign, 1000);
    large_data(s, 0, request, 0, 600, false);
    large_data(s, 0, request, 600, 400, true);
    serving_step(s);
    assert_int_equal(status_at(serving_expect(s, 0, request, 0, &header), 0), KHO_ENOTREPLICA);
    uint32_t sizes[3][2] = {{600, false}, {1001, true}, {400, true}};
    for (int i = 0; i < 3; i++) {
        serving_connect(s, 1);
        request = large_begin(s, 1, "key-1", 1000);
        large_data(s, 1, request, 0, sizes[i][0], sizes[i][1]);
        if (i == 0)
            large_data(s, 1, request, 0, 600, true);
        serving_step(s);
        assert_true(s->conns[1].closed);
    }
    uint64_t before = shard_stat(s->shard, STAT_memory_bytes);
    for (int i = 0; i < 100; i++) {
        serving_connect(s, 1);
        request = large_begin(s, 1, "key-1", KHO_VALUE_MAX);
        large_data(s, 1, request, 0, 1000, false);
        serving_step(s);
        shard_disconnected(s->shard, 1, s->now);
        serving_step(s);
        assert_true(s->conns[1].closed);
    }
    assert_int_equal(shard_stat(s->shard, STAT_memory_bytes), before);
    assert_int_equal(fake->count, 0);
    large_put(s, 0, "key-1", 300000);
    serving_destroy(s);
}

/* Incoming large values share a limited amount of memory. When it is exhausted, the shard stops
 * reading from a connection that starts a value, and returns KHO_EBUSY to one that already has a
 * value in flight. A client that stalls is disconnected so that the others can continue. */
static void test_large_bound(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    large_fill();
    serving_connect(s, 1);
    serving_connect(s, 2);
    /* With 128 MiB of memory the buffer budget is 32 MiB, of which 24 MiB are for large values. */
    uint64_t held = large_begin(s, 1, "key-1", KHO_VALUE_MAX);
    uint64_t busy = large_begin(s, 1, "key-2", KHO_VALUE_MAX);
    serving_step(s);
    assert_int_equal(status_at(serving_expect(s, 1, busy, 0, &header), 0), KHO_EBUSY);
    uint64_t waits = large_begin(s, 2, "key-2", KHO_VALUE_MAX);
    large_data(s, 2, waits, 0, 100000, false);
    serving_step(s);
    assert_false(s->conns[2].receiving);
    assert_true(s->conns[1].receiving);
    large_put(s, 0, "key-2", 1 << 20);
    serving_sleep(s, 3000);
    for (uint32_t i = 0; i < 6; i++)
        large_data(s, 1, held, i * 200000, 200000, false);
    serving_sleep(s, 3000);
    assert_true(s->conns[1].open);
    serving_sleep(s, 3000);
    assert_true(s->conns[1].closed);
    assert_true(s->conns[2].open);
    assert_true(s->conns[2].receiving);
    large_end(s, 2, waits, 100000, KHO_VALUE_MAX);
    serving_destroy(s);
}

/* A client that sends a large value very slowly is disconnected, but only if others are waiting for
 * the memory. */
static void test_large_trickle(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    large_fill();
    serving_connect(s, 1);
    serving_connect(s, 2);
    uint64_t slow = large_begin(s, 1, "key-1", KHO_VALUE_MAX);
    uint32_t at = 0;
    for (; at < 200 * 100; at += 100) {
        large_data(s, 1, slow, at, 100, false);
        serving_sleep(s, 1000);
    }
    assert_true(s->conns[1].open);
    uint64_t waits = large_begin(s, 2, "key-2", KHO_VALUE_MAX);
    serving_step(s);
    assert_false(s->conns[2].receiving);
    int seconds = 0;
    for (; s->conns[1].open && seconds < 60; at += 100, seconds++) {
        large_data(s, 1, slow, at, 100, false);
        serving_sleep(s, 1000);
    }
    assert_true(seconds >= 4 && seconds <= 7);
    assert_non_null(strstr(s->event, "other clients waited for the memory"));
    assert_true(s->conns[2].receiving);
    large_end(s, 2, waits, 0, KHO_VALUE_MAX);
    serving_destroy(s);
}

/* An active sender behind 24 stalled ones waits for one stall timeout, not for 24. */
static void test_large_stalled_senders(void **state)
{
    (void)state;
    enum { STALLED = 24, LIVE = STALLED + 1 };
    struct serving *s = serving_ready();
    large_fill();
    for (int32_t c = 1; c <= LIVE; c++)
        serving_connect(s, c);
    for (int32_t c = 1; c <= STALLED; c++)
        large_begin(s, c, "key-1", KHO_VALUE_MAX);
    uint64_t request = large_begin(s, LIVE, "key-2", KHO_VALUE_MAX);
    serving_step(s);
    assert_false(s->conns[LIVE].receiving);
    for (int second = 0; second < 6; second++)
        serving_sleep(s, 1000);
    assert_true(s->conns[1].closed);
    assert_true(s->conns[LIVE].receiving);
    large_end(s, LIVE, request, 0, KHO_VALUE_MAX);
    serving_destroy(s);
}

/* A client that does not read its responses cannot postpone the timeout by sending more
 * requests. */
static void test_requests_without_reading(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    serving_connect(s, 1);
    s->conns[1].hold_sends = true;
    for (int second = 0; second < 90 && s->conns[1].open; second++) {
        frame_begin(&frame);
        serving_send(s, 1, &frame, WIRE_STATUS, 0);
        serving_sleep(s, 1000);
    }
    assert_true(s->conns[1].closed);
    assert_non_null(strstr(s->event, "it had unread responses"));
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_large),
        cmocka_unit_test(test_large_many_readers),
        cmocka_unit_test(test_large_reader_gone),
        cmocka_unit_test(test_large_refused),
        cmocka_unit_test(test_large_bound),
        cmocka_unit_test(test_large_trickle),
        cmocka_unit_test(test_large_stalled_senders),
        cmocka_unit_test(test_requests_without_reading),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
