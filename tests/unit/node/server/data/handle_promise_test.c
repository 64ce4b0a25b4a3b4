/* handle_promise_test.c: tests PREPARE and FENCE, and requests for records with a lineage. It uses
 * the fake store. */
#include "tests/lib/node/large_value.h"

#include <internal/proto/wire_metrics.h>

static uint64_t prepare_send(struct serving *s, uint64_t counter)
{
    frame_begin(&frame);
    frame_add_prepare(&frame, s, SERVING_CAS, "key-1", counter);
    return serving_send(s, 0, &frame, WIRE_PREPARE, 0);
}

static uint64_t fence_send(struct serving *s, uint64_t counter)
{
    frame_begin(&frame);
    kho_store64(frame_add(&frame, WIRE_FENCE_BODY), counter);
    return serving_send(s, 0, &frame, WIRE_FENCE, 0);
}

static const uint8_t *expect(struct serving *s, uint64_t request, int status)
{
    struct wire_header header;
    serving_step(s);
    return serving_expect(s, 0, request, status, &header);
}

static struct wire_prepare_response response_at(const uint8_t *body, uint32_t i)
{
    struct wire_prepare_response response;
    wire_prepare_response_decode(body + (size_t)i * WIRE_PREPARE_RESPONSE, &response);
    return response;
}

/* Writes one record, and returns its status. */
static int32_t write_one(struct serving *s, uint64_t counter, uint32_t len)
{
    frame_begin(&frame);
    frame_add_record(&frame, SERVING_CAS, "key-1", counter, large_value, len);
    return status_at(expect(s, serving_send(s, 0, &frame, WIRE_WRITE, 0), 0), 0);
}

/* Each entry of the largest PREPARE is answered in order, with the key's version. Only a replica
 * promises. The statistics count the outcomes. */
static void test_prepare(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    assert_int_equal(write_one(s, 50, 5), 0);
    frame_begin(&frame);
    frame_add_prepare(&frame, s, 0, "key-1", 9000);
    frame_add_prepare(&frame, s, 99, "key-1", 9000);
    kho_store32(frame_add_prepare(&frame, s, SERVING_CAS, "key-1", 9000) + 4, 7);
    frame_add_prepare(&frame, s, SERVING_CAS, "key-1", 9000)[36] = 1; /* a release */
    while (frame.count < KHO_FRAME_ENTRIES_MAX)
        frame_add_prepare(&frame, s, SERVING_CAS, "key-1",
                          frame.count % 2 ? 60 : 100 + frame.count);
    const uint8_t *body = expect(s, serving_send(s, 0, &frame, WIRE_PREPARE, 0), 0);
    for (uint32_t i = 0; i < 4; i++)
        assert_int_equal(response_at(body, i).refusal, WIRE_REFUSED_UNABLE);
    assert_int_equal(response_at(body, 2).probe.state, WIRE_UNKNOWN);
    for (uint32_t i = 4; i < KHO_FRAME_ENTRIES_MAX; i++) {
        struct wire_prepare_response response = response_at(body, i);
        assert_int_equal(response.refusal, i % 2 ? WIRE_REFUSED_BALLOT : WIRE_PROMISED);
        assert_int_equal(response.promise, 100 + i - i % 2);
        assert_int_equal(response.probe.version.counter, 50);
    }
    assert_int_equal(write_one(s, 60, 5), KHO_EPROMISED);
    assert_int_equal(shard_stat(s->shard, STAT_promises_given), 2046);
    assert_int_equal(shard_stat(s->shard, STAT_promises_refused), 2046 + 3);
    assert_int_equal(shard_stat(s->shard, STAT_writes_outbid), 1);
    struct wire_metrics metrics;
    frame_begin(&frame);
    body = expect(s, serving_send(s, 0, &frame, WIRE_STATUS, 0), 0);
    assert_true(wire_metrics_decode(body + STAT_COUNT * WIRE_STAT_VALUE, WIRE_METRICS, &metrics));
    assert_int_equal(metrics.operations[WIRE_OPERATION_PROBE].entries, KHO_FRAME_ENTRIES_MAX);
    assert_int_equal(metrics.operations[WIRE_OPERATION_PROBE].requests[KHO_REQUEST_REFUSED], 1);
    serving_destroy(s);
}

/* Promises and fences are reported only once the mark is durable. Refusals and questions do not
 * wait for them. */
static void test_waits_for_mark(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    fake->mark_status = -EAGAIN;
    uint64_t prepare = prepare_send(s, 100), fence = fence_send(s, 200);
    assert_int_equal(response_at(expect(s, prepare_send(s, 99), 0), 0).refusal,
                     WIRE_REFUSED_BALLOT);
    assert_int_equal(kho_load64(expect(s, fence_send(s, 0), 0)), 200);
    serving_expect_nothing(s, 0);
    fake->mark_status = 0;
    struct wire_prepare_response response = response_at(expect(s, prepare, 0), 0);
    assert_int_equal(response.refusal, WIRE_PROMISED);
    assert_int_equal(response.promise, 100);
    assert_int_equal(kho_load64(expect(s, fence, 0)), 200);
    expect(s, fence_send(s, KHO_COUNTER_MAX), KHO_ETOOFAR);
    serving_destroy(s);
}

