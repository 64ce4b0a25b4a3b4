/* group_test.c: the listing of a group returns exactly the records of one placement key, in key
 * order if it has a range, and reads little else. That holds with the right `list`, and with only
 * `group`. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/key.h>

enum { GROUPS = 60, SMALL = 5, LARGE = 700, VALUE_LEN = 64 };

static uint32_t right = KHO_RIGHT_LIST; /* with which the service lists */

/* Creates a cluster with a single partition, so that all groups share one table. */
static struct story *begin(int separator)
{
    struct cluster_options options = story_options();
    struct call_result r = {0};
    const struct kho_collection_info settings = {.name = "records", .separator = separator};
    options.partitions = 1;
    options.has_features = right == KHO_RIGHT_GROUP;
    struct story *s = story_begin(&options, 1);
    story_await(s, &r, submit_collection_drop(&r, s->admin, "records", 0));
    story_await(s, &r, submit_collection_create_with(&r, s->admin, &settings, 0));
    assert_int_equal(r.status, 0);
    story_grant(s, CLUSTER_SERVICE, client_map(s->admin->client)->last_id, right | KHO_RIGHT_WRITE);
    return s;
}

/* Fills the groups "0" to "59" with a few records each, and the group "large" with many. */
static void fill(struct story *s)
{
    for (unsigned i = 0; i < GROUPS; i++) {
        char prefix[16];
        snprintf(prefix, sizeof prefix, "%u/", i);
        story_fill(s, prefix, SMALL);
    }
    story_fill(s, "large/", LARGE);
    story_flush(s);
}

/* Lists the group of `key`, and returns the number of its records. They must be records that
 * story_fill() has written with this prefix, and none may appear twice. */
static unsigned list_group(struct story *s, const char *key, const char *prefix, size_t limit)
{
    bool seen[LARGE] = {false};
    struct kho_cursor cursor = {0};
    unsigned count = 0;
    for (bool done = false; !done;) {
        struct call_result r = {0};
        story_await(s, &r,
                    submit_list_group(&r, s->client, "records", key, NULL, &cursor, limit,
                                      KHO_LIST_WITH_VALUES, 0));
        assert_int_equal(r.status, 0);
        assert_true(r.count <= limit);
        for (size_t i = 0; i < r.count; i++, count++) {
            char text[32] = "";
            uint8_t value[VALUE_LEN];
            memcpy(text, r.results[i].key, kho_min(r.results[i].key_len, sizeof text - 1));
            assert_memory_equal(text, prefix, strlen(prefix));
            unsigned number = (unsigned)strtoul(text + strlen(prefix), NULL, 10);
            assert_true(number < LARGE && !seen[number]);
            seen[number] = true;
            story_fill_value(prefix, number, value);
            assert_memory_equal(r.results[i].value, value, sizeof value);
        }
        done = r.list_done != 0;
        cursor = r.next_cursor;
        call_result_fini(&r);
    }
    return count;
}

/* Lists one page of the group of `key` in key order. The keys, each followed by a space, must be
 * `expected`. Returns the status, or else whether the listing is done. */
static int expect_page(struct story *s, const char *key, struct kho_range range, size_t limit,
                       const char *expected)
{
    struct call_result r = {0};
    char keys[256] = "";
    range.start_len = range.start != NULL ? strlen(range.start) : 0;
    range.end_len = range.end != NULL ? strlen(range.end) : 0;
    range.after_len = range.after != NULL ? strlen(range.after) : 0;
    story_await(s, &r,
                submit_list_group(&r, s->client, "records", key, &range, NULL, limit,
                                  KHO_LIST_WITH_VALUES, 0));
    for (size_t i = 0; i < r.count; i++)
        snprintf(keys + strlen(keys), sizeof keys - strlen(keys), "%.*s ",
                 (int)r.results[i].key_len, (const char *)r.results[i].key);
    assert_string_equal(keys, expected);
    int outcome = r.status != 0 ? r.status : r.list_done;
    call_result_fini(&r);
    return outcome;
}

