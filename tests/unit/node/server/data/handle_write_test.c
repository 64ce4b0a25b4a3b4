/* handle_write_test.c: tests the content and timing of responses to writes. It uses the fake
 * store. */
#include "tests/lib/node/server_rig.h"

static struct serving_frame frame;

/* A write is acknowledged only when its commit is durable, and a flush only when all earlier writes
 * are. */
static void test_write_waits_for_commit(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    fake->hold_commits = true;
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 100, "value", 5);
    frame_add_record(&frame, 1, "key-2", 100, "value", 5);
    uint64_t write = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    frame_begin(&frame);
    uint64_t flush = serving_send(s, 0, &frame, WIRE_FLUSH, 0);
    serving_step(s);
    serving_expect_nothing(s, 0);
    fake->hold_commits = false;
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, write, 0, &header);
    assert_int_equal(header.count, 2);
    assert_int_equal(status_at(body, 0), 0);
    assert_int_equal(status_at(body, 1), 0);
    assert_int_equal(header.durable, 1);
    assert_int_equal(header.wall_ms, s->now.wall_ms);
    serving_expect(s, 0, flush, 0, &header);
    serving_destroy(s);
}

/* Each entry gets its own status: unknown collection, not a replica, wrong hash, or the store's
 * result. */
static void test_write_entries(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    char foreign[32];
    serving_key(s, 0, false, foreign, sizeof foreign);
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 100, "value", 5);
    frame_add_record(&frame, 9, "key-1", 100, "value", 5);
    frame_add_record(&frame, 1, foreign, 100, "value", 5);
    uint32_t at = frame.len;
    frame_add_record(&frame, 1, "key-2", 100, "value", 5);
    frame.bytes[at + 32] ^= 1; /* Corrupt the content hash. */
    uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, request, 0, &header);
    int32_t expected[] = {0, KHO_ENOCOLLECTION, KHO_ENOTREPLICA, KHO_ECHECKSUM};
    assert_int_equal(header.count, 4);
    for (uint32_t i = 0; i < 4; i++)
        assert_int_equal(status_at(body, i), expected[i]);
    assert_int_equal(fake->count, 1);
    fake->write_status = KHO_ECONFLICT;
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 100, "other", 5);
    request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_step(s);
    assert_int_equal(status_at(serving_expect(s, 0, request, 0, &header), 0), KHO_ECONFLICT);
    serving_destroy(s);
}

/* Keys with the same prefix before the collection's separator go to the same partition. */
static void test_separator(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    uint32_t whole, prefix;
    char key[64], partner[64];
    for (int i = 0;; i++) {
        snprintf(key, sizeof key, "citizen-%d/a", i);
        snprintf(partner, sizeof partner, "citizen-%d", i);
        serving_hash(s, 2, key, &prefix);
        serving_hash(s, 1, key, &whole);
        if (prefix != 7 && whole != prefix)
            break;
    }
    frame_begin(&frame);
    frame_add_record(&frame, 2, key, 100, "a", 1);
    frame_add_record(&frame, 2, partner, 100, "b", 1);
    uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_step(s);
    serving_expect(s, 0, request, 0, &header);
    assert_int_equal(fake->records[0].partition, prefix);
    assert_int_equal(fake->records[1].partition, prefix);
    serving_destroy(s);
}

/* After a disk failure, writes that are not yet durable and all later writes fail, while reads
 * continue (R4). */
static void test_disk_fails(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    serving_put(s, 0, "key-1", 100, "value", 5);
    fake->hold_commits = true;
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 101, "v", 1);
    frame_add_record(&frame, 9, "key-1", 101, "v", 1);
    uint64_t write = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    frame_begin(&frame);
    uint64_t flush = serving_send(s, 0, &frame, WIRE_FLUSH, 0);
    serving_step(s);
    fake->failed = KHO_EREADONLY;
    fake->no_capacity = true;
    serving_step(s);
    const uint8_t *body = serving_expect(s, 0, write, 0, &header);
    assert_int_equal(status_at(body, 0), KHO_EREADONLY);
    assert_int_equal(status_at(body, 1), KHO_ENOCOLLECTION);
    serving_expect(s, 0, flush, KHO_EREADONLY, &header);
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 102, "v", 1);
    write = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    frame_begin(&frame);
    frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
    uint64_t read = serving_send(s, 0, &frame, WIRE_READ, 0);
    serving_step(s);
    /* The cached read is served before the write, which waits for a commit. */
    struct wire_read_response response;
    wire_read_response_decode(serving_expect(s, 0, read, 0, &header), &response);
    assert_int_equal(response.state, WIRE_PRESENT);
    body = serving_expect(s, 0, write, 0, &header);
    assert_int_equal(status_at(body, 0), KHO_EREADONLY);
    assert_int_equal(shard_stat(s->shard, STAT_readonly), 1);
    serving_destroy(s);
}

/* Writes that wait for 10 s with no disk operation in flight are reported as stalled. */
static void test_writes_stalled(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    serving_sleep(s, 2000);
    fake->no_capacity = true;
    frame_begin(&frame);
    frame_add_record(&frame, 1, "key-1", 102, "v", 1);
    uint64_t write = serving_send(s, 0, &frame, WIRE_WRITE, 0);
    serving_sleep(s, 9000);
    assert_int_equal(shard_stat(s->shard, STAT_writes_stalled_ms), 0);
    serving_sleep(s, 2000);
    assert_int_equal(shard_stat(s->shard, STAT_writes_stalled_ms), 11000);
    assert_non_null(strstr(s->event, "writes are stalled: none has completed for 10 s"));
    fake->no_capacity = false;
    serving_sleep(s, 1000);
    assert_int_equal(status_at(serving_expect(s, 0, write, 0, &header), 0), 0);
    assert_int_equal(shard_stat(s->shard, STAT_writes_stalled_ms), 0);
    assert_string_equal(s->event, "writes are no longer stalled");
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_write_waits_for_commit),
        cmocka_unit_test(test_write_entries),
        cmocka_unit_test(test_separator),
        cmocka_unit_test(test_disk_fails),
        cmocka_unit_test(test_writes_stalled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
