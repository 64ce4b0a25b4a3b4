/* response_memory_test.c: tests what happens if allocating the N-th response buffer of a request
 * fails. The shard must close the connection and must not touch the request's bytes, which are
 * freed with it. The test uses the fake store, and injects the failure with the linker's --wrap
 * option. */
#include "tests/lib/node/attested_rig.h"

#include "node/rpc/buffers.h"

#include <malloc.h>

enum { KEYS = 400, LENGTH = 500 };

static uint32_t buffers, fail_at = UINT32_MAX;

struct response_buffer *__real_buffers_get(struct buffer_budget *buffer_budget, uint32_t bytes,
                                           bool stream);
struct response_buffer *__wrap_buffers_get(struct buffer_budget *buffer_budget, uint32_t bytes,
                                           bool stream);
struct response_buffer *__wrap_buffers_get(struct buffer_budget *buffer_budget, uint32_t bytes,
                                           bool stream)
{
    return buffers++ == fail_at ? NULL : __real_buffers_get(buffer_budget, bytes, stream);
}

static struct serving_frame frame;

static const char *key_of(uint32_t i)
{
    static char key[16];
    snprintf(key, sizeof key, "key-%u", i);
    return key;
}

static void put_all(struct serving *s)
{
    static const uint8_t value[LENGTH];
    struct wire_header header;
    frame_begin(&frame);
    for (uint32_t i = 0; i < KEYS; i++)
        frame_add_record(&frame, 1, key_of(i), 1000 + i, value, LENGTH);
    uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
}

/* Requests all keys. The frame arrives in two parts, so that the shard has to buffer the first. */
static void request_all(struct serving *s, int32_t conn, uint32_t collection)
{
    frame_begin(&frame);
    for (uint32_t i = 0; i < KEYS; i++)
        frame_add_read(&frame, s, collection, key_of(i), KHO_READ_RECORD, false);
    frame_seal(s, &frame, WIRE_READ, 0);
    serving_deliver(s, conn, frame.bytes, frame.len / 2);
    serving_deliver(s, conn, frame.bytes + frame.len / 2, frame.len - frame.len / 2);
    serving_step(s);
}

/* A failure to allocate any response buffer closes only the affected connection. In collection 1
 * most keys have records and some belong to another node. Collection 9 does not exist. */
static void test_no_buffer(void **state)
{
    static const uint32_t collections[] = {1, 9};
    (void)state;
    for (size_t c = 0; c < KHO_COUNT_OF(collections); c++) {
        struct serving *s = serving_ready();
        uint32_t failed = 0;
        put_all(s);
        serving_connect(s, 1);
        for (;; failed++) {
            buffers = 0;
            fail_at = failed;
            request_all(s, 1, collections[c]);
            fail_at = UINT32_MAX;
            if (s->conns[1].open)
                break;
            assert_true(s->conns[0].open);
            serving_connect(s, 1);
        }
        assert_true(failed >= 2);
        serving_destroy(s);
    }
}

/* A service that does not read a large value keeps that value in the store's memory. It loses its
 * connection once another principal has waited a second for that memory. */
static void test_unread_value_yields(void **state)
{
    static struct serving_frame read;
    (void)state;
    struct serving *s = attested_ready();
    uint8_t *value = calloc(1, KHO_VALUE_MAX);
    assert_non_null(value);
    struct record record = serving_record(1, "k", 10, value, KHO_VALUE_MAX);
    uint32_t partition;
    uint64_t sequence;
    struct key_hash hash = serving_hash(s, 1, "k", &partition);
    assert_int_equal(store_write(fake, partition, hash, &record, 0, 0, s->now, &sequence), 0);
    serving_step(s);
    frame_begin(&read);
    frame_add_read(&read, s, 1, "k", KHO_READ_RECORD, false);
    s->conns[1].hold_sends = true;
    serving_send(s, 1, &read, WIRE_READ, 0);
    serving_sleep(s, 5000);
    assert_false(s->conns[1].closed);

    serving_send(s, 0, &read, WIRE_READ, 0);
    serving_step(s);
    serving_expect_nothing(s, 0);
    serving_sleep(s, 2000);
    assert_true(s->conns[1].closed);
    assert_true(s->conns[0].sent_len > KHO_VALUE_MAX);
    free(value);
    serving_destroy(s);
}

int main(void)
{
    /* Overwrite freed memory, so that a use after free shows even without a sanitizer. */
    mallopt(M_PERTURB, 0xA5);
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_buffer),
        cmocka_unit_test(test_unread_value_yields),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
