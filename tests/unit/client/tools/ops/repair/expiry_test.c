/* expiry_test.c: tests which records an expiry pass deletes. This file stands in for the library:
 * every collection has the same two pages of records, no changes, and no stored schedule. */
#include "client/tools/ops/repair/expiry.h"
#include "tests/lib/unit.h"

#include <string.h>

#include <internal/base/base.h>

#include <internal/api/audit.h>
#include <internal/api/key_scan.h>

enum { NOW_S = 1000, RETENTION_S = 100, PAGES = 2 };

#define RECORD(name, written_s, expiry_s)                                                          \
    {.key = name,                                                                                  \
     .key_len = 1,                                                                                 \
     .version = {(written_s) * UINT64_C(1000) << 20, 7},                                           \
     .expires_s = (expiry_s)}

/* The records a and b have just expired. The records c and d will in a millisecond. */
static const struct kho_result page[] = {
    RECORD("a", NOW_S - RETENTION_S - 1, 0), RECORD("b", NOW_S, NOW_S - 1),
    RECORD("c", NOW_S - RETENTION_S, 0), RECORD("d", NOW_S, NOW_S)};

static struct library {
    struct kho_collection_info collections[2];
    int page_status; /* of the first collection's pages */
    bool flaky;      /* every other request for a page times out */
    unsigned requests;
    int del_status;
    void (*after_del)(void);
    unsigned pages;
    kho_scan_cb scan_cb;   /* set while a page is in flight */
    kho_records_cb del_cb; /* set while a delete is in flight */
    kho_records_cb stat_cb;
    kho_feed_cb feed_cb;
    kho_feed_cb first_cb; /* that of a first round, which has the pages of a scan */
    bool first_round;
    int feed_status;
    struct kho_result record; /* the last one that a call has named */
    uint64_t elapsed_ms;      /* since NOW_S */
    size_t del_count;
    bool first_collection;
    const char *actor;
    char deleted[16]; /* the keys of all deletes */
} library;
static struct expiry expiry;

int kho_cluster(struct kho *client, struct kho_cluster_info *ret_info)
{
    (void)client;
    *ret_info =
        (struct kho_cluster_info){.collections = library.collections, .collection_count = 2};
    return 0;
}

bool connection_has_collection(const struct connection *connection, const char *collection)
{
    (void)connection, (void)collection;
    return false;
}

int kho_feed_open(struct kho *client, const char *collection, const struct kho_feed_cursor *from,
                  const struct kho_feed_options *options, struct kho_feed **ret_feed)
{
    /* A feed that starts now could miss a write in doubt. The other cursors are all zero here. */
    assert_memory_equal(from, &(struct kho_feed_cursor){{0}}, sizeof *from);
    library.first_round = options->headers_only == FEED_KEY_SCAN;
    *ret_feed = (struct kho_feed *)&library;
    return kho_key_scan_open(client, collection, 0, NULL);
}

static void first_page_cb(struct kho *client, int status, const struct kho_result *results,
                          size_t count, int done, void *arg)
{
    library.first_cb(client, status, results, count, NULL, done, arg);
}

int kho_feed_next(struct kho *client, struct kho_feed *feed, uint32_t deadline_ms, kho_feed_cb cb,
                  void *arg, kho_call_id *ret_call)
{
    (void)feed;
    library.first_cb = cb;
    if (library.first_round && library.feed_status == 0)
        return kho_scan_next(client, NULL, deadline_ms, first_page_cb, arg, ret_call);
    library.feed_cb = cb;
    *ret_call = 3;
    return 0;
}

void kho_feed_close(struct kho *client, struct kho_feed *feed)
{
    (void)client, (void)feed;
}

int kho_stat(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
             uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    (void)client, (void)collection, (void)deadline_ms, (void)arg;
    assert_string_equal(library.actor, KHO_ACTOR_EXPIRY);
    assert_int_equal(count, 1);
    library.record = page[*(const char *)items->key - 'a'];
    library.stat_cb = cb;
    *ret_call = 4;
    return 0;
}

int kho_set_actor(struct kho *client, const char *actor)
{
    (void)client;
    library.actor = actor;
    return 0;
}

