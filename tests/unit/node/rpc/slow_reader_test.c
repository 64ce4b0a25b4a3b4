/* slow_reader_test.c: tests how clients that do not read their responses affect other clients. It
 * uses the fake store. */
#include "tests/lib/node/large_value.h"

/* Unread responses are limited to 1 MiB per client and to the buffer budget in total. Beyond that,
 * reads wait. Clients that read nothing are disconnected, and the others get all their
 * responses. */
static void test_unread_bound(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    enum { READERS = 50, EACH = 5, BYTES = 200000, BUDGET = 32 << 20 };
    struct wire_header header;
    const uint8_t *body;
    large_fill();
    large_put(s, 0, "key-1", BYTES);
    uint64_t before = fake->reads_begun;
    uint32_t closed = 0;
    for (int32_t c = 1; c <= READERS; c++) {
        serving_connect(s, c);
        s->conns[c].hold_sends = true;
        frame_begin(&frame);
        for (int k = 0; k < EACH; k++)
            frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
        serving_send(s, c, &frame, WIRE_READ, 0);
    }
    serving_step(s);
    uint64_t begun = fake->reads_begun - before;
    assert_true(begun >= BUDGET / 2 / KHO_FRAME_MAX);
    assert_true(begun <= BUDGET / KHO_FRAME_MAX);
    for (int32_t c = 1; c <= READERS; c += 2) {
        serving_release_send(s, c);
        serving_step(s);
    }
    serving_sleep(s, 40000);
    for (int32_t c = 1; c <= READERS; c++) {
        uint32_t entries = 0;
        while (s->conns[c].open && serving_response(s, c, &header, &body))
            entries += header.count;
        if (c % 2 == 1)
            assert_true(s->conns[c].open && entries == EACH);
        closed += s->conns[c].closed;
    }
    assert_true(closed > 0 && closed <= READERS / 2);
    large_put(s, 0, "key-2", BYTES);
    serving_destroy(s);
}

/* The same limits apply to cached records, and all of them are delivered once the clients read. */
static void test_unread_cached(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    enum { READERS = 50, FRAMES = 3, EACH = 90, BYTES = 10000, BUDGET = 32 << 20 };
    struct wire_header header;
    const uint8_t *body;
    uint32_t entries[READERS + 1] = {0};
    large_fill();
    serving_put(s, 0, "key-1", 100, large_value, BYTES);
    for (int32_t c = 1; c <= READERS; c++)
        serving_connect(s, c);
    uint64_t before = fake->reads_begun;
    for (int32_t c = 1; c <= READERS; c++) {
        s->conns[c].hold_sends = true;
        for (int k = 0; k < FRAMES; k++) {
            frame_begin(&frame);
            for (int i = 0; i < EACH; i++)
                frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
            serving_send(s, c, &frame, WIRE_READ, 0);
        }
    }
    serving_step(s);
    /* Each frame may look up one more group of keys before the limit takes effect. */
    assert_true(fake->reads_begun - before <=
                BUDGET / BYTES + STORE_LOOKUP_BATCH * FRAMES * READERS);
    assert_int_equal(fake->pinned, 0);
    for (int round = 0; round < 2; round++)
        for (int32_t c = 1; c <= READERS; c++) {
            serving_release_send(s, c);
            serving_step(s);
        }
    for (int32_t c = 1; c <= READERS; c++) {
        while (serving_response(s, c, &header, &body))
            entries[c] += header.count;
        assert_int_equal(entries[c], FRAMES * EACH);
    }
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_unread_bound),
        cmocka_unit_test(test_unread_cached),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
