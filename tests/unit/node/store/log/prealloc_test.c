/* prealloc_test.c: tests segment preallocation operation by operation, including throttled zeroing
 * and the reuse of files. */
#include "node/store/log/prealloc.h"
#include "tests/lib/unit.h"

#include <errno.h>

enum { SEGMENT = 1 << 20 };

struct fixture {
    struct shard_env env;
    struct store_state shared;
    struct prealloc prealloc;
    struct segment made;
    bool done;
};

static int setup(void **state)
{
    struct fixture *b = calloc(1, sizeof *b);
    assert_non_null(b);
    env_init(&b->env, 64 << 20, 1);
    b->shared.env = &b->env;
    b->shared.options.segment_bytes = SEGMENT;
    b->shared.options.alignment = 4096;
    b->shared.map.bytes = (const uint8_t *)"map";
    manifest_init(&b->shared.manifest, &b->env);
    prealloc_init(&b->prealloc, &b->shared);
    prealloc_start(&b->prealloc, false);
    *state = b;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *b = *state;
    prealloc_fini(&b->prealloc);
    manifest_fini(&b->shared.manifest);
    assert_int_equal(b->env.memory_bytes, 0);
    free(b);
    return 0;
}

/* Completes the pending operation with `error`, or successfully if that is 0. Returns the
 * operation's kind, or 0 if none is pending. */
static uint8_t step_end(struct fixture *b, int error, struct op *ret_op)
{
    struct queue *link = queue_pop(&b->env.outbox);
    if (link == NULL)
        return 0;
    struct op *op = KHO_CONTAINER_OF(link, struct op, link);
    assert_true(queue_empty(&b->env.outbox));
    *ret_op = *op;
    op->result = error != 0 ? error : op->kind == OP_WRITE ? (int32_t)op->len : 0;
    b->shared.ops_in_flight--;
    if (prealloc_completed(&b->prealloc, op, (struct kho_now){0}, &b->made))
        b->done = true;
    return ret_op->kind;
}

static uint8_t step(struct fixture *b, struct op *ret_op)
{
    return step_end(b, 0, ret_op);
}

static uint8_t step_fail(struct fixture *b, int error)
{
    struct op op;
    return step_end(b, error, &op);
}

static void expect(struct fixture *b, enum op_kind kind)
{
    struct op op;
    assert_int_equal(step(b, &op), kind);
}

static void allow(struct fixture *b, uint64_t zeroed_bytes, bool at_once)
{
    prealloc_throttle(&b->prealloc,
                      (struct prealloc_pace){.zeroed_bytes = zeroed_bytes, .at_once = at_once},
                      (struct kho_now){0});
}

/* Expects the file to be cleared in steps, from `to` down to `from`. */
static void expect_cleared(struct fixture *b, uint64_t from, uint64_t to)
{
    struct op op;
    for (uint64_t at = to; at > from; at -= PREALLOC_CHUNK) {
        assert_int_equal(step(b, &op), OP_ALLOCATE);
        assert_int_equal(op.flags, OP_ALLOCATE_ZEROS);
        assert_int_equal(op.offset, at - PREALLOC_CHUNK);
        assert_int_equal(op.len, PREALLOC_CHUNK);
    }
}

static void expect_zeros(struct fixture *b, uint64_t from, uint64_t to)
{
    struct op op;
    for (uint64_t at = from; at < to; at += PREALLOC_CHUNK) {
        assert_int_equal(step(b, &op), OP_WRITE);
        assert_int_equal(op.offset, at);
        assert_int_equal(op.len, PREALLOC_CHUNK);
    }
}

static void expect_end(struct fixture *b)
{
    struct op op;
    assert_int_equal(step(b, &op), OP_WRITE); /* The segment header. */
    assert_int_equal(op.offset, 0);
    expect(b, OP_SYNC);
    expect(b, OP_RENAME);
    assert_false(b->done);
    expect(b, OP_SYNC_DIR);
    assert_true(b->done);
    assert_int_equal(b->made.size, SEGMENT);
    assert_false(prealloc_busy(&b->prealloc));
}

