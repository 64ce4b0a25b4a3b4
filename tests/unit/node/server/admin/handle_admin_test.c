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
    struct wire_head header;
    struct wire_episode episode;
    fake->episode = 66;
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_EPISODES, 0);
    serving_turn(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 1);
    wire_episode_decode(body, &episode);
    assert_int_equal(episode.id, 66);
    frame_begin(&frame);
    for (uint32_t i = 2; i < 5; i++) {
        uint8_t *at = frame_add(&frame, WIRE_EPISODE_CLOSE_ASK);
        memset(at, 0, WIRE_EPISODE_CLOSE_ASK);
        kho_store64(at, 66);
        kho_store32(at + 8, i);
    }
    request = serving_send(s, 0, &frame, WIRE_EPISODE_CLOSE, 0);
    serving_turn(s);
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
    struct wire_head header;
    frame_begin(&frame);
    for (uint32_t i = 4; i < 7; i++) {
        struct wire_forget_ask ask = {
            .collection = 1, .partition = 3, .hash = {.high = 77}, .version = {i, 9}};
        wire_forget_ask_encode(&ask, frame_add(&frame, WIRE_FORGET_ASK));
    }
    uint64_t request = serving_send(s, 0, &frame, WIRE_FORGET, 0);
    serving_turn(s);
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
    struct wire_head header;
    struct wire_tombstones_answer reported;
    frame_begin(&frame);
    for (uint32_t i = 1; i < 3; i++) {
        struct wire_tombstones_ask ask = {.collection = i, .partition = 7, .counter = i * 10};
        wire_tombstones_ask_encode(&ask, frame_add(&frame, WIRE_TOMBSTONES_ASK));
    }
    uint64_t request = serving_send(s, 0, &frame, WIRE_TOMBSTONES, 0);
    serving_turn(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, 2);
    wire_tombstones_answer_decode(body + WIRE_TOMBSTONES_ANSWER, &reported);
    assert_true(reported.count == 20 && reported.sum_low == 1 && reported.sum_high == 2);
    assert_true(reported.floor == 2 && reported.clean == 7);
    frame_begin(&frame);
    for (uint32_t i = 4; i < 6; i++) {
        struct wire_drop_ask ask = {.partition = 3, .counter = i};
        wire_drop_ask_encode(&ask, frame_add(&frame, WIRE_DROP_ASK));
    }
    request = serving_send(s, 0, &frame, WIRE_DROP, 0);
    serving_turn(s);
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
    struct wire_head header;
    serving_put(s, 0, "key-1", 100, "a", 1);
    frame_begin(&frame);
    uint64_t request = serving_send(s, 0, &frame, WIRE_STATUS, 0);
    serving_turn(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    assert_int_equal(header.count, STAT_COUNT);
    assert_int_equal(kho_load64(body + STAT_records * 8), 1);
    assert_int_equal(kho_load64(body + STAT_connections * 8), 1);
    assert_int_equal(kho_load64(body + STAT_epoch * 8), 1);
    assert_int_equal(kho_load64(body + STAT_durable * 8), 1);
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
