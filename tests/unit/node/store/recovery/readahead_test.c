/* readahead_test.c: tests recovery's readahead. It must return the file's bytes even if reads
 * complete out of order, fail, or complete after the next file was opened. An unreadable sector
 * becomes a hole (a range without data) of one unit of the direct I/O alignment. */
#include "node/store/recovery/readahead.h"
#include "tests/lib/unit.h"

enum {
    ALIGNMENT = 4096,
    RING = READAHEAD_CHUNKS * READAHEAD_CHUNK_BYTES,
    SIZE = RING + 3 * READAHEAD_CHUNK_BYTES
};
enum { FILES = 2, HELD_MAX = 32 };

struct fixture {
    struct shard_env env;
    struct store_state shared;
    struct readahead readahead;
    struct kho_random random;
    uint8_t *files[FILES];
    uint64_t bad[8]; /* Unreadable offsets in file 0. */
    uint32_t bad_count;
    struct op *held[HELD_MAX]; /* Reads in flight, in order of submission. */
    uint32_t held_count;
    uint32_t reads, failed;
};

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    assert_non_null(b);
    env_init(&b->env, 64u << 20, 1);
    kho_random_init(&b->random, 5);
    for (int f = 0; f < FILES; f++) {
        b->files[f] = malloc(SIZE);
        assert_non_null(b->files[f]);
        for (size_t i = 0; i < SIZE; i += 8) {
            uint64_t draw = kho_random_next(&b->random);
            memcpy(b->files[f] + i, &draw, 8);
        }
    }
    b->shared.env = &b->env;
    b->shared.options.alignment = ALIGNMENT;
    readahead_init(&b->readahead, &b->shared);
    *state = b;
    return 0;
}

static void collect(struct fixture *b)
{
    struct queue *link;
    while ((link = queue_pop(&b->env.outbox)) != NULL) {
        assert_true(b->held_count < HELD_MAX);
        b->held[b->held_count++] = KHO_CONTAINER_OF(link, struct op, link);
    }
}

/* Completes the read in flight with index `which`. */
static void end(struct fixture *b, uint32_t which)
{
    struct op *op = b->held[which];
    memmove(b->held + which, b->held + which + 1, (--b->held_count - which) * sizeof(struct op *));
    assert_int_equal(op->kind, OP_READ);
    assert_int_equal(op->offset % ALIGNMENT, 0);
    assert_true(op->len > 0 && op->offset + op->len <= SIZE);
    memcpy(op->data, b->files[op->file] + op->offset, op->len);
    op->result = (int32_t)op->len;
    for (uint32_t i = 0; op->file == 0 && i < b->bad_count; i++)
        if (b->bad[i] >= op->offset && b->bad[i] < op->offset + op->len)
            op->result = -EIO;
    b->reads++;
    b->failed += op->result < 0;
    b->shared.ops_in_flight--;
    readahead_completed(&b->readahead, op);
    collect(b);
}

static void end_all(struct fixture *b)
{
    collect(b);
    while (b->held_count > 0)
        end(b, 0);
    assert_true(readahead_idle(&b->readahead));
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    end_all(b);
    assert_int_equal(b->shared.ops_in_flight, 0);
    readahead_fini(&b->readahead);
    assert_int_equal(b->env.memory_bytes, 0);
    for (int f = 0; f < FILES; f++)
        free(b->files[f]);
    free(b);
    return 0;
}

/* Completes reads in random order until the requested range is available, and returns its bytes. */
static const uint8_t *need(struct fixture *b, uint64_t offset, size_t length)
{
    uint8_t *bytes = NULL;
    for (;;) {
        int there = readahead_need(&b->readahead, offset, length, &bytes);
        collect(b);
        assert_true(there >= 0);
        if (there == 1)
            return bytes;
        assert_true(b->held_count > 0);
        end(b, (uint32_t)(kho_random_next(&b->random) % b->held_count));
    }
}

/* Ranges of any length have the right contents in whatever order reads complete, and every byte is
 * read from disk once. */
static void any_order(void **state)
{
    static const size_t lengths[] = {64, 4096, 70000, 1 << 20, 3 << 20, RING - ALIGNMENT};
    struct fixture *b = *state;
    uint32_t requested = 0;
    for (uint32_t round = 0; round < 12; round++) {
        readahead_open(&b->readahead, (int32_t)(round % FILES), 0, SIZE);
        uint64_t before = b->readahead.bytes_read;
        for (uint64_t at = 0; at < SIZE; requested++) {
            size_t length = lengths[kho_random_next(&b->random) % KHO_COUNT_OF(lengths)];
            length = (size_t)kho_min(length, SIZE - at);
            assert_memory_equal(need(b, at, length), b->files[round % FILES] + at, length);
            at += kho_round_up(length, ALIGNMENT);
        }
        end_all(b);
        assert_int_equal(b->readahead.bytes_read - before, SIZE);
    }
    print_message("%u ranges requested, %u disk reads\n", requested, b->reads);
    assert_true(requested > 50);
}

/* A range that wraps around the end of the ring buffer is reassembled and can be requested again,
 * and the data after it is correct. */
static void across_the_end(void **state)
{
    struct fixture *b = *state;
    uint64_t at = RING - 2 * ALIGNMENT;
    readahead_open(&b->readahead, 0, 0, SIZE);
    need(b, 0, 64);
    for (int pass = 0; pass < 2; pass++) {
        assert_memory_equal(need(b, at, 4 * ALIGNMENT), b->files[0] + at, 4 * ALIGNMENT);
        assert_memory_equal(need(b, at, ALIGNMENT), b->files[0] + at, ALIGNMENT);
    }
    at = RING + 2 * ALIGNMENT;
    assert_memory_equal(need(b, at, 64), b->files[0] + at, 64);
}