/* The preallocator zeroes only as much as the log requests, and continues when it requests more. */
static void throttled(void **state)
{
    struct fixture *b = *state;
    struct op op;
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    expect_zeros(b, 0, PREALLOC_CHUNK);
    assert_int_equal(step(b, &op), 0);
    allow(b, PREALLOC_CHUNK, false);
    assert_int_equal(step(b, &op), 0);
    allow(b, 3 * PREALLOC_CHUNK - 1, false);
    expect_zeros(b, PREALLOC_CHUNK, 3 * PREALLOC_CHUNK);
    assert_int_equal(step(b, &op), 0);
    allow(b, SEGMENT, false);
    expect_zeros(b, 3 * PREALLOC_CHUNK, SEGMENT);
    expect_end(b);
    assert_int_equal(b->prealloc.zeroed_bytes, SEGMENT);
}

/* If the log needs the segment immediately, the rest of it is left unzeroed, whether a write is in
 * flight or zeroing is paused. */
static void needed_immediately(void **state)
{
    struct fixture *b = *state;
    struct op op;
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    allow(b, SEGMENT, true);
    expect_zeros(b, 0, PREALLOC_CHUNK);
    expect_end(b);
    prealloc_start(&b->prealloc, false);
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    expect_zeros(b, 0, PREALLOC_CHUNK);
    assert_int_equal(step(b, &op), 0);
    b->done = false;
    allow(b, 0, true);
    expect_end(b);
}

/* Without a map the whole segment is zeroed, and its header is written once the map has arrived. */
static void before_the_map(void **state)
{
    struct fixture *b = *state;
    struct op op;
    b->shared.map.bytes = NULL;
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    allow(b, SEGMENT, false);
    expect_zeros(b, 0, SEGMENT);
    allow(b, SEGMENT, false);
    assert_int_equal(step(b, &op), 0);
    assert_false(manifest_has_segments(&b->shared.manifest));
    b->shared.map.bytes = (const uint8_t *)"map";
    allow(b, SEGMENT, false);
    expect_end(b);
}

/* Stopping during a pause abandons the file. */
static void stopped(void **state)
{
    struct fixture *b = *state;
    struct op op;
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    expect_zeros(b, 0, PREALLOC_CHUNK);
    assert_int_equal(step(b, &op), 0);
    assert_true(prealloc_busy(&b->prealloc));
    prealloc_stop(&b->prealloc);
    expect(b, OP_CLOSE_FILE);
    assert_int_equal(step(b, &op), 0);
    assert_false(prealloc_busy(&b->prealloc));
    assert_false(b->done);
}

/* Finishes the current segment, then starts a new one that reuses the file of reclaimed segment
 * `id`. */
static void recycle(struct fixture *b, uint64_t id)
{
    struct segment segment = {.id = id, .size = SEGMENT, .alignment = 4096, .sealed = true};
    struct op op;
    allow(b, 0, true);
    while (!b->done)
        assert_true(step(b, &op) != 0);
    b->done = false;
    assert_int_equal(manifest_add_segment(&b->shared.manifest, &segment), 0);
    assert_int_equal(manifest_reclaim(&b->shared.manifest, b->shared.manifest.newest), 0);
    b->shared.spare_segment_id = id;
    prealloc_start(&b->prealloc, false);
    assert_int_equal(b->shared.spare_segment_id, 0);
}

/* Reuses the file of reclaimed segment `id`, up to the first step that clears it. */
static void recycle_until_clearing(struct fixture *b, uint64_t id)
{
    recycle(b, id);
    expect(b, OP_RENAME);
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    allow(b, 0, true);
    expect_zeros(b, 0, PREALLOC_CHUNK);
}

/* The file of a reclaimed segment gets the new segment's temporary name. If it is overwritten with
 * zeros, it needs no clearing. */