int kho_key_scan_open(struct kho *client, const char *collection, size_t memory_max,
                      struct kho_scan **ret_scan)
{
    (void)client, (void)memory_max, (void)ret_scan;
    assert_string_equal(library.actor, KHO_ACTOR_EXPIRY);
    library.first_collection = strcmp(collection, "first") == 0;
    library.pages = 0;
    return 0;
}

int kho_scan_next(struct kho *client, struct kho_scan *scan, uint32_t deadline_ms, kho_scan_cb cb,
                  void *arg, kho_call_id *ret_call)
{
    (void)client, (void)scan, (void)deadline_ms, (void)arg;
    library.scan_cb = cb;
    *ret_call = 1;
    return 0;
}

void kho_scan_close(struct kho *client, struct kho_scan *scan)
{
    (void)client, (void)scan;
}

/* Checks that each delete is on condition of the version that the scan returned. */
int kho_del(struct kho *client, const char *collection, const struct kho_item *items, size_t count,
            uint32_t deadline_ms, kho_records_cb cb, void *arg, kho_call_id *ret_call)
{
    (void)client, (void)collection, (void)deadline_ms, (void)arg;
    assert_string_equal(library.actor, KHO_ACTOR_EXPIRY);
    for (size_t i = 0; i < count; i++) {
        const char *key = items[i].key;
        assert_int_equal(items[i].condition, KHO_IF_VERSION);
        assert_int_equal(items[i].version.counter, page[*key - 'a'].version.counter);
        library.deleted[strlen(library.deleted)] = *key;
        library.record = page[*key - 'a'];
    }
    library.del_cb = cb;
    library.del_count = count;
    *ret_call = 2;
    return 0;
}

void kho_cancel(struct kho *client, kho_call_id call)
{
    (void)client, (void)call;
}

/* Runs the timers, and completes each call of the pass. */
void connection_wait(struct connection *connection, const bool *done)
{
    while (!*done) {
        const struct library calls = library;
        const struct kho_result deleted = {
            .status = calls.del_status, .key = calls.record.key, .key_len = 1};
        const struct kho_result results[] = {deleted, deleted};
        library.scan_cb = NULL;
        library.feed_cb = NULL;
        library.del_cb = library.stat_cb = NULL;
        if (calls.feed_cb != NULL) {
            calls.feed_cb(NULL, calls.feed_status, NULL, 0, NULL, calls.feed_status == 0, &expiry);
        } else if (calls.stat_cb != NULL) {
            calls.stat_cb(NULL, &calls.record, 1, &expiry);
        } else if (calls.scan_cb != NULL && library.flaky && library.requests++ % 2 == 0) {
            calls.scan_cb(NULL, KHO_EDEADLINE, NULL, 0, 0, &expiry);
        } else if (calls.scan_cb != NULL) {
            int status = library.first_collection ? library.page_status : 0;
            calls.scan_cb(NULL, status, page, status == 0 ? KHO_COUNT_OF(page) : 0,
                          ++library.pages == PAGES, &expiry);
        } else if (calls.del_cb != NULL) {
            calls.del_cb(NULL, results, library.del_count, &expiry);
            if (library.after_del != NULL)
                library.after_del();
        } else {
            uv_run(&connection->loop, UV_RUN_NOWAIT);
        }
    }
}

void connection_sleep(struct connection *connection, uint32_t ms)
{
    assert_int_equal(ms, 0);
    uv_run(&connection->loop, UV_RUN_NOWAIT);
}

static void ignore_report(struct expiry *reporting)
{
    (void)reporting;
}

/* The first collection has a retention, and the second allows expiry times. */
static int reset(void **state)
{
    (void)state;
    library =
        (struct library){.collections = {{.name = "first", .id = 3, .retention_s = RETENTION_S},
                                         {.name = "second", .id = 8, .expiry = 1}}};
    expiry_schedules_fini(&expiry.schedules);
    expiry = (struct expiry){.repeats = true,
                             .bytes_per_second = KHO_RATE_UNLIMITED,
                             .retries = 1,
                             .report = ignore_report};
    return 0;
}

