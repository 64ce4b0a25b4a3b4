/* block_iter_test.c: tests iteration over the blocks of a sealed segment. The iterator finds every
 * block with a valid header, ignores misplaced blocks, obeys its budget, and distinguishes
 * corruption from transient read errors. */
#include "node/store/read/block_iter.h"
#include "tests/lib/unit.h"

#include <errno.h>

enum { ALIGNMENT = 4096, SIZE = 4 << 20, END = 3 << 20, BLOCKS = 40 };

static const struct identity OURS = {.cluster = {{9, 9}}, .incarnation = {{1, 2, 3}}};

struct fixture {
    struct shard_env env;
    struct store_state shared;
    struct block_iter block_iter;
    uint8_t *file;
    uint64_t offsets[BLOCKS];
    uint32_t lengths[BLOCKS];
    int error; /* If not 0, the next read fails with this error. */
    uint32_t reads;
};

static void block_put(struct fixture *b, uint64_t at, uint64_t segment, uint64_t offset,
                      uint32_t length)
{
    struct block_header header = {.sequence = 5,
                                  .segment = segment,
                                  .offset = offset,
                                  .collection = 1,
                                  .raw_len = length,
                                  .stored_len = length,
                                  .records = 1};
    memset(b->file + at + BLOCK_HEADER, (int)(at / BLOCK_ALIGN), length);
    header.body_hash = content_hash(b->file + at + BLOCK_HEADER, length);
    block_header_encode(&header, &OURS, b->file + at);
}

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    struct segment segment = {.id = 7,
                              .size = SIZE,
                              .alignment = ALIGNMENT,
                              .sealed = true,
                              .end = END,
                              .last_sequence = 9};
    assert_non_null(b);
    env_init(&b->env, 64u << 20, 1);
    b->file = calloc(1, SIZE);
    assert_non_null(b->file);
    b->shared.env = &b->env;
    b->shared.options.alignment = ALIGNMENT;
    manifest_init(&b->shared.manifest, &b->env);
    b->shared.manifest.identity = OURS;
    assert_int_equal(manifest_add_segment(&b->shared.manifest, &segment), 0);
    uint64_t at = ALIGNMENT + 192;
    for (uint32_t i = 0; i < BLOCKS; i++) {
        /* One block is larger than a single read, and some blocks are followed by padding. */
        b->lengths[i] = i == 17 ? 2u << 20 : 100 + i * 331;
        b->offsets[i] = at;
        block_put(b, at, 7, at, b->lengths[i]);
        at += block_span(b->lengths[i]) + (i % 3 == 0 ? 4096 : 0);
    }
    assert_true(at < END);
    block_iter_init(&b->block_iter, &b->shared);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    struct block_iter never = {0};
    block_iter_fini(&b->block_iter);
    block_iter_fini(&never);
    manifest_fini(&b->shared.manifest);
    assert_int_equal(b->env.memory_bytes, 0);
    free(b->file);
    free(b);
    return 0;
}

/* Completes the read that the iterator is waiting for. */
static void read_end(struct fixture *b)
{
    struct queue *link = queue_pop(&b->env.outbox);
    assert_non_null(link);
    struct op *op = KHO_CONTAINER_OF(link, struct op, link);
    b->shared.ops_in_flight--;
    memcpy(op->data, b->file + op->offset, op->len);
    op->result = b->error != 0 ? b->error : (int32_t)op->len;
    b->error = 0;
    b->reads++;
    block_iter_completed(&b->block_iter, op);
}

/* Advances to the next block and returns BLOCK_ITER_FOUND. Any other status says why there is no
 * block. */
static enum block_iter_status next(struct fixture *b, struct block_iter_item *ret_block)
{
    uint64_t budget = UINT64_MAX;
    enum block_iter_status found;
    while ((found = block_iter_peek(&b->block_iter, &budget, ret_block)) == BLOCK_ITER_WAITING)
        read_end(b);
    if (found == BLOCK_ITER_FOUND)
        block_iter_advance(&b->block_iter, ret_block, &budget);
    return found;
}

/* Every block is found once and in order, and a corrupt body is reported. */
static void all_blocks(void **state)
{
    struct fixture *b = *state;
    struct block_iter_item block;
    b->file[b->offsets[5] + BLOCK_HEADER + 3] ^= 1;
    b->file[b->offsets[9] + 60] ^= 1; /* A block with a corrupt header cannot be found. */
    block_iter_open(&b->block_iter, 0);
    for (uint32_t i = 0; i < BLOCKS; i++) {
        if (i == 9)
            continue;
        assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
        assert_int_equal(block.header.offset, b->offsets[i]);
        assert_int_equal(block.header.stored_len, b->lengths[i]);
        assert_int_equal(block.intact, i != 5);
    }
    assert_int_equal(next(b, &block), BLOCK_ITER_END);
    assert_true(b->block_iter.bytes_traversed <= END - ALIGNMENT);
    block_iter_close(&b->block_iter);
    assert_int_equal(block_iter_peek(&b->block_iter, &(uint64_t){1}, &block), BLOCK_ITER_END);
}

