/* handle_changes_test.c: tests CHANGES: its fence, what it waits for, its pages and its refusals.
 * It uses the fake store. */
#include "tests/lib/node/large_value.h"

enum { KEYS = 100, FIRST_COUNTER = 1000 };

static const struct wire_changes_request everything = {
    .range = {.collection = SERVING_CAS, .partition_to = SERVING_PARTITIONS}};

static uint64_t changes_send(struct serving *s, struct wire_changes_request request)
{
    frame_begin(&frame);
    wire_changes_request_encode(&request, frame_add(&frame, WIRE_CHANGES_REQUEST));
    uint64_t id = serving_send(s, 0, &frame, WIRE_CHANGES, 0);
    serving_step(s);
    return id;
}

struct page {
    struct wire_changes_header header;
    struct wire_list_entry entries[KEYS];
    uint32_t count;
};

static struct page page_expect(struct serving *s, uint64_t id)
{
    struct wire_header header;
    const uint8_t *body = serving_expect(s, 0, id, 0, &header);
    struct page page = {.count = header.count};
    assert_int_equal(header.length,
                     KHO_FRAME_HEADER + WIRE_CHANGES_HEADER + page.count * WIRE_LIST_ENTRY);
    assert_in_range(page.count, 0, KEYS);
    wire_changes_header_decode(body, &page.header);
    for (size_t i = 0; i < page.count; i++)
        wire_list_entry_decode(body + WIRE_CHANGES_HEADER + i * WIRE_LIST_ENTRY, &page.entries[i]);
    return page;
}

/* Writes `count` keys with rising counters on connection 1, without waiting for the response. */
static void write_keys(struct serving *s, uint32_t count)
{
    frame_begin(&frame);
    for (uint32_t i = 0; frame.count < count; i++) {
        char key[16];
        uint32_t partition;
        snprintf(key, sizeof key, "key-%u", i);
        serving_hash(s, SERVING_CAS, key, &partition);
        if (partition != 7)
            frame_add_record(&frame, SERVING_CAS, key, FIRST_COUNTER + frame.count, "v", 1);
    }
    serving_connect(s, 1);
    serving_send(s, 1, &frame, WIRE_WRITE, 0);
    serving_step(s);
}

/* Pages of any size list each version above `after` once and in order, even above the fence. */
static void test_pages(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    write_keys(s, KEYS);
    for (uint32_t limit = 0; limit < 6; limit++) {
        struct wire_changes_request request = everything;
        struct wire_list_entry before = {0};
        struct page page = {0};
        uint32_t listed = 0;
        request.after = FIRST_COUNTER + 39;
        request.fence = FIRST_COUNTER + 50;
        request.range.limit = limit;
        while (!page.header.list.done) {
            page = page_expect(s, changes_send(s, request));
            assert_true(limit == 0 || page.count <= limit);
            for (uint32_t i = 0; i < page.count; before = page.entries[i++], listed++) {
                const struct wire_list_entry *entry = &page.entries[i];
                assert_true(entry->version.counter > request.after);
                /* The cursor of the previous page has not revealed this entry. */
                assert_true(
                    key_fingerprint_compare(entry->fingerprint, request.range.fingerprint) != 0);
                assert_true(entry->partition > before.partition ||
                            key_fingerprint_compare(entry->fingerprint, before.fingerprint) > 0);
            }
            request.range.partition_from = page.header.list.next_partition;
            request.range.fingerprint = page.header.list.next_fingerprint;
        }
        assert_int_equal(listed, KEYS - 40);
    }
    serving_destroy(s);
}

/* The shard refuses the ballots at or below the fence, which stays behind its own clock. */
static void test_fence(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_changes_request request = everything;
    request.fence = 5000;
    assert_int_equal(page_expect(s, changes_send(s, request)).header.fence, 5000);
    assert_int_equal(fake->promised, 5001);
    uint64_t latest = version_counter_at(s->now.wall_ms - KHO_FEED_LAG_MS);
    request.fence = UINT64_MAX;
    assert_int_equal(page_expect(s, changes_send(s, request)).header.fence, latest);
    assert_int_equal(fake->promised, latest + 1);
    serving_destroy(s);
}

/* The response waits for the earlier writes and for the promise mark. It is an error if either
 * fails or the epoch changes, and a connection may close meanwhile. */
static void test_waits(void **state)
{
    (void)state;
    struct wire_header header;
    struct serving *s = serving_ready();
    fake->hold_commits = true;
    fake->mark_status = -EAGAIN;
    write_keys(s, 3);
    uint64_t id = changes_send(s, everything);
    fake->hold_commits = false;
    serving_step(s);
    serving_expect_nothing(s, 0);
    fake->mark_status = KHO_ENOSPACE;
    serving_step(s);
    serving_expect(s, 0, id, KHO_ENOSPACE, &header);

    fake->mark_status = -EAGAIN;
    id = changes_send(s, everything);
    serving_connect(s, 2);
    serving_use_map(s, 2, 2);
    fake->mark_status = 0;
    serving_step(s);
    serving_expect(s, 0, id, KHO_EEPOCHOLD, &header);
    serving_destroy(s);

    for (int ending = 0; ending < 3; ending++) {
        s = serving_ready();
        fake->hold_commits = true;
        write_keys(s, 3);
        id = changes_send(s, everything);
        serving_expect_nothing(s, 0);
        fake->hold_commits = ending != 0;
        fake->failed = ending == 1 ? KHO_EREADONLY : 0;
        if (ending == 2)
            shard_disconnected(s->shard, 0, s->now);
        serving_step(s);
        if (ending == 0)
            assert_int_equal(page_expect(s, id).count, 3);
        else if (ending == 1)
            serving_expect(s, 0, id, KHO_EREADONLY, &header);
        else
            assert_true(s->conns[0].closed);
        serving_destroy(s);
    }
}

/* A partition with a damage marker has a single unknown entry, and the others are listed. */
static void test_damage_marker(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    uint32_t in_marked = 0;
    write_keys(s, KEYS);
    fake->marker = 9;
    struct page page = page_expect(s, changes_send(s, everything));
    for (uint32_t i = 0; i < page.count; i++) {
        assert_int_equal(page.entries[i].state == WIRE_UNKNOWN, page.entries[i].partition == 3);
        in_marked += page.entries[i].partition == 3;
    }
    assert_int_equal(in_marked, 1);
    assert_in_range(page.count, KEYS / 2, KEYS - 2);
    serving_destroy(s);
}

/* A refused request raises no fence. */
static void test_refusals(void **state)
{
    (void)state;
    static const struct {
        struct wire_list_request range;
        int status;
    } cases[] = {
        {{.collection = 99, .partition_to = 1}, KHO_ENOCOLLECTION},
        {{.collection = SERVING_CAS, .partition_to = SERVING_PARTITIONS + 1}, KHO_EMALFORMED},
        {{.collection = SERVING_CAS, .partition_from = 2, .partition_to = 1}, KHO_EMALFORMED},
        {{.collection = SERVING_CAS, .partition_to = 1, .mode = 1}, KHO_EMALFORMED},
    };
    struct wire_header header;
    struct serving *s = serving_ready();
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct wire_changes_request request = {.range = cases[i].range, .fence = 5000};
        serving_expect(s, 0, changes_send(s, request), cases[i].status, &header);
    }
    assert_int_equal(fake->promised, 0);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pages),    cmocka_unit_test(test_fence),
        cmocka_unit_test(test_waits),    cmocka_unit_test(test_damage_marker),
        cmocka_unit_test(test_refusals),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
