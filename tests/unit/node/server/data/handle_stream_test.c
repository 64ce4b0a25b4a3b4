/* serve_pull_test.c: PULL at a node: blocks go on as the store gives them, in frames that another
 * node takes whole, one pull at a time. Over the fake store. */
#include "tests/lib/node/server_rig.h"

#include "node/rpc/context.h"

#include <lz4.h>

static struct serving_frame frame;

enum { RECORDS = 100, RAW = KHO_BLOCK_RAW_MAX };

static char stored[RAW];

static void blocks(uint32_t count)
{
    fake->pull_block = (struct store_pulled_block){
        .stored = (const uint8_t *)stored, .stored_len = 5000, .raw_len = RAW, .records = RECORDS};
    fake->pull_blocks = count;
    memset(stored, 'k', sizeof stored);
}

static uint64_t ask(struct serving *s, uint32_t frame_max, uint32_t partitions)
{
    struct wire_pull_ask pull = {
        .from = {.segment = 3, .offset = 4096, .until = 8}, .limit = 1u << 20, .frame = frame_max};
    frame_begin(&frame);
    uint8_t *to = frame_add(&frame, WIRE_PULL_ASK + partitions);
    wire_pull_ask_encode(&pull, to);
    for (uint32_t i = 0; i < partitions; i++)
        to[WIRE_PULL_ASK + i] = (uint8_t)i;
    return serving_send(s, 0, &frame, WIRE_PULL, 0);
}

/* All blocks come, as they are, in frames that unpack to no more than was asked; the last one says
 * where to go on. */
static void test_frames(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_head head = {.flags = KHO_FRAME_MORE};
    struct wire_pull_head page = {0};
    const uint8_t *body;
    uint32_t count = 0;
    blocks(30);
    fake->pull_stop = STORE_PULLED_WAITS;
    uint64_t request = ask(s, 3 * RAW + 100, SERVING_PARTITIONS);
    serving_turn(s);
    assert_int_equal(fake->pull_ask.from.offset, 4096);
    assert_int_equal(fake->pull_ask.limit, 1u << 20);
    for (uint32_t i = 0; i < SERVING_PARTITIONS - 1; i++)
        assert_int_equal(fake->pull_wanted[i], i);
    /* The last one is others'. */
    assert_int_equal(fake->pull_wanted[SERVING_PARTITIONS - 1], KHO_PULL_NOTHING);
    fake->pull_stop = 0;
    fake_done((struct store_done){.kind = STORE_DONE_PULL, .owner = fake->puller});
    serving_turn(s);
    while (serving_answer(s, 0, &head, &body)) {
        uint32_t at = WIRE_PULL_HEAD, len = head.length - KHO_FRAME_HEAD, raw = 0;
        assert_int_equal(head.request, request);
        assert_int_equal(head.status, 0);
        wire_pull_head_decode(body, &page);
        for (; at < len; count++) {
            struct wire_block_head block;
            int used = wire_block_head_decode(body + at, len - at, &block);
            assert_int_equal(used, WIRE_BLOCK_HEAD + 5000);
            assert_memory_equal(body + at + WIRE_BLOCK_HEAD, stored, 5000);
            at += (uint32_t)used;
            raw += block.raw_len;
        }
        assert_true(raw <= 3 * RAW);
        assert_int_equal(head.count, raw / RAW * RECORDS);
    }
    assert_int_equal(count, 30);
    assert_int_equal(head.flags & KHO_FRAME_MORE, 0);
    assert_true(page.done);
    assert_int_equal(page.looked, 12345);
    assert_int_equal(page.next.segment, 4);
    assert_int_equal(page.next.until, 9);
    assert_null(fake->puller);
    serving_destroy(s);
}

/* While the first waits for the disk others wait for it, and follow in their order; one too many is
 * refused. */
static void test_one_at_a_time(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_head head;
    blocks(1);
    fake->pull_stop = STORE_PULLED_WAITS;
    uint64_t first = ask(s, RAW, SERVING_PARTITIONS);
    uint64_t others[SERVE_PULLS_MAX];
    for (int i = 0; i < SERVE_PULLS_MAX; i++)
        others[i] = ask(s, RAW, SERVING_PARTITIONS);
    serving_turn(s);
    serving_expect(s, 0, others[SERVE_PULLS_MAX - 1], KHO_EBUSY, &head);
    serving_expect_nothing(s, 0);
    fake->pull_stop = 0;
    fake_done((struct store_done){.kind = STORE_DONE_PULL, .owner = fake->puller});
    serving_turn(s);
    serving_expect(s, 0, first, 0, &head);
    assert_int_equal(head.count, RECORDS);
    for (int i = 0; i < SERVE_PULLS_MAX - 1; i++)
        serving_expect(s, 0, others[i], 0, &head);
    /* It fails in between: told, and another may come. */
    fake->pull_stop = STORE_PULLED_FAILED;
    first = ask(s, RAW, SERVING_PARTITIONS);
    serving_turn(s);
    serving_expect(s, 0, first, KHO_EBUSY, &head);
    assert_null(fake->puller);
    serving_destroy(s);
}

/* The client goes while the disk is read: nothing is pulled any more. */
static void test_client_gone(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    blocks(1);
    fake->pull_stop = STORE_PULLED_WAITS;
    ask(s, RAW, SERVING_PARTITIONS);
    ask(s, RAW, SERVING_PARTITIONS);
    serving_turn(s);
    assert_non_null(fake->puller);
    shard_disconnected(s->shard, 0, s->now);
    serving_turn(s);
    assert_null(fake->puller);
    assert_true(s->conns[0].closed);
    serving_destroy(s);
}

/* What doesn't fit the map or the layout ends the connection. */
static void test_malformed(void **state)
{
    (void)state;
    const struct {
        uint32_t frame, partitions;
    } wrong[] = {{RAW, SERVING_PARTITIONS - 1},
                 {RAW, SERVING_PARTITIONS + 1},
                 {RAW - 1, SERVING_PARTITIONS},
                 {KHO_FRAME_RAW_MAX + 1, SERVING_PARTITIONS}};
    for (size_t i = 0; i < KHO_COUNT_OF(wrong); i++) {
        struct serving *s = serving_ready();
        ask(s, wrong[i].frame, wrong[i].partitions);
        serving_turn(s);
        assert_true(s->conns[0].closed);
        assert_null(fake->puller);
        serving_destroy(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_frames),
        cmocka_unit_test(test_one_at_a_time),
        cmocka_unit_test(test_client_gone),
        cmocka_unit_test(test_malformed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