/* Readahead reports -ENOMEM if it cannot allocate the ring or the reassembly buffer, and continues
 * later. */
static void no_memory(void **state)
{
    struct fixture *b = *state;
    uint8_t *bytes;
    uint64_t at = RING - ALIGNMENT;
    readahead_open(&b->readahead, 0, 0, SIZE);
    b->env.memory_max = ALIGNMENT;
    assert_int_equal(readahead_need(&b->readahead, 0, 64, &bytes), -ENOMEM);
    assert_true(queue_empty(&b->env.outbox));
    b->env.memory_max = 64u << 20;
    need(b, at, 64);
    b->env.memory_max = b->env.memory_bytes;
    assert_int_equal(readahead_need(&b->readahead, at, 3 * ALIGNMENT, &bytes), -ENOMEM);
    b->env.memory_max = 64u << 20;
    assert_memory_equal(need(b, at, 3 * ALIGNMENT), b->files[0] + at, 3 * ALIGNMENT);
}

/* Reads of the previous file are never mistaken for the current file's, whenever they complete and
 * even if they fail. */
static void another_file(void **state)
{
    struct fixture *b = *state;
    uint8_t *bytes;
    for (uint32_t round = 0; round < 40; round++) {
        uint64_t at = round % 3 * READAHEAD_CHUNK_BYTES;
        b->bad_count = round % 2;
        b->bad[0] = round % 5 * READAHEAD_CHUNK_BYTES + 17;
        readahead_open(&b->readahead, 0, 0, SIZE);
        assert_true(readahead_need(&b->readahead, 0, 64, &bytes) >= 0);
        collect(b);
        for (uint32_t i = 0; i < round % 7; i++)
            end(b, (uint32_t)(kho_random_next(&b->random) % b->held_count));
        readahead_open(&b->readahead, 1, 0, SIZE);
        assert_memory_equal(need(b, at, 64), b->files[1] + at, 64);
        assert_memory_equal(need(b, at + 5 * READAHEAD_CHUNK_BYTES, READAHEAD_CHUNK_BYTES),
                            b->files[1] + at + 5 * READAHEAD_CHUNK_BYTES, READAHEAD_CHUNK_BYTES);
        end_all(b);
    }
    assert_true(b->failed > 0);
}

/* If the caller skips far ahead, the reads in flight for the skipped range are ignored. */
static void left_behind(void **state)
{
    struct fixture *b = *state;
    uint8_t *bytes;
    readahead_open(&b->readahead, 0, 0, SIZE);
    assert_int_equal(readahead_need(&b->readahead, 0, 64, &bytes), 0);
    assert_int_equal(readahead_need(&b->readahead, RING + READAHEAD_CHUNK_BYTES, 64, &bytes), 0);
    collect(b);
    assert_memory_equal(need(b, RING + READAHEAD_CHUNK_BYTES, 64),
                        b->files[0] + RING + READAHEAD_CHUNK_BYTES, 64);
}

/* Each bad sector loses only its alignment unit, even at the boundary of a read or next to another
 * bad sector. */
static void holes(void **state)
{
    struct fixture *b = *state;
    const uint64_t bad[] = {0,
                            5 * ALIGNMENT + 100,
                            6 * ALIGNMENT,
                            READAHEAD_CHUNK_BYTES - 1,
                            READAHEAD_CHUNK_BYTES,
                            3 * READAHEAD_CHUNK_BYTES + 77,
                            RING + 9,
                            SIZE - 1};
    memcpy(b->bad, bad, sizeof bad);
    b->bad_count = KHO_COUNT_OF(bad);
    readahead_open(&b->readahead, 0, 0, SIZE);
    uint32_t found = 0;
    for (uint64_t at = 0; at < SIZE; at += ALIGNMENT) {
        const uint8_t *bytes = need(b, at, ALIGNMENT);
        bool hole = false;
        for (uint32_t i = 0; i < b->bad_count; i++)
            hole |= b->bad[i] / ALIGNMENT == at / ALIGNMENT;
        found += hole;
        for (uint32_t i = 0; hole && i < ALIGNMENT; i++)
            assert_int_equal(bytes[i], READAHEAD_HOLE);
        if (!hole)
            assert_memory_equal(bytes, b->files[0] + at, ALIGNMENT);
    }
    assert_int_equal(found, KHO_COUNT_OF(bad));
    end_all(b);
    print_message("%u reads for %u bad sectors, %u of them failed\n", b->reads, found, b->failed);
}

/* Reading short ranges, as recovery does where footers are corrupt, does not touch a bad sector
 * before them (simulator seed 3008150). */
static void stretches(void **state)
{
    struct fixture *b = *state;
    b->bad[0] = READAHEAD_CHUNK_BYTES + 5;
    b->bad_count = 1;
    for (uint64_t i = 1; i <= 20; i++) {
        uint64_t at = READAHEAD_CHUNK_BYTES + 3 * i * ALIGNMENT + i;
        readahead_open(&b->readahead, 0, at, at + ALIGNMENT);
        assert_memory_equal(need(b, at, ALIGNMENT), b->files[0] + at, ALIGNMENT);
    }
    assert_int_equal(b->failed, 0);
    assert_int_equal(b->readahead.bytes_read, 20 * 2 * ALIGNMENT);
}

int main(void)
{
#define READAHEAD_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        READAHEAD_TEST(any_order),    READAHEAD_TEST(across_the_end), READAHEAD_TEST(no_memory),
        READAHEAD_TEST(another_file), READAHEAD_TEST(left_behind),    READAHEAD_TEST(holes),
        READAHEAD_TEST(stretches),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
