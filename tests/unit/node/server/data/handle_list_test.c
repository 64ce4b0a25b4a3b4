/* handle_list_test.c: tests listings and digests. It uses the fake store. */
#include "tests/lib/node/large_value.h"

#include "node/rpc/context.h"
#include "node/rpc/coroutine.h"
#include "node/server/dispatch.h"

/* Lists all pages, and checks the order of the entries and their records. Returns the number of
 * entries. */
static uint32_t list_all(struct serving *s, uint8_t mode, uint32_t limit, uint32_t *ret_pages)
{
    struct wire_list_request list = {
        .collection = 1, .partition_to = SERVING_PARTITIONS, .mode = mode, .limit = limit};
    struct wire_list_entry before = {0};
    uint32_t entries = 0;
    bool done = false, first = true;
    *ret_pages = 0;
    while (!done) {
        struct wire_header header = {.flags = KHO_FRAME_MORE};
        struct wire_list_header page = {0};
        const uint8_t *body;
        frame_begin(&frame);
        wire_list_request_encode(&list, frame_add(&frame, WIRE_LIST_REQUEST));
        serving_send(s, 0, &frame, WIRE_LIST, 0);
        serving_step(s);
        while (fake_reads_end(5) > 0)
            serving_step(s);
        while (serving_response(s, 0, &header, &body)) {
            assert_int_equal(header.status, 0);
            wire_list_header_decode(body, &page);
            body += WIRE_LIST_HEADER;
            for (uint32_t i = 0; i < header.count; i++, entries++) {
                struct wire_list_entry entry;
                wire_list_entry_decode(body, &entry);
                assert_true(first || entry.partition > before.partition ||
                            (entry.partition == before.partition &&
                             key_fingerprint_compare(entry.fingerprint, before.fingerprint) > 0));
                first = false;
                before = entry;
                body += WIRE_LIST_ENTRY;
                struct record record;
                if (entry.record_len > 0) {
                    assert_int_equal(record_decode(body, entry.record_len, &record),
                                     entry.record_len);
                    assert_true(record_value_matches(&record));
                }
                assert_int_equal(entry.record_len > 0, mode == KHO_LIST_RECORDS);
                body += entry.record_len;
            }
        }
        assert_int_equal(header.flags & KHO_FRAME_MORE, 0);
        list.partition_from = page.next_partition;
        list.fingerprint = page.next_fingerprint;
        done = page.done;
        (*ret_pages)++;
    }
    return entries;
}

/* A listing returns every record once and in order, whatever the page size and the order in which
 * reads complete. */
static void test_list(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    uint32_t pages;
    char key[32];
    assert_int_equal(list_all(s, 0, 0, &pages), 0);
    for (uint32_t i = 0; i < 200; i++) {
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100, large_value, 20000);
    }
    assert_int_equal(list_all(s, 0, 0, &pages), 200);
    assert_int_equal(pages, 1);
    assert_int_equal(list_all(s, 0, 7, &pages), 200);
    assert_int_equal(pages, 29);
    assert_int_equal(list_all(s, KHO_LIST_RECORDS, 0, &pages), 200);
    assert_true(pages >= 4 && pages <= 6); /* 4 MB in pages of about 1 MiB. */
    fake->hold_reads = true;
    fake->last_read_first = true;
    assert_int_equal(list_all(s, KHO_LIST_RECORDS, 90, &pages), 200);
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

/* A listing whose first read completes last pins a bounded number of reads, and finishes. */
static void test_list_window(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    char key[32];
    uint32_t pages;
    for (uint32_t i = 0; i < 700; i++) {
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100, "value", 5);
    }
    fake->hold_reads = true;
    fake->last_read_first = true;
    for (int32_t c = 1; c <= 10; c++) {
        struct wire_list_request query = {
            .collection = 1, .partition_to = SERVING_PARTITIONS, .mode = KHO_LIST_RECORDS};
        serving_connect(s, c);
        frame_begin(&frame);
        wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
        serving_send(s, c, &frame, WIRE_LIST, 0);
        serving_step(s);
        for (int i = 0; i < 20; i++) {
            fake_reads_end(3);
            serving_step(s);
            assert_true(fake->pinned <= (uint32_t)c * SERVER_LIST_WINDOW);
        }
    }
    assert_int_equal(list_all(s, KHO_LIST_RECORDS, 0, &pages), 700);
    while (fake_reads_end(100) > 0)
        serving_step(s);
    for (int32_t c = 1; c <= 10; c++) {
        struct wire_header header = {.flags = KHO_FRAME_MORE};
        const uint8_t *body;
        uint32_t entries = 0;
        while (serving_response(s, c, &header, &body))
            entries += header.count;
        assert_int_equal(entries, 700);
        assert_int_equal(header.flags & KHO_FRAME_MORE, 0);
    }
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

/* If listings keep filling their connection's send buffer, each record is still looked up about
 * once. A listing must not repeat a whole batch of lookups for every record that it sends. */