static void expect_groups(struct story *s)
{
    const struct kho_range all = {0}, reverse = {.reverse = 1};
    struct kho_range range = {.start = "large/68", .end = "large/682"};
    assert_int_equal(expect_page(s, "4", all, SMALL, "4/0 4/1 4/2 4/3 4/4 "), 1);
    assert_int_equal(expect_page(s, "none", all, 1, ""), 1);
    assert_int_equal(expect_page(s, "large", all, 4, "large/0 large/1 large/10 large/100 "), 0);
    assert_int_equal(expect_page(s, "large", reverse, 2, "large/99 large/98 "), 0);
    assert_int_equal(expect_page(s, "large", range, 9, "large/68 large/680 large/681 "), 1);
    range.reverse = 1;
    range.after = "large/681";
    assert_int_equal(expect_page(s, "large", range, 9, "large/680 large/68 "), 1);
    assert_int_equal(list_group(s, "4", "4/", 100), SMALL); /* but not "41/0" */
    assert_int_equal(list_group(s, "41/other", "41/", 2), SMALL);
    assert_int_equal(list_group(s, "none", "none/", 100), 0);
    assert_int_equal(list_group(s, "large", "large/", 300), LARGE);
}

/* A group is complete after a restart, and when a replica lacks some of its records. */
static void test_complete(void **state)
{
    (void)state;
    struct story *s = begin('/');
    fill(s);
    expect_groups(s);
    node_kill(&s->nodes[0]);
    story_fill(s, "late/", 30);
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "7/2", NULL, NULL, 0).status, 0);
    story_restart_client(s); /* It would send the writes to the node when that is back. */
    story_start(s, 0);
    node_stop(&s->nodes[1]);
    story_run_ms(s, 5000);
    story_start(s, 1);
    node_kill(&s->nodes[2]);
    expect_groups(s);
    assert_int_equal(expect_page(s, "7", (struct kho_range){0}, 3, "7/0 7/1 7/3 "), 0);
    assert_int_equal(expect_page(s, "late", (struct kho_range){.reverse = 1}, 1, "late/9 "), 0);
    assert_int_equal(list_group(s, "late", "late/", 7), 30);
    assert_int_equal(list_group(s, "7", "7/", 100), SMALL - 1);
    story_start(s, 2);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

static uint64_t records_read(struct story *s)
{
    uint64_t count = 0;
    for (unsigned i = 0; i < 3; i++)
        count += node_stat(&s->nodes[i], STAT_reads);
    return count;
}

/* The nodes read a few of the partition's 1,000 records for a small group. */
static void test_reads_little(void **state)
{
    (void)state;
    struct story *s = begin('/');
    fill(s);
    uint64_t before = records_read(s);
    assert_int_equal(list_group(s, "4", "4/", 1000), SMALL);
    assert_in_range(records_read(s) - before, SMALL, 16);
    story_end(s);
}

/* Lists the group "large" in pages of `limit` keys, which must be in order. Returns their number.
 */
static unsigned list_in_order(struct story *s, bool reverse, size_t limit)
{
    char after[32] = "";
    unsigned count = 0;
    for (bool done = false; !done;) {
        const struct kho_range range = {
            .after = after, .after_len = strlen(after), .reverse = reverse};
        struct call_result r = {0};
        story_await(
            s, &r, submit_list_group(&r, s->client, "records", "large", &range, NULL, limit, 0, 0));
        assert_int_equal(r.status, 0);
        for (size_t i = 0; i < r.count; i++, count++) {
            char key[sizeof after] = "";
            memcpy(key, r.results[i].key, r.results[i].key_len);
            assert_true(count == 0 || (reverse ? strcmp(key, after) < 0 : strcmp(key, after) > 0));
            memcpy(after, key, sizeof key);
        }
        done = r.list_done != 0;
        call_result_fini(&r);
    }
    return count;
}

/* The nodes read a group once for all of its pages, and a further page reads only its own records
 * and those that were written meanwhile. */
