/* handle_admin_test.c: tests the requests of the repair and status tools. It uses the fake
 * store. */
#include "tests/lib/node/server_rig.h"

static struct serving_frame frame;

/* Damage markers can be listed and cleared, and each entry of a clear request gets its own status
 * once the change is durable. */
static void test_damage_markers(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    struct wire_marker marker;
    fake->marker = 66;
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_DAMAGE_MARKERS, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 1);
    wire_marker_decode(body, &marker);
    assert_int_equal(marker.id, 66);
    frame_begin(&frame);
    for (uint32_t i = 2; i < 5; i++) {
        uint8_t *at = frame_add(&frame, WIRE_MARKER_CLEAR_REQUEST);
        memset(at, 0, WIRE_MARKER_CLEAR_REQUEST);
        kho_store64(at, 66);
        kho_store32(at + 8, i);
    }
    request = serving_send(s, 0, &frame, WIRE_MARKER_CLEAR, 0);
    serving_step(s);
    body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 3);
    assert_int_equal(status_at(body, 0), -ENOENT);
    assert_int_equal(status_at(body, 1), 0);
    assert_int_equal(status_at(body, 2), -ENOENT);
    serving_destroy(s);
}

/* Each entry of a request to discard versions gets its own status. */
static void test_discard(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    frame_begin(&frame);
    for (uint32_t i = 4; i < 7; i++) {
        struct wire_discard_request query = {
            .collection = 1, .partition = 3, .hash = {.high = 77}, .version = {i, 9}};
        wire_discard_request_encode(&query, frame_add(&frame, WIRE_DISCARD_REQUEST));
    }
    uint64_t request = serving_send(s, 0, &frame, WIRE_DISCARD, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 3);
    assert_int_equal(status_at(body, 0), -ENOENT);
    assert_int_equal(status_at(body, 1), 0);
    assert_int_equal(status_at(body, 2), -ENOENT);
    serving_destroy(s);
}

/* Each entry of a tombstone query or a purge request gets its own result. */
static void test_tombstones(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    struct wire_tombstones_response reported;
    frame_begin(&frame);
    for (uint32_t i = 1; i < 3; i++) {
        struct wire_tombstones_request query = {.collection = i, .partition = 7, .counter = i * 10};
        wire_tombstones_request_encode(&query, frame_add(&frame, WIRE_TOMBSTONES_REQUEST));
    }
    uint64_t request = serving_send(s, 0, &frame, WIRE_TOMBSTONES, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 2);
    wire_tombstones_response_decode(body + WIRE_TOMBSTONES_RESPONSE, &reported);
    assert_true(reported.count == 20 && reported.sum_low == 1 && reported.sum_high == 2);
    assert_true(reported.watermark == 2 && reported.purgeable == 7);
    frame_begin(&frame);
    for (uint32_t i = 4; i < 6; i++) {
        struct wire_purge_request query = {.partition = 3, .counter = i};
        wire_purge_request_encode(&query, frame_add(&frame, WIRE_PURGE_REQUEST));
    }
    request = serving_send(s, 0, &frame, WIRE_PURGE, 0);
    serving_step(s);
    body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 2);
    assert_int_equal(status_at(body, 0), KHO_EMALFORMED);
    assert_int_equal(status_at(body, 1), 0);
    serving_destroy(s);
}

/* STATUS reports every statistic. */
static void test_status(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    serving_put(s, 0, "key-1", 100, "a", 1);
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_STATUS, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, STAT_COUNT);
    assert_int_equal(kho_load64(body + STAT_records * 8), 1);
    assert_int_equal(kho_load64(body + STAT_connections * 8), 1);
    assert_int_equal(kho_load64(body + STAT_epoch * 8), 1);
    assert_int_equal(kho_load64(body + STAT_durable_sequence * 8), 1);
    assert_int_equal(kho_load64(body + STAT_memory_max * 8), 128u << 20);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_damage_markers),
        cmocka_unit_test(test_discard),
        cmocka_unit_test(test_tombstones),
        cmocka_unit_test(test_status),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