static void test_list_fills_connection(void **state)
{
    (void)state;
    enum { RECORDS = 700, LISTINGS = 8 };
    struct serving *s = serving_ready();
    struct wire_list_request query = {
        .collection = 1, .partition_to = SERVING_PARTITIONS, .mode = KHO_LIST_RECORDS};
    char key[32];
    uint32_t entries = 0;
    for (uint32_t i = 0; i < RECORDS; i++) {
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100, large_value, 1000);
    }
    uint64_t before = fake->reads_begun;
    for (int i = 0; i < LISTINGS; i++) {
        frame_begin(&frame);
        wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
        serving_send(s, 0, &frame, WIRE_LIST, 0);
    }
    for (int step = 0; step < 100; step++) {
        struct wire_header header;
        const uint8_t *body;
        serving_step(s);
        while (serving_response(s, 0, &header, &body))
            entries += header.count;
    }
    assert_int_equal(entries, RECORDS * LISTINGS);
    assert_in_range(fake->reads_begun - before, entries, entries + entries / 8);
    serving_destroy(s);
}

/* Each step has a limited number of work units. A listing may use them all up while it searches for
 * its next batch of keys, as in a sparse collection with thousands of partitions. The listing must
 * still advance, even if the first record of that batch is not cached. */
static void test_list_advances_with_few_units(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_list_request query = {
        .collection = 1, .partition_to = SERVING_PARTITIONS, .mode = KHO_LIST_RECORDS};
    char key[32];
    for (uint32_t i = 0; i < 10; i++) {
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100, "value", 5);
    }
    fake->hold_reads = true;
    frame_begin(&frame);
    wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
    serving_send(s, 0, &frame, WIRE_LIST, 0);
    serving_step(s);
    assert_int_equal(fake->read_count, 10);
    /* The test needs the server to set its work units, and finds it through a read of the first
     * listing. */
    struct read_slot *slot = KHO_CONTAINER_OF(fake->reads[0], struct read_slot, read);
    struct server *server = server_of(slot->request->conn);

    frame_begin(&frame);
    wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
    serving_send(s, 0, &frame, WIRE_LIST, 0);
    for (int step = 0; step < 20; step++) {
        server->work_units_left = 4;
        dispatch_coroutines(server);
    }
    assert_int_equal(fake->read_count, 20);
    while (fake_reads_end(100) > 0)
        serving_step(s);
    assert_int_equal(fake->pinned, 0);
    serving_destroy(s);
}

/* A response is flagged if the listed range has a damage marker, and a range outside the map is
 * refused. */
static void test_list_flags(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    fake->marker = 5;
    struct {
        uint32_t collection, from, to;
        int status;
        uint8_t flags;
    } cases[] = {{1, 0, 3, 0, 0},
                 {1, 3, 4, 0, KHO_FRAME_DAMAGED},
                 {1, 0, 8, 0, KHO_FRAME_DAMAGED},
                 {1, 5, 5, 0, 0},
                 {1, 0, 9, KHO_EMALFORMED, 0},
                 {1, 4, 3, KHO_EMALFORMED, 0},
                 {9, 0, 8, KHO_ENOCOLLECTION, 0}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct wire_list_request query = {.collection = cases[i].collection,
                                          .partition_from = cases[i].from,
                                          .partition_to = cases[i].to};
        frame_begin(&frame);
        wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
        uint64_t request = serving_send(s, 0, &frame, WIRE_LIST, 0);
        serving_step(s);
        const uint8_t *body = serving_expect(s, 0, request, cases[i].status, &header);
        assert_int_equal(header.flags & ~KHO_FRAME_QUIET, cases[i].flags);
        struct wire_list_header page;
        if (cases[i].status != 0)
            continue;
        wire_list_header_decode(body, &page);
        assert_true(page.done);
    }
    serving_destroy(s);
}

/* Sends a LIST of partitions 1 to 7 that ends with `len` bytes, and returns its id. */
static uint64_t send_limited(struct serving *s, uint8_t mode, const uint8_t *limits, uint32_t len)
{
    struct wire_list_request query = {
        .collection = 1, .partition_from = 1, .partition_to = SERVING_PARTITIONS, .mode = mode};
    frame_begin(&frame);
    wire_list_request_encode(&query, frame_add(&frame, WIRE_LIST_REQUEST));
    memcpy(frame_add(&frame, len), limits, len);
    uint64_t request = serving_send(s, 0, &frame, WIRE_LIST, 0);
    serving_step(s);
    return request;
}

/* The byte of each partition limits what is listed there. It never adds records to mode 0, which is
 * not audited as an export. */