static void test_pages_read_group_once(void **state)
{
    (void)state;
    struct story *s = begin('/');
    fill(s);
    uint64_t before = records_read(s);
    assert_int_equal(list_in_order(s, false, 20), LARGE);
    assert_int_equal(list_in_order(s, true, 20), LARGE);
    assert_int_equal(list_in_order(s, true, LARGE), LARGE);
    assert_in_range(records_read(s) - before, 3 * LARGE, 20 * LARGE);

    story_put(s, "large/68a", "new");
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "large/689", NULL, NULL, 0).status, 0);
    before = records_read(s);
    assert_int_equal(expect_page(s, "large", (struct kho_range){.start = "large/688"}, 3,
                                 "large/688 large/68a large/69 "),
                     0);
    assert_in_range(records_read(s) - before, 3, 40);
    story_end(s);
}

/* The responses of two replicas that lack different keys end at different places. A page has
 * neither a gap nor a key that only a stale replica still has. */
static void test_pages_of_stale_replicas(void **state)
{
    (void)state;
    struct story *s = begin('/');
    story_fill(s, "large/c", 8);
    assert_int_equal(list_in_order(s, false, 3), 8);

    node_kill(&s->nodes[0]);
    story_fill(s, "large/a", 8);
    for (char key[] = "large/c0"; key[7] < '7'; key[7]++)
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    story_restart_client(s);
    story_start(s, 0);
    story_run_ms(s, 5000);

    node_kill(&s->nodes[1]);
    story_fill(s, "large/b", 8);
    story_restart_client(s);
    story_start(s, 1);
    story_run_ms(s, 5000);
    node_kill(&s->nodes[2]);

    assert_int_equal(expect_page(s, "large", (struct kho_range){.start = "large/a6"}, 3,
                                 "large/a6 large/a7 large/b0 "),
                     0);
    assert_int_equal(
        expect_page(s, "large", (struct kho_range){.reverse = 1}, 2, "large/c7 large/b7 "), 0);
    assert_int_equal(list_in_order(s, false, 2), 17);
    assert_int_equal(list_in_order(s, true, 1), 17);
    story_end(s);
}

/* Corrupts the value of the record "<prefix>0" on a node. */
static void corrupt(struct story *s, unsigned node, const char *prefix)
{
    uint8_t value[VALUE_LEN];
    story_fill_value(prefix, 0, value);
    assert_true(story_corrupt(s, s->nodes[node].disk, value, sizeof value));
}

/* Creates the group "4" with three records, of which each node cannot read another one. */
static struct story *begin_damaged(void)
{
    static const char *const prefixes[] = {"4/a", "4/b", "4/c"};
    struct story *s = begin('/');
    for (unsigned i = 0; i < 3; i++) {
        story_fill(s, prefixes[i], 1);
        story_flush(s); /* Each record gets a block of its own. */
    }
    story_run_ms(s, 500);
    for (unsigned i = 0; i < 3; i++)
        corrupt(s, i, prefixes[i]);
    return s;
}

/* A group keeps its order while each record is intact on some replica. If a record is lost, a page
 * in key order fails, because the record could belong anywhere in it. */
static void test_order_with_damage(void **state)
{
    (void)state;
    const struct kho_range all = {0};
    struct story *s = begin_damaged();
    if (right == KHO_RIGHT_GROUP) { /* The service may not ask which records are unreadable. */
        struct call_result r = {0};
        assert_int_equal(expect_page(s, "4", all, 9, ""), KHO_EDAMAGED);
        story_await(s, &r, submit_list_group(&r, s->client, "records", "4", NULL, NULL, 9, 0, 0));
        assert_int_equal(r.status, KHO_EDAMAGED);
        call_result_fini(&r);
        assert_int_equal(story_repair(s, NULL), 0);
    }
    assert_int_equal(expect_page(s, "4", all, 9, "4/a0 4/b0 4/c0 "), 1);
    story_end(s);

    s = begin_damaged();
    corrupt(s, 0, "4/b");
    corrupt(s, 2, "4/b");
    assert_int_equal(expect_page(s, "4", all, 1, ""), KHO_EDAMAGED);
    story_end(s);
}