static void recycled(void **state)
{
    struct fixture *b = *state;
    struct op op;
    recycle(b, 77);
    assert_int_equal(step(b, &op), OP_RENAME);
    assert_int_equal(op.name.id, 77);
    assert_false(op.name.temporary);
    assert_int_equal(op.target.id, b->prealloc.id);
    assert_true(op.target.temporary);
    assert_int_equal(step(b, &op), OP_OPEN);
    assert_int_equal(op.flags, OP_OPEN_DIRECT);
    assert_int_equal(step(b, &op), OP_ALLOCATE);
    assert_int_equal(op.flags, 0);
    assert_int_equal(op.len, SEGMENT);
    allow(b, SEGMENT, false);
    expect_zeros(b, 0, SEGMENT);
    expect_end(b);
    assert_int_equal(b->prealloc.recycled_segments, 1);
    assert_false(manifest_is_reclaimed(&b->shared.manifest, 77));
}

/* Every byte of a reused file is overwritten or cleared, at the log's pace, before the header is
 * written. */
static void cleared_in_steps(void **state)
{
    struct fixture *b = *state;
    struct op op;
    recycle(b, 77);
    expect(b, OP_RENAME);
    expect(b, OP_OPEN);
    expect(b, OP_ALLOCATE);
    expect_zeros(b, 0, PREALLOC_CHUNK);
    assert_int_equal(step(b, &op), 0);
    prealloc_throttle(&b->prealloc, (struct prealloc_pace){.cleared_bytes = 1},
                      (struct kho_now){0});
    expect_cleared(b, SEGMENT - PREALLOC_CHUNK, SEGMENT);
    assert_int_equal(step(b, &op), 0);
    allow(b, 0, true);
    expect_cleared(b, PREALLOC_CHUNK, SEGMENT - PREALLOC_CHUNK);
    expect_end(b);
}

/* The first segments of shards differ in size, and later ones have the configured size. */
static void first_segment_is_shorter(void **state)
{
    enum { SIZE = 256 << 20, SHARDS = 20 };
    uint64_t least = SIZE, most = 0;
    for (uint64_t seed = 1; seed <= SHARDS; seed++) {
        struct fixture *b = *state;
        kho_random_init(&b->env.random, seed);
        b->shared.options.segment_bytes = SIZE;
        for (int i = 0; i < 3; i++) { /* setup() has started the first of these. */
            b->done = false;
            allow(b, 0, true);
            while (!b->done)
                assert_true(step(b, &(struct op){0}) != 0);
            if (i == 1) {
                least = kho_min(least, b->made.size);
                most = kho_max(most, b->made.size);
                assert_int_equal(manifest_add_segment(&b->shared.manifest, &b->made), 0);
            }
            prealloc_start(&b->prealloc, false);
        }
        assert_int_equal(b->made.size, SIZE);
        teardown(state);
        setup(state);
    }
    assert_in_range(least, SIZE / 2, SIZE / 8 * 5);
    assert_in_range(most, SIZE / 8 * 7, SIZE);
}

/* If the reclaimed file is missing or the file system cannot zero it, the next segment uses a new
 * file. */
static void not_recycled(void **state)
{
    struct fixture *b = *state;
    struct op op;
    recycle(b, 77);
    assert_int_equal(step_fail(b, -ENOENT), OP_RENAME);
    assert_int_equal(step(b, &op), 0);
    assert_false(prealloc_busy(&b->prealloc));
    prealloc_start(&b->prealloc, false);
    expect(b, OP_OPEN);
    recycle_until_clearing(b, 78);
    assert_int_equal(step_fail(b, -EOPNOTSUPP), OP_ALLOCATE);
    expect(b, OP_CLOSE_FILE);
    expect(b, OP_UNLINK);
    assert_false(prealloc_busy(&b->prealloc));
    assert_true(b->shared.recycling_fails);
    assert_false(b->shared.read_only);
    prealloc_start(&b->prealloc, false);
    assert_int_equal(step(b, &op), OP_OPEN);
    assert_int_equal(op.flags, OP_OPEN_CREATE | OP_OPEN_DIRECT);
    assert_int_equal(b->prealloc.recycled_segments, 0);
}

/* An error that only a reused file can cause does not make the log read-only, and a file that
 * cannot be renamed is not reused. */
