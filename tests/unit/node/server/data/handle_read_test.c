/* handle_read_test.c: tests the responses to probes and reads. It uses the fake store. */
#include "tests/lib/node/large_value.h"

/* A probe reports the durable state of a key, or "unknown" if this node cannot vote on it. */
static void test_probe(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    struct wire_probe_response response;
    uint32_t partition;
    serving_put(s, 0, "key-1", 100, "value", 5);
    struct key_hash hash = serving_hash(s, 1, "key-1", &partition);
    struct wire_probe_request requests[] = {{1, partition, hash},
                                            {1, partition, {1, 2}},
                                            {9, partition, hash},
                                            {1, 7, hash},
                                            {1, 8, hash}};
    uint8_t states[] = {WIRE_PRESENT, WIRE_ABSENT, WIRE_ABSENT, WIRE_UNKNOWN, WIRE_UNKNOWN};
    frame_begin(&frame);
    for (int i = 0; i < 5; i++)
        wire_probe_request_encode(&requests[i], frame_add(&frame, WIRE_PROBE_REQUEST));
    fake->suspect = true;
    uint64_t request = serving_send(s, 0, &frame, WIRE_PROBE, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 5);
    assert_int_equal(header.flags, KHO_FRAME_SUSPECT);
    for (int i = 0; i < 5; i++) {
        wire_probe_response_decode(body + (size_t)i * WIRE_PROBE_RESPONSE, &response);
        assert_int_equal(response.state, states[i]);
        assert_int_equal(response.version.counter, i == 0 ? 100 : 0);
    }
    serving_destroy(s);
}

static bool is_quiet(struct serving *s)
{
    struct wire_header header;
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_PROBE, 0);
    serving_step(s);
    (void)serving_expect(s, 0, request, 0, &header);
    return (header.flags & KHO_FRAME_QUIET) != 0;
}

static void read_one(struct serving *s, bool by_fingerprint)
{
    struct wire_header header;
    frame_begin(&frame);
    frame_add_read(&frame, s, 1, "key", KHO_READ_RECORD, by_fingerprint);
    uint64_t request = serving_send(s, 0, &frame, WIRE_READ, 0);
    serving_step(s);
    (void)serving_expect(s, 0, request, 0, &header);
}

/* Responses report whether applications have been active recently, so that repair can yield to
 * them. Repair's own queries and its reads by fingerprint do not count as activity. */
static void test_quiet(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    assert_true(is_quiet(s));
    serving_put(s, 0, "key", 100, "value", 5);
    assert_false(is_quiet(s));
    serving_sleep(s, 999);
    assert_false(is_quiet(s));
    serving_sleep(s, 1);
    assert_true(is_quiet(s));
    read_one(s, true);
    assert_true(is_quiet(s));
    read_one(s, false);
    assert_false(is_quiet(s));
    serving_destroy(s);
}

/* Every entry of a read request gets exactly one result in whatever order the reads complete, and
 * at most 512 reads are in flight per shard. */
static void test_reads_in_any_order(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    enum { COUNT = 1000 };
    static uint8_t seen[6][COUNT];
    memset(seen, 0, sizeof seen);
    uint64_t requests[6];
    char key[32];
    for (uint32_t i = 0; i < 20; i++) {
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100 + i, large_value, i * 100);
    }
    fake->hold_reads = true;
    fake->last_read_first = true;
    for (int32_t c = 0; c < 6; c++) {
        if (c > 0)
            serving_connect(s, c);
        frame_begin(&frame);
        for (uint32_t i = 0; i < COUNT; i++) {
            serving_key(s, i % 40, true, key, sizeof key); /* Half of the keys are absent. */
            frame_add_read(&frame, s, 1, key, KHO_READ_RECORD, i % 3 == 0);
        }
        requests[c] = serving_send(s, c, &frame, WIRE_READ, 0);
    }
    serving_step(s);
    assert_int_equal(fake->read_count, 512);
    while (fake->read_count > 0) {
        fake_reads_end(7);
        serving_step(s);
    }
    assert_int_equal(fake->reads_most, 512);
    for (int32_t c = 0; c < 6; c++) {
        struct wire_header header = {.flags = KHO_FRAME_MORE};
        const uint8_t *body;
        uint32_t responded = 0;
        while (serving_response(s, c, &header, &body)) {
            assert_int_equal(header.request, requests[c]);
            const uint8_t *end = body + header.length - KHO_FRAME_HEADER;
            for (uint32_t i = 0; i < header.count; i++, responded++) {
                struct wire_read_response response;
                struct record record;
                wire_read_response_decode(body, &response);
                body += WIRE_READ_RESPONSE;
                assert_true(response.index < COUNT && seen[c][response.index]++ == 0);
                assert_int_equal(response.status, 0);
                assert_int_equal(response.watermark, 5);
                bool there = response.index % 40 < 20;
                assert_int_equal(response.state, there ? WIRE_PRESENT : WIRE_ABSENT);
                if (there) {
                    assert_int_equal(record_decode(body, response.record_len, &record),
                                     response.record_len);
                    assert_int_equal(record.version.counter, 100 + response.index % 40);
                    assert_true(record_value_matches(&record));
                }
                body += response.record_len;
            }
            assert_ptr_equal(body, end);
        }
        assert_int_equal(header.flags & KHO_FRAME_MORE, 0);
        assert_int_equal(responded, COUNT);
    }
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