/* A block with a valid header is ignored if it names another segment or offset, or extends past the
 * end of the segment. */
static void others(void **state)
{
    struct fixture *b = *state;
    struct block_iter_item block;
    memset(b->file + ALIGNMENT, 0, SIZE - ALIGNMENT);
    block_put(b, 8192, 7, 8192, 100);
    block_put(b, 12288, 8, 12288, 100);           /* Wrong segment. */
    block_put(b, 16384, 7, 8192, 100);            /* Wrong offset. */
    block_put(b, END - 4096, 7, END - 4096, 100); /* The last valid block. */
    block_put(b, END - 2048, 7, END - 2048, 2048 - BLOCK_HEADER + 1);
    block_iter_open(&b->block_iter, 0);
    assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
    assert_int_equal(block.header.offset, 8192);
    assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
    assert_int_equal(block.header.offset, END - 4096);
    assert_int_equal(next(b, &block), BLOCK_ITER_END);
}

/* A step covers no more bytes than its budget, except to finish the current block. */
static void obeys_budget(void **state)
{
    struct fixture *b = *state;
    struct block_iter_item block;
    uint32_t blocks = 0, pauses = 0;
    block_iter_open(&b->block_iter, 0);
    for (;;) {
        uint64_t budget = 10000, before = b->block_iter.bytes_traversed;
        enum block_iter_status found;
        while ((found = block_iter_peek(&b->block_iter, &budget, &block)) == BLOCK_ITER_FOUND) {
            assert_true(budget > 0);
            blocks++;
            block_iter_advance(&b->block_iter, &block, &budget);
        }
        assert_true(b->block_iter.bytes_traversed - before < 10000 + block_span(2u << 20));
        if (found == BLOCK_ITER_END)
            break;
        if (found == BLOCK_ITER_WAITING) {
            assert_int_equal(block_iter_peek(&b->block_iter, &budget, &block), BLOCK_ITER_WAITING);
            read_end(b);
        } else {
            assert_int_equal(found, BLOCK_ITER_PAUSED);
            pauses++;
        }
    }
    assert_int_equal(blocks, BLOCKS);
    assert_true(pauses > 20);
}

/* After EIO the iterator treats only unreadable sectors as a hole and continues. Any other error
 * says nothing about the data, so the iteration must be restarted. */
static void failures(void **state)
{
    struct fixture *b = *state;
    struct block_iter_item block;
    block_iter_open(&b->block_iter, 0);
    b->error = -EIO;
    for (uint32_t i = 0; i < BLOCKS; i++) /* Smaller reads succeed, so every block is found. */
        assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
    assert_true(b->reads > READ_WINDOW_BYTES / ALIGNMENT);
    for (uint32_t after = 0; after < 2; after++) {
        block_iter_open(&b->block_iter, 0);
        for (uint32_t i = 0; i < after * 17; i++)
            assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
        b->error = -ENOMEM;
        assert_int_equal(next(b, &block), BLOCK_ITER_FAILED);
        assert_int_equal(next(b, &block), BLOCK_ITER_FAILED);
        assert_true(queue_empty(&b->env.outbox));
    }
    block_iter_open(&b->block_iter, 0);
    for (uint32_t i = 0; i < BLOCKS; i++)
        assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
    assert_int_equal(next(b, &block), BLOCK_ITER_END);
}

/* If there is no memory for an oversized block, the iterator reports this, skips nothing, and
 * resumes when memory returns. */
static void no_memory(void **state)
{
    struct fixture *b = *state;
    struct block_iter_item block;
    block_iter_open(&b->block_iter, 0);
    for (uint32_t i = 0; i < 17; i++)
        assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
    b->env.memory_max = b->env.memory_bytes;
    assert_int_equal(next(b, &block), BLOCK_ITER_NO_MEMORY);
    assert_int_equal(next(b, &block), BLOCK_ITER_NO_MEMORY);
    b->env.memory_max = 64u << 20;
    for (uint32_t i = 17; i < BLOCKS; i++) {
        assert_int_equal(next(b, &block), BLOCK_ITER_FOUND);
        assert_int_equal(block.header.offset, b->offsets[i]);
        assert_true(block.intact);
    }
    assert_int_equal(next(b, &block), BLOCK_ITER_END);
}

int main(void)
{
#define ITER_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        ITER_TEST(all_blocks), ITER_TEST(others),    ITER_TEST(obeys_budget),
        ITER_TEST(failures),   ITER_TEST(no_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