static void reuse_error_is_not_fatal(void **state)
{
    struct fixture *b = *state;
    struct op op;
    recycle_until_clearing(b, 77);
    assert_int_equal(step_fail(b, -EINVAL), OP_ALLOCATE);
    expect(b, OP_CLOSE_FILE);
    expect(b, OP_UNLINK);
    assert_true(b->shared.recycling_fails);
    assert_false(b->shared.read_only);
    b->shared.recycling_fails = false;
    prealloc_start(&b->prealloc, false);
    expect(b, OP_OPEN);
    recycle(b, 78);
    assert_int_equal(step_fail(b, -ENOSPC), OP_RENAME);
    assert_int_equal(step(b, &op), 0);
    assert_false(prealloc_busy(&b->prealloc));
    assert_int_equal(b->shared.spare_segment_id, 78);
    assert_false(b->shared.read_only);
    prealloc_start(&b->prealloc, false);
    assert_int_equal(step(b, &op), OP_OPEN);
    assert_int_equal(op.flags, OP_OPEN_CREATE | OP_OPEN_DIRECT);
    assert_int_equal(b->shared.spare_segment_id, 78);
}

/* If zeroing a reused file fails with a general disk error, the effect is the same as for a new
 * file. If renaming fails after another file has been set aside for reuse, that other file is still
 * kept. Stopping during reuse does no harm. */
static void recycled_fails(void **state)
{
    static const int errors[] = {-EIO, -ENOSPC, -EDQUOT};
    struct fixture *b = *state;
    for (size_t e = 0; e < KHO_COUNT_OF(errors); e++) {
        teardown(state);
        setup(state);
        b = *state;
        recycle_until_clearing(b, 77);
        assert_int_equal(step_fail(b, errors[e]), OP_ALLOCATE);
        assert_false(b->shared.recycling_fails);
        assert_int_equal(b->shared.no_space, errors[e] != -EIO);
        assert_int_equal(b->shared.read_only, errors[e] == -EIO);
        expect(b, OP_CLOSE_FILE);
        expect(b, OP_UNLINK);
        assert_false(prealloc_busy(&b->prealloc));
    }
    teardown(state);
    setup(state);
    b = *state;
    recycle(b, 77);
    struct segment other = {.id = 99, .sealed = true};
    assert_int_equal(manifest_add_segment(&b->shared.manifest, &other), 0);
    assert_int_equal(manifest_reclaim(&b->shared.manifest, b->shared.manifest.newest), 0);
    b->shared.spare_segment_id = 99;
    assert_int_equal(step_fail(b, -EIO), OP_RENAME);
    assert_int_equal(b->shared.spare_segment_id, 99);
    assert_false(b->shared.recycling_fails);
    prealloc_start(&b->prealloc, false);
    prealloc_stop(&b->prealloc);
    expect(b, OP_RENAME);
    assert_false(prealloc_busy(&b->prealloc));
    assert_false(b->shared.read_only);
}

/* Running out of file descriptors is a transient error and is logged once. A file that was being
 * reused is deleted, so that no unreferenced file remains. */
static void no_handle(void **state)
{
    struct fixture *b = *state;
    assert_int_equal(step_fail(b, -EMFILE), OP_OPEN);
    assert_false(prealloc_busy(&b->prealloc));
    assert_int_equal(b->prealloc.retry_ns, 1000000000);
    prealloc_start(&b->prealloc, false);
    assert_int_equal(step_fail(b, -EMFILE), OP_OPEN);
    assert_int_equal(b->env.event_count, 1);
    prealloc_start(&b->prealloc, false);
    recycle(b, 77);
    expect(b, OP_RENAME);
    assert_int_equal(step_fail(b, -ENFILE), OP_OPEN);
    expect(b, OP_UNLINK);
    assert_false(prealloc_busy(&b->prealloc));
    assert_int_equal(b->env.event_count, 2);
    assert_false(b->shared.read_only || b->shared.no_space || b->shared.recycling_fails);
}

/* If another shard has taken the last free segment, compaction frees one, so no write is refused
 * and the log must not say so. Without dead data, it does. */