/* An entry that cannot be read, for example because of a damage marker, gets an error status and is
 * never reported as absent. */
static void test_read_statuses(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    char foreign[32];
    serving_key(s, 0, false, foreign, sizeof foreign);
    fake->marker = 77;
    frame_begin(&frame);
    frame_add_read(&frame, s, 9, "key-1", KHO_READ_RECORD, false);
    frame_add_read(&frame, s, 1, foreign, KHO_READ_RECORD, false);
    frame_add_read(&frame, s, 1, foreign, KHO_READ_RECORD, true);
    frame_add_read(&frame, s, 1, "key-15", KHO_READ_RECORD, false); /* partition 3 */
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    uint64_t request = serving_send(s, 0, &frame, WIRE_READ, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    int32_t expected[] = {KHO_ENOCOLLECTION, KHO_ENOTREPLICA, KHO_ENOTREPLICA, KHO_EUNKNOWN, 0};
    assert_int_equal(header.count, 5);
    for (uint32_t i = 0; i < 5; i++) {
        struct wire_read_response response;
        wire_read_response_decode(body + (size_t)i * WIRE_READ_RESPONSE, &response);
        assert_int_equal(response.index, i);
        assert_int_equal(response.status, expected[i]);
        assert_int_equal(response.state, i < 4 ? WIRE_UNKNOWN : WIRE_ABSENT);
        assert_int_equal(response.record_len, 0);
    }
    serving_destroy(s);
}

/* Looks a key up, and checks that only its header and the summary's bytes of `value` arrive.
 * Returns the length of the summary, or the entry's error. */
static int look_up(struct serving *s, uint32_t collection, const char *key, const uint8_t *value)
{
    struct wire_header header;
    struct wire_read_response response;
    frame_begin(&frame);
    frame_add_read(&frame, s, collection, key, KHO_READ_SUMMARY, true);
    uint64_t request = serving_send(s, 0, &frame, WIRE_READ, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    wire_read_response_decode(body, &response);
    size_t at = WIRE_READ_RESPONSE +
                (response.status == 0 ? KHO_RECORD_HEADER + strlen(key) + KHO_LINEAGE_SIZE : 0);
    assert_int_equal(header.length, KHO_FRAME_HEADER + at + response.summary_len);
    assert_true(memcmp(body + at, value, response.summary_len) == 0);
    return response.status != 0 ? response.status : (int)response.summary_len;
}

/* A look-up returns the summary of an intact head. It returns nothing of a chunk or an ordinary
 * record, even if that looks like a head. */
static void test_a_look_up_returns_no_data(void **state)
{
    static const uint8_t head[200] = {'k', 'h', 'o', 'O', [98] = 4, [100] = 'a', [102] = 'b'};
    struct wire_header header;
    (void)state;
    serving_has_objects = true;
    struct serving *s = serving_ready();
    serving_has_objects = false;
    frame_begin(&frame);
    frame_add_record(&frame, 2, "g/head", 100, head, sizeof head);
    frame_add_record(&frame, 2, "g/head/\xff.", 100, head, sizeof head);
    frame_add_record(&frame, 2, "g/short", 100, head, 103);
    frame_add_record(&frame, 1, "key-1", 100, head, sizeof head);
    uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_step(s);
    (void)serving_expect(s, 0, request, 0, &header);
    assert_int_equal(look_up(s, 2, "g/head", head), 104);
    assert_int_equal(look_up(s, 2, "g/head/\xff.", head), 0);
    assert_int_equal(look_up(s, 2, "g/short", head), 0);
    assert_int_equal(look_up(s, 1, "key-1", head), 0);
    fake->records[0].record.hash.bytes[0] ^= 1;
    assert_int_equal(look_up(s, 2, "g/head", head), KHO_EDAMAGED);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_probe),
        cmocka_unit_test(test_quiet),
        cmocka_unit_test(test_reads_in_any_order),
        cmocka_unit_test(test_read_statuses),
        cmocka_unit_test(test_a_look_up_returns_no_data),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
