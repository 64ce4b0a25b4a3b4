/* read_window_test.c: tests the bounded reads with which compaction and the scrub traverse a
 * segment. The window keeps what it has read, reduces an unreadable range to one alignment unit,
 * and reports a lack of memory. */
#include "node/store/read/read_window.h"
#include "tests/lib/unit.h"

#include <errno.h>

enum { ALIGNMENT = 4096, SIZE = 3 * READ_WINDOW_BYTES };

struct fixture {
    struct shard_env env;
    struct store_state shared;
    struct read_window read_window;
    uint8_t file[SIZE];
    uint64_t bad; /* An unreadable offset, or 0 for none. */
};

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    struct kho_random random;
    assert_non_null(b);
    env_init(&b->env, 64u << 20, 1);
    kho_random_init(&random, 1);
    for (size_t i = 0; i < SIZE; i++)
        b->file[i] = (uint8_t)kho_random_next(&random);
    b->shared.env = &b->env;
    b->shared.options.alignment = ALIGNMENT;
    read_window_init(&b->read_window, &b->shared);
    read_window_open(&b->read_window, 3, SIZE);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    read_window_fini(&b->read_window);
    assert_int_equal(b->env.memory_bytes, 0);
    struct read_window never = {0};
    read_window_fini(&never);
    free(b);
    return 0;
}

/* Executes the window's reads until it has the requested range, and returns the bytes. Each read
 * returns at most `cut` bytes. */
static const uint8_t *need(struct fixture *b, uint64_t offset, size_t length, uint32_t cut)
{
    uint8_t *bytes = NULL;
    for (;;) {
        int state = read_window_need(&b->read_window, offset, length, &bytes);
        assert_true(state >= 0);
        if (state == 1)
            return bytes;
        for (bool there = false; !there;) {
            struct queue *link = queue_pop(&b->env.outbox);
            assert_non_null(link);
            struct op *op = KHO_CONTAINER_OF(link, struct op, link);
            b->shared.ops_in_flight--;
            assert_int_equal(op->offset % ALIGNMENT, 0);
            uint64_t left = SIZE - op->offset;
            uint32_t len = (uint32_t)kho_min(kho_min(op->len, left), cut);
            memcpy(op->data, b->file + op->offset, len);
            op->result = (int32_t)len;
            if (b->bad != 0 && op->offset <= b->bad && b->bad < op->offset + op->len)
                op->result = -EIO;
            there = read_window_completed(&b->read_window, op);
        }
    }
}

/* The window returns the right bytes when it moves forward or backward, overlaps its contents, or
 * needs more than one read. */
static void anywhere(void **state)
{
    static const struct {
        uint64_t offset;
        size_t length;
    } requests[] = {{0, 64},
                    {100, 5000},
                    {READ_WINDOW_BYTES - 100, 200},
                    {READ_WINDOW_BYTES + 5000, 64},
                    {50, 10},
                    {0, 2 * READ_WINDOW_BYTES},
                    {2 * READ_WINDOW_BYTES - 10, READ_WINDOW_BYTES},
                    {SIZE - 1, 1}};
    struct fixture *b = *state;
    for (size_t i = 0; i < KHO_COUNT_OF(requests); i++)
        assert_memory_equal(need(b, requests[i].offset, requests[i].length, UINT32_MAX),
                            b->file + requests[i].offset, requests[i].length);
}

/* An unreadable sector loses only the alignment unit that contains it. */
static void hole(void **state)
{
    struct fixture *b = *state;
    b->bad = 5 * ALIGNMENT + 17;
    const uint8_t *bytes = need(b, 0, READ_WINDOW_BYTES, UINT32_MAX);
    for (size_t at = 0; at < READ_WINDOW_BYTES; at += ALIGNMENT) {
        if (at / ALIGNMENT != 5)
            assert_memory_equal(bytes + at, b->file + at, ALIGNMENT);
        else
            for (size_t i = 0; i < ALIGNMENT; i++)
                assert_int_equal(bytes[at + i], READ_WINDOW_HOLE);
    }
}

/* Everything after the end of a truncated file is a hole. */
static void short_read(void **state)
{
    struct fixture *b = *state;
    const uint8_t *bytes = need(b, 0, 3 * ALIGNMENT, ALIGNMENT + 100);
    assert_memory_equal(bytes, b->file, ALIGNMENT + 100);
    assert_int_equal(bytes[ALIGNMENT + 100], READ_WINDOW_HOLE);
}

/* Without memory the window reads nothing and reports -ENOMEM, and it works again when memory
 * returns. */
static void no_memory(void **state)
{
    struct fixture *b = *state;
    uint8_t *bytes;
    need(b, 0, 100, UINT32_MAX);
    b->env.memory_max = b->env.memory_bytes;
    assert_int_equal(read_window_need(&b->read_window, 10, 2 * READ_WINDOW_BYTES, &bytes), -ENOMEM);
    assert_true(queue_empty(&b->env.outbox));
    b->env.memory_max = 64u << 20;
    assert_memory_equal(need(b, 10, 2 * READ_WINDOW_BYTES, UINT32_MAX), b->file + 10,
                        2 * READ_WINDOW_BYTES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(anywhere, setup, teardown),
        cmocka_unit_test_setup_teardown(hole, setup, teardown),
        cmocka_unit_test_setup_teardown(short_read, setup, teardown),
        cmocka_unit_test_setup_teardown(no_memory, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