static void passing_shortage_is_not_logged(void **state)
{
    struct fixture *b = *state;
    b->shared.disk_free = SEGMENT;
    b->shared.disk_reclaimable = 8 * (uint64_t)SEGMENT;
    assert_int_equal(step_fail(b, -ENOSPC), OP_OPEN);
    assert_true(b->shared.no_space);
    assert_int_equal(b->env.event_count, 0);

    b->shared.disk_reclaimable = 0;
    prealloc_start(&b->prealloc, false);
    assert_int_equal(step_fail(b, -ENOSPC), OP_OPEN);
    assert_int_equal(b->env.event_count, 1);
}

/* A failure at any stage of preallocation is handled safely. If the disk is full, the file is
 * deleted and the log is notified. Any other error, including a short write, makes the shard
 * read-only (R4). */
static void fails(void **state)
{
    static const int errors[] = {-ENOSPC, -EDQUOT, -EIO, 1};
    struct fixture *b = *state;
    teardown(state);
    uint32_t tried = 0;
    for (size_t e = 0; e < KHO_COUNT_OF(errors); e++)
        for (uint32_t at = 0;; at++) {
            struct op op = {0};
            uint8_t kind = 0;
            assert_int_equal(setup(state), 0);
            b = *state;
            allow(b, SEGMENT, false);
            for (uint32_t i = 0; i < at && !b->done; i++)
                step(b, &op);
            if (b->done) {
                teardown(state);
                break;
            }
            kind = step_fail(b, errors[e]);
            /* A result of 1 is a short write, but means success for other operations. */
            bool failed = errors[e] < 0 || kind == OP_WRITE;
            if (failed) {
                bool no_space = errors[e] == -ENOSPC || errors[e] == -EDQUOT;
                tried++;
                assert_int_equal(b->shared.no_space, no_space);
                assert_int_equal(b->shared.read_only, !no_space);
                if (kind != OP_OPEN) {
                    expect(b, OP_CLOSE_FILE);
                    expect(b, OP_UNLINK);
                }
                assert_false(prealloc_busy(&b->prealloc));
                assert_false(b->done);
                /* Preallocation can be tried again, and the lack of space is logged only once. */
                uint32_t events = b->env.event_count;
                if (no_space) {
                    prealloc_start(&b->prealloc, false);
                    assert_int_equal(step_fail(b, errors[e]), OP_OPEN);
                    assert_int_equal(b->env.event_count, events);
                    prealloc_start(&b->prealloc, false);
                    expect(b, OP_OPEN);
                }
            }
            teardown(state);
        }
    print_message("%u failures injected\n", tried);
    assert_true(tried > 20);
    setup(state);
}

/* Stopping at any stage closes the file without deleting it. The next startup removes files that
 * still have a temporary name. */
static void stopped_anywhere(void **state)
{
    struct fixture *b = *state;
    teardown(state);
    for (uint32_t at = 0;; at++) {
        struct op op = {0};
        assert_int_equal(setup(state), 0);
        b = *state;
        allow(b, SEGMENT, false);
        for (uint32_t i = 0; i < at && !b->done; i++)
            step(b, &op);
        if (b->done)
            break;
        prealloc_stop(&b->prealloc);
        uint8_t kind = step(b, &op);
        assert_true(kind != 0);
        if (kind != OP_OPEN)
            expect(b, OP_CLOSE_FILE);
        assert_false(prealloc_busy(&b->prealloc));
        assert_false(b->done);
        assert_false(b->shared.read_only);
        teardown(state);
    }
}

/* Preallocation does not start without memory for its buffer of zeros, and can start later. */
static void no_memory(void **state)
{
    struct fixture *b = *state;
    teardown(state);
    assert_int_equal(setup(state), 0);
    b = *state;
    struct op op;
    allow(b, SEGMENT, false);
    while (!b->done)
        assert_true(step(b, &op) != 0);
    b->env.memory_max = b->env.memory_bytes;
    prealloc_start(&b->prealloc, false);
    assert_false(prealloc_busy(&b->prealloc));
    b->env.memory_max = 64 << 20;
    prealloc_start(&b->prealloc, false);
    expect(b, OP_OPEN);
}

