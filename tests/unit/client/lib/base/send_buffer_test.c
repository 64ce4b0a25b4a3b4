/* send_buffer_test.c: tests which bytes of a value are copied into a send buffer. */
#include "client/lib/base/send_buffer.h"

#include "tests/lib/unit.h"

enum { PART = CLIENT_SEND_PART, TRAILER = 10 };

static uint8_t value[KHO_FRAME_MAX], expected[KHO_FRAME_MAX];

/* Compares the parts with `expected`, and counts those that lie in `value`. */
static void check_parts(void *arg, struct client_op *op, const uint8_t *const *parts)
{
    for (size_t at = 0; at < op->len; at += PART) {
        const uint8_t *part = parts[at / PART];
        assert_memory_equal(part, expected + at, kho_min(op->len - at, PART));
        *(uint32_t *)arg += (uintptr_t)part - (uintptr_t)value < sizeof value;
    }
}

static struct send_buffer *buffer_fill(struct client *client, uint32_t offset, uint32_t len)
{
    struct send_buffer *block = send_buffer_get(client);
    block->len = (uint32_t)kho_min(offset + len + TRAILER, KHO_FRAME_MAX);
    memset(expected, 0xEE, block->len);
    memset(block->bytes, 0xEE, block->len);
    memcpy(expected + offset, value, len);
    send_buffer_add_value(client, block, block->bytes + offset, value, len);
    send_buffer_finish(client, block);
    return block;
}

/* An encryptor gets the whole parts of a value from the value itself, and the same bytes as a
 * driver without one, wherever the value begins and ends. */
static void test_parts(void **state)
{
    (void)state;
    static const struct {
        uint32_t offset, len, borrowed;
    } cases[] = {{64, KHO_FRAME_MAX - 64, 15},
                 {64, 0, 0},
                 {64, PART, 0},
                 {PART, PART, 1},
                 {PART, PART - 1, 0},
                 {PART - 1, PART + 2, 1},
                 {PART + 1, 2 * PART - 2, 0},
                 {100, 5 * PART, 4}};
    static struct client empty;
    struct client *client = &empty;
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(i % 233);

    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        uint32_t borrowed = 0;
        client->encryptor = (struct client_encryptor){.encrypt = check_parts, .arg = &borrowed};
        struct send_buffer *block = buffer_fill(client, cases[i].offset, cases[i].len);
        assert_int_equal(borrowed, cases[i].borrowed);
        assert_null(block->op.data);
        send_buffer_put(client, block);

        client->encryptor = (struct client_encryptor){};
        block = buffer_fill(client, cases[i].offset, cases[i].len);
        assert_int_equal(block->op.len, block->len);
        assert_memory_equal(block->op.data, expected, block->len);
        send_buffer_put(client, block);
    }
    send_buffers_free(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_parts)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
