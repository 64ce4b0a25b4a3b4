/* handle_stream_test.c: tests stream requests. The node forwards the store's blocks unchanged, in
 * frames that another node can accept as they are, and serves one stream at a time. The test uses
 * the fake store. */
#include "tests/lib/node/attested_rig.h"

#include "node/rpc/context.h"

#include <lz4.h>

static struct serving_frame frame;

enum { RECORDS = 100, RAW = KHO_BLOCK_RAW_MAX };

static char stored[RAW];

static void blocks(uint32_t count)
{
    fake->stream_block = (struct store_stream_block){
        .stored = (const uint8_t *)stored, .stored_len = 5000, .raw_len = RAW, .records = RECORDS};
    fake->stream_blocks = count;
    memset(stored, 'k', sizeof stored);
}

static uint64_t request_stream(struct serving *s, uint32_t frame_max, uint32_t partitions)
{
    struct wire_stream_request stream = {
        .from = {.segment = 3, .offset = 4096, .until = 8}, .limit = 1u << 20, .frame = frame_max};
    frame_begin(&frame);
    uint8_t *to = frame_add(&frame, WIRE_STREAM_REQUEST + partitions);
    wire_stream_request_encode(&stream, to);
    for (uint32_t i = 0; i < partitions; i++)
        to[WIRE_STREAM_REQUEST + i] = (uint8_t)i;
    return serving_send(s, 0, &frame, WIRE_STREAM, 0);
}

/* All blocks arrive unchanged, in frames that decompress to at most the requested size. The last
 * frame says where to resume. */
static void test_frames(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header = {.flags = KHO_FRAME_MORE};
    struct wire_stream_header page = {0};
    const uint8_t *body;
    uint32_t count = 0;
    blocks(30);
    fake->stream_stop = STORE_STREAM_WAIT;
    uint64_t request = request_stream(s, 3 * RAW + 100, SERVING_PARTITIONS);
    serving_step(s);
    assert_int_equal(fake->stream_request.from.offset, 4096);
    assert_int_equal(fake->stream_request.limit, 1u << 20);
    for (uint32_t i = 0; i < SERVING_PARTITIONS - 1; i++)
        assert_int_equal(fake->stream_wanted[i], i);
    /* The last partition belongs to other nodes. */
    assert_int_equal(fake->stream_wanted[SERVING_PARTITIONS - 1], KHO_STREAM_NOTHING);
    fake->stream_stop = 0;
    fake_done((struct store_done){.kind = STORE_DONE_STREAM, .owner = fake->stream_owner});
    serving_step(s);
    while (serving_response(s, 0, &header, &body)) {
        uint32_t at = WIRE_STREAM_HEADER, len = header.length - KHO_FRAME_HEADER, raw = 0;
        assert_int_equal(header.request, request);
        assert_int_equal(header.status, 0);
        wire_stream_header_decode(body, &page);
        for (; at < len; count++) {
            struct wire_block_header block;
            int used = wire_block_header_decode(body + at, len - at, &block);
            assert_int_equal(used, WIRE_BLOCK_HEADER + 5000);
            assert_memory_equal(body + at + WIRE_BLOCK_HEADER, stored, 5000);
            at += (uint32_t)used;
            raw += block.raw_len;
        }
        assert_true(raw <= 3 * RAW);
        assert_int_equal(header.count, raw / RAW * RECORDS);
    }
    assert_int_equal(count, 30);
    assert_int_equal(header.flags & KHO_FRAME_MORE, 0);
    assert_true(page.done);
    assert_int_equal(page.scanned, 12345);
    assert_int_equal(page.next.segment, 4);
    assert_int_equal(page.next.until, 9);
    assert_null(fake->stream_owner);
    serving_destroy(s);
}

/* While one stream waits for the disk, later ones queue up and are served in order. A request that
 * does not fit in the queue is refused. */
static void test_one_at_a_time(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    blocks(1);
    fake->stream_stop = STORE_STREAM_WAIT;
    uint64_t first = request_stream(s, RAW, SERVING_PARTITIONS);
    uint64_t others[SERVER_STREAMS_MAX];
    for (int i = 0; i < SERVER_STREAMS_MAX; i++)
        others[i] = request_stream(s, RAW, SERVING_PARTITIONS);
    serving_step(s);
    serving_expect(s, 0, others[SERVER_STREAMS_MAX - 1], KHO_EBUSY, &header);
    serving_expect_nothing(s, 0);
    fake->stream_stop = 0;
    fake_done((struct store_done){.kind = STORE_DONE_STREAM, .owner = fake->stream_owner});
    serving_step(s);
    serving_expect(s, 0, first, 0, &header);
    assert_int_equal(header.count, RECORDS);
    for (int i = 0; i < SERVER_STREAMS_MAX - 1; i++)
        serving_expect(s, 0, others[i], 0, &header);
    /* If a stream fails, the client gets an error and the store is free for the next stream. */
    fake->stream_stop = STORE_STREAM_FAILED;
    first = request_stream(s, RAW, SERVING_PARTITIONS);
    serving_step(s);
    serving_expect(s, 0, first, KHO_EBUSY, &header);
    assert_null(fake->stream_owner);
    serving_destroy(s);
}

/* If the client disconnects during a disk read, its streams end. */
static void test_client_gone(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    blocks(1);
    fake->stream_stop = STORE_STREAM_WAIT;
    request_stream(s, RAW, SERVING_PARTITIONS);
    request_stream(s, RAW, SERVING_PARTITIONS);
    serving_step(s);
    assert_non_null(fake->stream_owner);
    shard_disconnected(s->shard, 0, s->now);
    serving_step(s);
    assert_null(fake->stream_owner);
    assert_true(s->conns[0].closed);
    serving_destroy(s);
}

/* A request that does not match the map or the wire format closes the connection. */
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
        request_stream(s, wrong[i].frame, wrong[i].partitions);
        serving_step(s);
        assert_true(s->conns[0].closed);
        assert_null(fake->stream_owner);
        serving_destroy(s);
    }
}

static uint64_t request_scan(struct serving *s, int32_t conn)
{
    struct wire_stream_request stream = {.limit = 1u << 20, .frame = RAW};
    frame_begin(&frame);
    uint8_t *to = frame_add(&frame, WIRE_STREAM_REQUEST + 1 + WIRE_STREAM_COLLECTION);
    wire_stream_request_encode(&stream, to);
    to[WIRE_STREAM_REQUEST] = 0;
    kho_store32(to + WIRE_STREAM_REQUEST + 1, 1);
    return serving_send(s, conn, &frame, WIRE_STREAM, 0);
}

/* A service that does not read its pages cannot fill the queue, or keep an admin waiting. */
static void test_service_yields(void **state)
{
    (void)state;
    struct serving *s = attested_ready();
    struct wire_header header;
    blocks(1000);
    s->conns[1].hold_sends = true;
    for (int i = 0; i < SERVER_STREAMS_MAX; i++)
        request_scan(s, 1);
    serving_sleep(s, 3000);
    fake->stream_blocks = 0;
    uint64_t request = request_scan(s, 0);
    serving_step(s);
    serving_expect_nothing(s, 0);
    serving_sleep(s, 10000);
    serving_expect(s, 0, request, 0, &header);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_frames),         cmocka_unit_test(test_one_at_a_time),
        cmocka_unit_test(test_client_gone),    cmocka_unit_test(test_malformed),
        cmocka_unit_test(test_service_yields),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