/* Preallocation does not start without memory for the entry in the segment list, and can start
 * later. */
static void no_memory_for_a_slot(void **state)
{
    struct fixture *b = *state;
    uint32_t begun = 0, slots = 0;
    teardown(state);
    for (size_t headroom = 0; headroom < 16384; headroom += 256) {
        assert_int_equal(setup(state), 0);
        b = *state;
        prealloc_stop(&b->prealloc);
        while (prealloc_busy(&b->prealloc))
            step(b, &(struct op){0});
        manifest_fini(&b->shared.manifest);
        manifest_init(&b->shared.manifest, &b->env);
        b->prealloc.stopping = false;
        b->env.memory_max = b->env.memory_bytes + PREALLOC_CHUNK + headroom;
        prealloc_start(&b->prealloc, false);
        begun += prealloc_busy(&b->prealloc);
        slots += b->shared.manifest.segments.count;
        if (!prealloc_busy(&b->prealloc))
            assert_int_equal(b->env.memory_bytes + PREALLOC_CHUNK + headroom, b->env.memory_max);
        b->env.memory_max = 64 << 20;
        if (!prealloc_busy(&b->prealloc))
            prealloc_start(&b->prealloc, false);
        expect(b, OP_OPEN);
        teardown(state);
    }
    assert_true(begun > 0 && begun == slots);
    setup(state);
}

/* Stopping while a reused file is being zeroed causes no error and no log message. */
static void stopped_while_recycling(void **state)
{
    struct fixture *b = *state;
    recycle(b, 77);
    expect(b, OP_RENAME);
    expect(b, OP_OPEN);
    uint32_t events = b->env.event_count;
    prealloc_stop(&b->prealloc);
    expect(b, OP_ALLOCATE);
    expect(b, OP_CLOSE_FILE);
    assert_false(prealloc_busy(&b->prealloc));
    assert_false(b->shared.recycling_fails || b->shared.read_only || b->shared.no_space);
    assert_int_equal(b->env.event_count, events);
}

/* A shard that is already read-only logs nothing more if preallocation fails too. */
static void fails_behind_another(void **state)
{
    struct fixture *b = *state;
    expect(b, OP_OPEN);
    b->shared.read_only = true;
    assert_int_equal(step_fail(b, -EIO), OP_ALLOCATE);
    assert_int_equal(b->env.event_count, 0);
    expect(b, OP_CLOSE_FILE);
    expect(b, OP_UNLINK);
    assert_false(prealloc_busy(&b->prealloc));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(throttled, setup, teardown),
        cmocka_unit_test_setup_teardown(needed_immediately, setup, teardown),
        cmocka_unit_test_setup_teardown(before_the_map, setup, teardown),
        cmocka_unit_test_setup_teardown(stopped, setup, teardown),
        cmocka_unit_test_setup_teardown(recycled, setup, teardown),
        cmocka_unit_test_setup_teardown(cleared_in_steps, setup, teardown),
        cmocka_unit_test_setup_teardown(first_segment_is_shorter, setup, teardown),
        cmocka_unit_test_setup_teardown(not_recycled, setup, teardown),
        cmocka_unit_test_setup_teardown(reuse_error_is_not_fatal, setup, teardown),
        cmocka_unit_test_setup_teardown(recycled_fails, setup, teardown),
        cmocka_unit_test_setup_teardown(passing_shortage_is_not_logged, setup, teardown),
        cmocka_unit_test_setup_teardown(fails, setup, teardown),
        cmocka_unit_test_setup_teardown(no_handle, setup, teardown),
        cmocka_unit_test_setup_teardown(stopped_anywhere, setup, teardown),
        cmocka_unit_test_setup_teardown(no_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(no_memory_for_a_slot, setup, teardown),
        cmocka_unit_test_setup_teardown(stopped_while_recycling, setup, teardown),
        cmocka_unit_test_setup_teardown(fails_behind_another, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
