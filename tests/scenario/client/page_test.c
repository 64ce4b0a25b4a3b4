/* page_test.c: where the pages of a listing end, and which errors they report, if the listing is
 * disturbed. */
#include "tests/scenario/client/client_story.h"

enum { KEYS = 300 };

/* The listing under test, of the keys "r<number>". */
static struct listing {
    struct call_result call;
    struct kho_cursor next;
    unsigned count;
    bool seen[KEYS], done;
} listing;

static void begin_filled(unsigned count)
{
    begin();
    expect(CLIENT_DEL, 0);
    story_fill(s, "r", count);
    story_flush(s);
    listing = (struct listing){0};
}

static void page_begin(size_t limit, uint32_t deadline_ms)
{
    assert_int_equal(submit_list(&listing.call, s->client, "records", &listing.next, limit,
                                 KHO_LIST_WITH_VALUES, deadline_ms),
                     0);
}

/* Waits for a page, which must repeat no record, and returns its status. */
static int page_end(void)
{
    struct call_result *call = &listing.call;
    story_await(s, call, 0);
    assert_true(call->status == 0 || (call->count == 0 && !call->list_done));
    for (size_t i = 0; i < call->count; i++, listing.count++) {
        unsigned long number = strtoul((const char *)call->results[i].key + 1, NULL, 10);
        assert_true(number < KEYS && !listing.seen[number]);
        listing.seen[number] = true;
    }
    listing.next = call->next_cursor;
    listing.done = call->list_done;
    return story_finish(s, call, 0);
}

/* Lists to the end, expects the first `count` keys in all, and starts a new listing. */
static void expect_rest(unsigned count, size_t limit, uint32_t deadline_ms)
{
    while (!listing.done) {
        unsigned before = listing.count;
        page_begin(limit, deadline_ms);
        assert_int_equal(page_end(), 0);
        assert_true(listing.count - before <= limit);
    }
    for (unsigned i = 0; i < KEYS; i++)
        assert_int_equal(listing.seen[i], i < count);
    listing = (struct listing){0};
}

/* A listing waits for the first map until its deadline, or until it is cancelled. */
static void test_without_a_map(void **state)
{
    (void)state;
    begin_filled(5);
    mute(ALL_NODES);
    story_restart_client(s);
    page_begin(10, 500);
    assert_int_equal(page_end(), KHO_EDEADLINE);
    kill_nodes(ALL_NODES);
    page_begin(10, 500);
    assert_int_equal(page_end(), -ECONNREFUSED);
    page_begin(10, 0);
    story_cancel(s, &listing.call);
    assert_int_equal(page_end(), KHO_ECANCELED);
    page_begin(10, 30000);
    story_run_ms(s, 500);
    start_nodes(ALL_NODES);
    assert_int_equal(page_end(), 0);
    expect_rest(5, 10, 0);
    story_end(s);
}

/* Each record appears once, whenever a page is disturbed. A cancelled page returns nothing. After a
 * new map, the page continues at once. If all nodes go down, its completed part is returned. */
static void test_disturbed(void **state)
{
    (void)state;
    unsigned cancelled = 0, partial = 0, empty = 0;
    begin_filled(KEYS);
    for (uint64_t ms = 0; ms < 50; ms += 5) {
        delay(ALL_NODES, 10);
        page_begin(20, 0);
        assert_int_equal(page_end(), 0);
        page_begin(1000, 0);
        story_run_ms(s, ms);
        story_cancel(s, &listing.call);
        cancelled += page_end() == KHO_ECANCELED;
        expect_rest(KEYS, 1000, 0);

        page_begin(1000, (uint32_t)ms + 100);
        story_run_ms(s, ms);
        delay(ALL_NODES, 0);
        push_map(ALL_NODES, 2 + ms);
        assert_true(page_end() == 0 && listing.done);
        expect_rest(KEYS, 1000, 0);

        delay(ALL_NODES, 10);
        page_begin(1000, 5000);
        story_run_ms(s, ms);
        kill_nodes(ALL_NODES);
        int status = page_end();
        assert_int_equal(status, listing.count > 0 ? 0 : KHO_EUNAVAILABLE);
        empty += listing.count == 0;
        partial += listing.count > 0 && !listing.done;
        start_nodes(ALL_NODES);
        story_run_ms(s, 10000);
        expect_rest(KEYS, 1000, 0);
    }
    assert_true(cancelled > 1 && partial > 0 && empty > 0);
    story_end(s);
}