static void run_pass(void)
{
    struct connection connection = {.deadline_ms = 0};
    assert_int_equal(uv_loop_init(&connection.loop), 0);
    expiry_init(&expiry, &connection);
    memset(library.deleted, 0, sizeof library.deleted);
    expiry_start(&expiry, NOW_S * UINT64_C(1000) + library.elapsed_ms);
    connection_wait(&connection, &expiry.idle);
    assert_null(library.actor);
    expiry_fini(&expiry);
    assert_int_equal(uv_loop_close(&connection.loop), 0);
}

/* Each collection follows its own settings, and no record is deleted before its time has passed. */
static void test_policies(void **state)
{
    (void)state;
    run_pass();
    assert_string_equal(library.deleted, "aabb");
    assert_int_equal(expiry.result.status, 0);
    assert_int_equal(expiry.result.records, 16);
    assert_int_equal(expiry.result.deleted, 4);
}

/* A record that was written again meanwhile is not a failure. */
static void test_changed(void **state)
{
    (void)state;
    library.del_status = KHO_ECHANGED;
    run_pass();
    assert_int_equal(expiry.result.status, 0);
    assert_int_equal(expiry.result.changed, 4);
    assert_int_equal(expiry.result.deleted, 0);
}

/* A collection that cannot be read is reported, and does not keep the next one from expiring. */
static void test_failed_page(void **state)
{
    (void)state;
    library.page_status = KHO_EUNAVAILABLE;
    run_pass();
    assert_string_equal(library.deleted, "bb");
    assert_int_equal(expiry.result.status, KHO_EUNAVAILABLE);
    assert_string_equal(expiry.result.collection, "first");
}

/* A page that fails transiently is fetched again, so the pass skips nothing. */
static void test_retried_pages(void **state)
{
    (void)state;
    library.flaky = true;
    run_pass();
    assert_string_equal(library.deleted, "aabb");
    assert_int_equal(expiry.result.status, 0);
}

static void end_retention(void)
{
    library.collections[0].retention_s = 0;
}

/* Turning the retention off takes effect with the next page. */
static void test_policy_ends(void **state)
{
    (void)state;
    library.after_del = end_retention;
    run_pass();
    assert_string_equal(library.deleted, "abb");
}

static void cancel(void)
{
    expiry_cancel(&expiry);
}

/* A pass that is cancelled during a pause deletes nothing more. */
static void test_cancel(void **state)
{
    (void)state;
    library.after_del = cancel;
    run_pass();
    assert_string_equal(library.deleted, "a");
    assert_int_equal(expiry.result.status, KHO_ECANCELED);
}

static void expect_pass(uint64_t records, const char *deleted)
{
    run_pass();
    assert_int_equal(expiry.result.records, records);
    assert_string_equal(library.deleted, deleted);
}

/* Later passes read only the records that have become due, or whose delete has failed. */
static void test_schedule(void **state)
{
    (void)state;
    library.del_status = KHO_EINDOUBT;
    expect_pass(16, "aabb");
    expect_pass(2, "ab");
    library.del_status = 0;
    expect_pass(2, "ab");
    expect_pass(0, "");
    library.elapsed_ms = 1;
    expect_pass(2, "cd");
    expect_pass(0, "");
}

/* All records are read again after a failed page, a cancellation, a failed feed or a new setting.
 */
static void test_schedule_lost(void **state)
{
    (void)state;
    library.page_status = KHO_EUNAVAILABLE;
    expect_pass(8, "bb");
    library.page_status = 0;
    library.after_del = cancel;
    expect_pass(4, "a");
    library.after_del = NULL;
    expiry.position = (struct expiry_position){0};
    expect_pass(8, "aa");
    library.feed_status = KHO_ENOSPACE;
    expect_pass(16, "aabb");
    assert_int_equal(expiry.result.status, 0);
    library.feed_status = 0;
    expect_pass(16, "aabb");
    library.collections[0].retention_s--;
    expect_pass(8, "acac");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_policies, reset),
        cmocka_unit_test_setup(test_changed, reset),
        cmocka_unit_test_setup(test_failed_page, reset),
        cmocka_unit_test_setup(test_retried_pages, reset),
        cmocka_unit_test_setup(test_policy_ends, reset),
        cmocka_unit_test_setup(test_cancel, reset),
        cmocka_unit_test_setup(test_schedule, reset),
        cmocka_unit_test_setup(test_schedule_lost, reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