/* If the mark fails, before or during the wait, no promise is reported. */
static void test_mark_fails(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    for (int waits = 0; waits < 2; waits++) {
        fake->mark_status = waits ? -EAGAIN : KHO_ENOSPACE;
        uint64_t prepare = prepare_send(s, 100), fence = fence_send(s, 50);
        fake->mark_status = KHO_ENOSPACE;
        expect(s, prepare, KHO_ENOSPACE);
        expect(s, fence, KHO_ENOSPACE);
        fake->mark_status = waits ? -EAGAIN : KHO_EREADONLY;
        prepare = prepare_send(s, 100);
        fake->mark_status = KHO_EREADONLY;
        assert_int_equal(response_at(expect(s, prepare, 0), 0).refusal, WIRE_REFUSED_UNABLE);
    }
    assert_int_equal(shard_stat(s->shard, STAT_promises_given), 0);
    serving_destroy(s);
}

/* A promise or fence of an older epoch is not reported (R5). */
static void test_epoch_changes(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    fake->mark_status = -EAGAIN;
    uint64_t prepare = prepare_send(s, 100), fence = fence_send(s, 200);
    serving_use_map(s, 0, 2);
    fake->mark_status = 0;
    expect(s, prepare, KHO_EEPOCHOLD);
    expect(s, fence, KHO_EEPOCHOLD);
    serving_destroy(s);
}

/* A malformed PREPARE or FENCE closes the connection, and nothing of it is promised. */
static void test_malformed(void **state)
{
    (void)state;
    for (uint32_t flaw = 0; flaw < 7; flaw++) {
        struct serving *s = serving_ready();
        frame_begin(&frame);
        frame_add_prepare(&frame, s, SERVING_CAS, "key-1", 100);
        uint8_t *second = frame_add_prepare(&frame, s, SERVING_CAS, "key-1", 101);
        if (flaw < 4)
            second[36 + flaw] = 2;
        frame.count -= flaw == 4 || flaw == 5;
        if (flaw == 6)
            frame.len = KHO_FRAME_HEADER + WIRE_FENCE_BODY;
        expect(s, serving_send(s, 0, &frame, flaw < 5 ? WIRE_PREPARE : WIRE_FENCE, 0),
               KHO_EMALFORMED);
        assert_true(s->conns[0].closed);
        assert_int_equal(fake->promised, 0);
        serving_destroy(s);
    }
}

static uint64_t large_write_begin(struct serving *s, uint32_t len)
{
    struct record record = serving_record(SERVING_CAS, "key-1", 100, large_value, len);
    frame_begin(&frame);
    record_encode_header(&record, frame_add(&frame, (uint32_t)record_prefix_size(&record)));
    return serving_send(s, 0, &frame, WIRE_WRITE_LARGE, 0);
}

/* A promise that is given while a large value is arriving refuses that write. */
static void test_large_write_outbid(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    uint64_t write = large_write_begin(s, 2000);
    large_data(s, 0, write, 0, 1000, false);
    assert_int_equal(response_at(expect(s, prepare_send(s, 101), 0), 0).refusal, WIRE_PROMISED);
    large_data(s, 0, write, 1000, 1000, true);
    assert_int_equal(status_at(expect(s, write, 0), 0), KHO_EPROMISED);
    assert_int_equal(fake->count, 0);
    serving_destroy(s);
}

/* A READ returns the lineage with the header alone, with a small value, and with a large one. */
static void test_read_returns_lineage(void **state)
{
    (void)state;
    static const uint32_t lengths[] = {5, 5, KHO_FRAME_MAX - 160};
    for (uint32_t i = 0; i < KHO_COUNT_OF(lengths); i++) {
        struct serving *s = serving_ready();
        struct record record, written = serving_record(SERVING_CAS, "key-1", 100, "", 0);
        struct wire_read_response response;
        struct wire_header header;
        const uint8_t *body = NULL;
        assert_int_equal(write_one(s, 100, lengths[i]), 0);
        frame_begin(&frame);
        frame_add_read(&frame, s, SERVING_CAS, "key-1", i ? KHO_READ_RECORD : KHO_READ_HEADER,
                       true);
        serving_send(s, 0, &frame, WIRE_READ, 0);
        serving_step(s);
        assert_true(serving_response(s, 0, &header, &body));
        assert_int_equal((header.flags & KHO_FRAME_LARGE) != 0, i == 2);
        wire_read_response_decode(body, &response);
        assert_int_equal(response.record_len, record_prefix_size(&written) + (i ? lengths[i] : 0));
        assert_int_equal(record_decode_header(body + WIRE_READ_RESPONSE,
                                              header.length - KHO_FRAME_HEADER - WIRE_READ_RESPONSE,
                                              &record),
                         record_prefix_size(&written));
        assert_memory_equal(record.lineage, written.lineage, KHO_LINEAGE_SIZE);
        serving_destroy(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_prepare),
        cmocka_unit_test(test_waits_for_mark),
        cmocka_unit_test(test_mark_fails),
        cmocka_unit_test(test_epoch_changes),
        cmocka_unit_test(test_malformed),
        cmocka_unit_test(test_large_write_outbid),
        cmocka_unit_test(test_read_returns_lineage),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