/* If all nodes hold different records, pages still respect their limit. A record on a majority is
 * returned once. A record on one node is not chosen, so it is not returned. */
static void test_nodes_differ(void **state)
{
    (void)state;
    begin_filled(0);
    for (unsigned i = 0; i < 90; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        plant(i < 60 ? ~(1u << i % NODES) : 1u << i % NODES, key, "v", 0);
    }
    expect_rest(60, 7, 0);
    story_end(s);
}

/* If a page cannot rewrite its first record, it fails with the replica's error. An empty page with
 * the same cursor would make the caller retry forever. */
static void test_rewrite_refused(void **state)
{
    (void)state;
    begin_filled(0);
    exhaust_disks(N1);
    story_put(s, "r0", text(150000, false));
    kill_nodes(N2);
    page_begin(10, 0);
    assert_int_equal(page_end(), KHO_ENOSPACE);
    vdisk_faults(s->nodes[1].disk)->space_max = UINT64_C(1) << 40;
    story_run_ms(s, 10000);
    expect_rest(1, 10, 0);
    story_end(s);
}

/* One replica sends the records, and another only votes on their versions. If the former responds
 * last, no third replica is queried and nothing is read twice. A silent replica delays a page no
 * longer than it delays a get. */
static void test_records_come_last(void **state)
{
    (void)state;
    begin_filled(50);
    FOR_NODES (node, ALL_NODES) {
        forget_traffic();
        delay(1u << node, 20);
        expect_rest(50, 100, 0);
        delay(ALL_NODES, 0);
        assert_int_equal(traffic[0].frames[WIRE_LIST] * traffic[1].frames[WIRE_LIST] *
                             traffic[2].frames[WIRE_LIST],
                         0);
        assert_int_equal(received(ALL_NODES, WIRE_READ), 0);
    }
    mute(traffic[1].frames[WIRE_LIST] > 0 ? N1 : N0);
    expect_rest(50, 100, 100);
    story_end(s);
}

/* If there are too many tombstones to skip before a call's deadline, pages are empty until the
 * listing is past them. */
static void test_many_deletes(void **state)
{
    (void)state;
    begin_filled(1);
    for (unsigned i = 1; i < KEYS; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        assert_int_equal(story_call(s, CLIENT_DEL, key, NULL).status, 0);
    }
    delay(ALL_NODES, 10);
    expect_rest(1, 5, 95);
    story_end(s);
}

/* A large value that keeps arriving is requested once, although it takes many seconds. */
static void test_slow_large_value(void **state)
{
    (void)state;
    begin_filled(0);
    story_put(s, "r0", text(800000, false));
    story_flush(s);
    uint64_t began_ns = s->sim.now_ns;
    vnet_options(s->cluster->net)->chunk_bytes_max = 100;
    vnet_options(s->cluster->net)->delay_ns = 4 * SIM_MS;
    expect_rest(1, 1, 0);
    assert_true(s->sim.now_ns - began_ns > 7 * SIM_S);
    assert_int_equal(received(ALL_NODES, WIRE_READ), 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_without_a_map),     cmocka_unit_test(test_disturbed),
        cmocka_unit_test(test_nodes_differ),      cmocka_unit_test(test_rewrite_refused),
        cmocka_unit_test(test_records_come_last), cmocka_unit_test(test_many_deletes),
        cmocka_unit_test(test_slow_large_value),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