static void test_list_limits(void **state)
{
    static const uint8_t limits[SERVING_PARTITIONS - 1] = {2, 1, 0, 2, 2, 0, 1};
    (void)state;
    struct serving *s = serving_ready();
    uint32_t stored[SERVING_PARTITIONS] = {0};
    uint8_t all[sizeof limits];
    memset(all, WIRE_LISTED_INDEX, sizeof all);
    for (uint32_t i = 0; i < 100; i++) {
        char key[32];
        serving_key(s, i, true, key, sizeof key);
        serving_put(s, 0, key, 100, "v", 1);
    }
    for (int round = 0; round < 3; round++) {
        uint8_t mode = round == 2 ? KHO_LIST_RECORDS : 0;
        uint32_t listed[SERVING_PARTITIONS] = {0};
        struct wire_header header;
        uint64_t request = send_limited(s, mode, round == 0 ? all : limits, sizeof limits);
        const uint8_t *body = serving_expect(s, 0, request, 0, &header) + WIRE_LIST_HEADER;
        assert_true(header.count > 0);
        for (uint32_t i = 0; i < header.count; i++) {
            struct wire_list_entry entry;
            wire_list_entry_decode(body, &entry);
            body += WIRE_LIST_ENTRY + entry.record_len;
            (round == 0 ? stored : listed)[entry.partition]++;
            assert_int_equal(entry.record_len > 0,
                             mode != 0 && limits[entry.partition - 1] == WIRE_LISTED_RECORDS);
        }
        for (uint32_t p = 1; p < SERVING_PARTITIONS && round > 0; p++)
            assert_int_equal(listed[p], limits[p - 1] == WIRE_LISTED_NOTHING ? 0 : stored[p]);
    }
    serving_destroy(s);
}

/* The bytes must match the range. They cannot follow the mode that only an admin may use. */
static void test_list_limits_malformed(void **state)
{
    static const uint8_t limits[SERVING_PARTITIONS] = {0};
    static const struct {
        uint8_t mode;
        uint32_t len;
    } cases[] = {{0, SERVING_PARTITIONS - 2},
                 {0, SERVING_PARTITIONS},
                 {KHO_LIST_FROM_DISK, SERVING_PARTITIONS - 1}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct serving *s = serving_ready();
        struct wire_header header;
        serving_expect(s, 0, send_limited(s, cases[i].mode, limits, cases[i].len), KHO_EMALFORMED,
                       &header);
        serving_destroy(s);
    }
}

/* A digest response covers the partitions that have records, and reports a damage marker even in an
 * empty partition. */
static void test_digest(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_header header;
    struct wire_digest_entry entry;
    serving_put(s, 0, "key-4", 100, "a", 1); /* partition 4 */
    serving_put(s, 0, "key-8", 100, "a", 1); /* partition 4 */
    fake->marker = 66;                       /* partition 3 */
    for (int all = 0; all < 2; all++) {
        frame_begin(&frame);
        uint8_t *at = frame_add(&frame, WIRE_DIGEST_REQUEST);
        memset(at, 0, WIRE_DIGEST_REQUEST);
        kho_store32(at, all ? KHO_ALL : 1);
        kho_store32(at + 8, SERVING_PARTITIONS);
        uint64_t request = serving_send(s, 0, &frame, WIRE_DIGEST, 0);
        serving_step(s);
        const uint8_t *body = serving_expect(s, 0, request, 0, &header);
        assert_int_equal(header.count, 2);
        wire_digest_entry_decode(body, &entry);
        assert_int_equal(entry.collection, KHO_ALL);
        assert_int_equal(entry.partition, 3);
        assert_int_equal(entry.marker, 66);
        wire_digest_entry_decode(body + WIRE_DIGEST_ENTRY, &entry);
        assert_int_equal(entry.collection, 1);
        assert_int_equal(entry.partition, 4);
        assert_int_equal(entry.count, 2);
        assert_int_equal(entry.marker, 0);
    }
    serving_destroy(s);
}

/* A group listing reports a lack of memory as such, and not as a damaged record. */
static void test_group_without_memory(void **state)
{
    (void)state;
    struct serving *s = serving_ready();
    struct wire_list_request query = {
        .collection = 1, .partition_to = SERVING_PARTITIONS, .mode = KHO_LIST_GROUP};
    struct wire_header header;
    char key[32];
    serving_key(s, 0, true, key, sizeof key);
    serving_put(s, 0, key, 100, large_value, 100);
    const int statuses[] = {-ENOMEM, 0};
    for (size_t i = 0; i < KHO_COUNT_OF(statuses); i++) {
        fake->read_status = statuses[i];
        frame_begin(&frame);
        uint8_t *body = frame_add(&frame, WIRE_LIST_REQUEST + (uint32_t)strlen(key));
        wire_list_request_encode(&query, body);
        memcpy(body + WIRE_LIST_REQUEST, key, strlen(key));
        uint64_t request = serving_send(s, 0, &frame, WIRE_LIST, 0);
        serving_step(s);
        serving_expect(s, 0, request, statuses[i], &header);
        assert_int_equal(fake->pinned, 0);
    }
    assert_int_equal(header.count, 1);
    serving_destroy(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_list),
        cmocka_unit_test(test_list_window),
        cmocka_unit_test(test_list_fills_connection),
        cmocka_unit_test(test_list_advances_with_few_units),
        cmocka_unit_test(test_list_flags),
        cmocka_unit_test(test_list_limits),
        cmocka_unit_test(test_list_limits_malformed),
        cmocka_unit_test(test_group_without_memory),
        cmocka_unit_test(test_digest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