/* Damage on any one replica goes unnoticed, in both orders. */
static void test_one_damaged_replica(void **state)
{
    (void)state;
    for (unsigned node = 0; node < 3; node++) {
        struct story *s = begin('/');
        story_fill(s, "4/", 1);
        story_flush(s);
        story_run_ms(s, 500);
        corrupt(s, node, "4/");
        assert_int_equal(list_group(s, "4", "4/", 9), 1);
        assert_int_equal(expect_page(s, "4", (struct kho_range){0}, 9, "4/0 "), 1);
        story_end(s);
    }
}

/* A page in key order is never empty before the end, even if the only key that it has selected is
 * deleted before the page reads it. The listing starts at each moment of the delete in turn. */
static void test_order_with_concurrent_delete(void **state)
{
    (void)state;
    struct story *s = begin('/');
    const struct kho_item first = {.key = "4/a", .key_len = 3};
    story_put(s, "4/b", "2");
    for (uint64_t delay_ns = 0; delay_ns < 2 * SIM_MS; delay_ns += SIM_MS / 50) {
        struct call_result deleted = {0}, page = {0};
        story_put(s, "4/a", "1");
        assert_int_equal(submit_records(&deleted, s->client, CLIENT_DEL, "records", &first, 1, 0),
                         0);
        sim_run(&s->sim, s->sim.now_ns + delay_ns, NULL);
        story_await(s, &page,
                    submit_list_group(&page, s->client, "records", "4", &(struct kho_range){0},
                                      NULL, 1, 0, 0));
        story_await(s, &deleted, 0);
        assert_int_equal(page.status, 0);
        assert_int_equal(page.count, 1);
        assert_int_equal(page.list_done, memcmp(page.results[0].key, "4/b", 3) == 0);
        call_result_fini(&page);
        call_result_fini(&deleted);
    }
    story_end(s);
}

/* A page ends at about 4 MiB of values, and the next one continues behind it. */
static void test_order_with_large_values(void **state)
{
    (void)state;
    enum { LEN = 3 << 20 };
    struct story *s = begin('/');
    char *value = calloc(1, LEN + 1);
    assert_non_null(value);
    memset(value, 'v', LEN);
    story_put(s, "4/c", value);
    story_put(s, "4/a", value);
    story_put(s, "4/b", value);
    assert_int_equal(expect_page(s, "4", (struct kho_range){0}, 10, "4/a 4/b "), 0);
    assert_int_equal(expect_page(s, "4", (struct kho_range){.after = "4/b"}, 10, "4/c "), 1);
    free(value);
    story_end(s);
}

/* Without a separator, there are no groups. An empty page would deny that the records exist. */
static void test_no_separator(void **state)
{
    (void)state;
    struct story *s = begin(-1);
    story_fill(s, "4/", 50);
    for (int ordered = 0; ordered < 2; ordered++) {
        struct call_result r = {0};
        const struct kho_range all = {0};
        story_await(s, &r,
                    submit_list_group(&r, s->client, "records", "4", ordered ? &all : NULL, NULL,
                                      100, 0, 0));
        assert_int_equal(r.status, KHO_ENOGROUPS);
        call_result_fini(&r);
    }
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_complete),
        cmocka_unit_test(test_reads_little),
        cmocka_unit_test(test_pages_read_group_once),
        cmocka_unit_test(test_pages_of_stale_replicas),
        cmocka_unit_test(test_order_with_damage),
        cmocka_unit_test(test_one_damaged_replica),
        cmocka_unit_test(test_order_with_concurrent_delete),
        cmocka_unit_test(test_order_with_large_values),
        cmocka_unit_test(test_no_separator),
    };
    int failed = cmocka_run_group_tests_name("list", tests, NULL, NULL);
    right = KHO_RIGHT_GROUP;
    return failed + cmocka_run_group_tests_name("group", tests, NULL, NULL);
}
