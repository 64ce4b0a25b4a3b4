/* feed_scan_test.c: a first round in disk order (R9.7) gets its values from the nodes' logs, and
 * keeps the guarantees of a feed while it is resumed, and while records and nodes change. */
#include "tests/scenario/records/feed_fixture.h"

enum { KEYS = 3000, VALUE_LEN = 200 };

static const struct kho_feed_options DISK_ORDER = {.disk_order = 1};

/* Starts a cluster that has KEYS records with the value "one". The last node may be a standby. */
static struct story *begin_filled(uint32_t nodes, uint32_t standbys, uint32_t shards)
{
    struct cluster_options options = cas_options();
    options.nodes = nodes;
    options.standbys = standbys;
    options.shards = shards;
    options.partitions = 64;
    struct story *s = story_begin(&options, nodes + shards);
    put_many(s, 0, KEYS, "one", VALUE_LEN);
    story_flush(s);
    return s;
}

static struct cursor cursor_of(const struct consumer *c)
{
    struct cursor cursor;
    assert_int_equal(cursor_decode(&c->cursor, &cursor), 0);
    return cursor;
}

/* Returns the number of records that the nodes have read one by one. */
static uint64_t reads(const struct story *s)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < s->cluster->options.nodes; i++)
        sum += node_stat(&s->nodes[i], STAT_reads);
    return sum;
}

/* Returns a consumer that has had the first records of its scan, but not all of them. */
static struct consumer *consumer_in_scan(struct story *s)
{
    struct consumer *c = consumer_with(s, DISK_ORDER);
    while (c->changes == 0)
        assert_int_equal(any_page(c), 0);
    assert_int_equal(cursor_of(c).stride, s->cluster->options.shards);
    assert_int_equal(cursor_time_ms(&c->cursor), 0);
    assert_in_range(c->changes, 1, KEYS - 1);
    return c;
}

/* Each record is delivered once and is not read singly, although it is above the first fence. */
static void test_records_come_from_the_logs(void **state)
{
    (void)state;
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct story *s = begin_filled(nodes, 0, nodes - 2);
        uint64_t before = reads(s);
        struct consumer *c = consumer_with(s, DISK_ORDER);
        assert_int_equal(catch_up(c), 0);
        expect_all(c, 0, KEYS, "one");
        assert_int_equal(story_counter(c->client, "feed.rounds"), 1);
        follow_ms(c, 1000);
        assert_int_equal(story_counter(c->client, "feed.changes"), KEYS);
        assert_int_equal(reads(s) - before, 0);
        put_many(s, 0, 10, "two", 3);
        assert_int_equal(catch_up(c), 0);
        expect_all(c, 0, 10, "two");
        end(c);
    }
}

/* Few records, large records and parts are read in an ordinary round, which repeats nothing. */
static void test_scan_is_not_worthwhile(void **state)
{
    (void)state;
    static const struct {
        unsigned count, len, parts;
    } cases[] = {{0, 3, 1}, {8, 3, 1}, {100, 5000, 1}, {100, 3, 2}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct story *s = begin(1);
        unsigned changes = 0;
        if (cases[i].count > 0)
            put_many(s, 0, cases[i].count, "one", cases[i].len);
        story_run_ms(s, 1000);
        for (uint16_t part = 0; part < cases[i].parts; part++) {
            struct consumer *c =
                consumer_at(s, (struct cursor){.part = part, .parts = (uint16_t)cases[i].parts});
            c->options = DISK_ORDER;
            resume(c, "records");
            while (!c->caught_up) {
                assert_int_equal(any_page(c), 0);
                assert_int_equal(cursor_of(c).stride, 0);
            }
            changes += c->changes;
            free(c);
        }
        assert_int_equal(changes, cases[i].count);
        story_end(s);
    }
}

/* A resumed feed does not repeat the passes that have ended, and misses no change to their keys. */
static void test_resume_after_a_pass(void **state)
{
    (void)state;
    struct story *s = begin_filled(3, 0, 3);
    story_run_ms(s, 1000);
    struct consumer *c = consumer_in_scan(s);
    while (cursor_of(c).position.partition == 0)
        assert_int_equal(any_page(c), 0);
    assert_in_range(c->changes, KEYS / 4, KEYS / 2);
    put_many(s, 0, 100, "two", 3);
    for (unsigned i = 100; i < 120; i++) {
        char key[8];
        snprintf(key, sizeof key, "k%u", i);
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    for (unsigned i = 0; i < 5; i++) {
        resume(c, "records");
        assert_int_equal(any_page(c), 0);
        assert_int_equal(cursor_of(c).position.partition, 1);
    }
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 100, "two");
    expect_all(c, 100, 20, "");
    expect_all(c, 120, KEYS - 120, "one");
    for (unsigned i = 120; i < KEYS; i++)
        assert_int_equal(c->keys[i].deliveries, 1);
    end(c);
}

/* A consumer still finishes if it never lives for a whole pass, or no longer sets the option. */
static void test_resume_without_progress(void **state)
{
    (void)state;
    for (int disk_order = 0; disk_order <= 1; disk_order++) {
        struct story *s = begin_filled(3, 0, 3);
        struct consumer *c = consumer_in_scan(s);
        c->options.disk_order = disk_order;
        for (unsigned pages = 0; !c->caught_up; pages++) {
            assert_in_range(pages, 0, 20);
            resume(c, "records");
            assert_int_equal(any_page(c), 0);
        }
        expect_all(c, 0, KEYS, "one");
        end(c);
    }
}

/* A consumer also finishes if it has lived for one shard, and then never for a whole pass. */
static void test_resume_without_further_progress(void **state)
{
    (void)state;
    struct story *s = begin_filled(3, 0, 3);
    struct consumer *c = consumer_in_scan(s);
    while (cursor_of(c).position.partition == 0)
        assert_int_equal(any_page(c), 0);
    for (unsigned pages = 0; !c->caught_up; pages++) {
        assert_in_range(pages, 0, 23);
        resume(c, "records");
        assert_int_equal(any_page(c), 0);
    }
    expect_all(c, 0, KEYS, "one");
    end(c);
}

/* With more nodes than replicas, a pass covers scattered partitions, and hardly moves the cursor. A
 * consumer that lives for some passes, but never for all, must not repeat them again and again. */
static void test_resume_among_many_nodes(void **state)
{
    (void)state;
    struct story *s = begin_filled(6, 0, 1);
    story_run_ms(s, 1000);
    struct consumer *c = consumer_with(s, DISK_ORDER);
    for (unsigned lives = 1; !c->caught_up; lives++) {
        assert_in_range(lives, 1, 5);
        for (unsigned until = c->changes + KEYS * 3 / 5; c->changes < until && !c->caught_up;) {
            uint32_t reached = cursor_of(c).position.partition;
            assert_int_equal(any_page(c), 0);
            /* With one shard, the ordinary round continues where the scan has stopped. */
            assert_true(cursor_of(c).position.partition >= reached || cursor_of(c).after != 0);
        }
        resume(c, "records");
    }
    expect_all(c, 0, KEYS, "one");
    end(c);
}

/* Each replica has one write below the fence that no other has. The scan lists only two replicas,
 * so the survey must decide all three writes. Otherwise one could still be chosen behind the
 * cursor. */
static void test_unchosen_writes(void **state)
{
    (void)state;
    static const char *const keys[] = {"k0", "k1", "k2"};
    struct story *s = begin_filled(3, 0, 1);
    story_run_ms(s, 1000);
    uint64_t lone = counter_ago(s, 0);
    for (unsigned n = 0; n < 3; n++)
        assert_int_equal(raw_write(&s->nodes[n], keys[n], "new", lone, false), 0);
    story_run_ms(s, 1000);
    struct consumer *c = consumer_with(s, DISK_ORDER);
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(story_counter(c->client, "feed.settled"), 3);
    assert_int_equal(c->changes, KEYS);
    for (unsigned k = 0; k < 3; k++) {
        unsigned decided = 0;
        for (unsigned n = 0; n < 3; n++)
            decided += story_probe(s, n, keys[k]).version.counter >= lone;
        assert_true(decided >= 2);
        story_expect(s, keys[k], c->keys[k].value);
    }
    end(c);
}

/* One node has missed an overwrite. Any one node then dies during the scan. */
static void test_node_lags_and_one_dies(void **state)
{
    (void)state;
    for (unsigned dying = 0; dying < 3; dying++) {
        struct story *s = begin_filled(3, 0, 3);
        node_kill(&s->nodes[0]);
        put_many(s, 0, 200, "two", VALUE_LEN);
        story_run_ms(s, 20000);
        story_start(s, 0);
        story_run_ms(s, 5000);
        struct consumer *c = consumer_in_scan(s);
        node_kill(&s->nodes[dying]);
        assert_int_equal(catch_up(c), 0);
        expect_all(c, 0, 200, "two");
        expect_all(c, 200, KEYS - 200, "one");
        assert_int_equal(c->changes, KEYS);
        end(c);
    }
}

static void test_rebalance_begins(void **state)
{
    (void)state;
    struct call_result call = {0};
    char address[32];
    struct story *s = begin_filled(4, 1, 3);
    struct consumer *c = consumer_in_scan(s);
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    struct kho_node_change change = {.verb = KHO_NODE_ADD, .name = "n3", .address = address};
    assert_int_equal(submit_node_change(&call, s->admin, &change, 0), 0);
    assert_int_equal(finish(s->client, &call), 0);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, KEYS, "one");
    assert_int_equal(c->changes, KEYS);
    end(c);
}

static void test_long_values_are_skipped(void **state)
{
    (void)state;
    struct story *s = begin_filled(3, 0, 1);
    put_many(s, KEYS, 10, "long", 2000);
    struct consumer *c =
        consumer_with(s, (struct kho_feed_options){.disk_order = 1, .value_len_max = 1000});
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, KEYS, "one");
    assert_int_equal(c->changes, KEYS);
    end(c);
}

/* The feed does not pass a value that is corrupt on all replicas, until the key is written again.
 */
static void test_damaged_value(void **state)
{
    (void)state;
    static const char value[] = "Qz8#kL2@wX9!mN4$vB7&";
    struct story *s = begin(14);
    story_put(s, "k1", value);
    story_flush(s);
    story_run_ms(s, 1000);
    put_many(s, 2, 30, "one", 3);
    story_flush(s);
    for (unsigned n = 0; n < 3; n++) {
        node_stop(&s->nodes[n]);
        story_run_ms(s, 1000);
        story_start(s, n);
        assert_true(story_corrupt(s, s->nodes[n].disk, value, strlen(value)));
    }
    story_run_ms(s, 3000);
    struct consumer *c = consumer_with(s, DISK_ORDER);
    assert_int_equal(catch_up(c), KHO_EDAMAGED);
    assert_int_equal(page(c), KHO_EDAMAGED);
    story_put(s, "k1", value);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 1, 1, "Qz8#kL2");
    expect_all(c, 2, 30, "one");
    end(c);
}

/* A scan ends if deletes above its fence may have been purged, or if a loss has been accepted. */
static void test_refused_cursor(void **state)
{
    (void)state;
    for (int loss = 0; loss <= 1; loss++) {
        struct story *s = begin_filled(3, 0, 3);
        struct consumer *c = consumer_in_scan(s);
        change_map(c, loss ? 0 : cursor_of(c).fence + 1, loss);
        assert_int_equal(catch_up(c), KHO_ECURSOR);
        resume(c, "records");
        assert_int_equal(any_page(c), KHO_ECURSOR);
        end(c);
    }
}

/* A cancelled page skips nothing, and the feed may be closed while a page of its scan is in flight.
 */
static void test_cancel_and_close(void **state)
{
    (void)state;
    struct story *s = begin_filled(3, 0, 3);
    struct consumer *c = consumer_in_scan(s);
    for (int closes = 0; closes <= 1; closes++) {
        struct call_result call = {0}, second = {0};
        assert_int_equal(submit_feed(&call, c->client, c->feed, DEADLINE_MS), 0);
        assert_int_equal(submit_feed(&second, c->client, c->feed, DEADLINE_MS), -EALREADY);
        if (closes)
            resume(c, "records");
        else
            client_cancel(c->client->client, call.call, sim_client_now(c->client));
        assert_int_equal(finish(c->client, &call), KHO_ECANCELED);
    }
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, KEYS, "one");
    end(c);
}

/* Lanes that continue one cursor deliver each record once, whether or not they share shards. Their
 * merged cursor misses no change that followed the earliest of them. */
static void test_lanes(void **state)
{
    (void)state;
    for (uint32_t count = 2; count <= 3; count++) {
        struct story *s = begin_filled(3, 0, 2);
        story_run_ms(s, 1000);
        struct consumer *c = consumer_with(s, DISK_ORDER);
        assert_int_equal(any_page(c), 0);
        struct kho_feed_cursor start = c->cursor, first;
        for (uint32_t i = 0; i < count; i++) {
            if (i == 1) {
                first = c->cursor;
                put_many(s, 0, 100, "two", 3);
                story_run_ms(s, 1000);
            }
            c->client->client->lane = (struct kho_lane){i, count};
            c->cursor = start;
            resume(c, "records");
            assert_int_equal(catch_up(c), 0);
        }
        for (unsigned i = 100; i < KEYS; i++)
            assert_int_equal(c->keys[i].deliveries, 1);
        assert_int_equal(cursor_merge(&c->cursor, &first), 0);
        c->client->client->lane = (struct kho_lane){0};
        c->changes = 0;
        resume(c, "records");
        assert_int_equal(catch_up(c), 0);
        assert_int_equal(c->changes, 100);
        expect_all(c, 0, 100, "two");
        end(c);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_records_come_from_the_logs),
        cmocka_unit_test(test_scan_is_not_worthwhile),
        cmocka_unit_test(test_resume_after_a_pass),
        cmocka_unit_test(test_resume_without_progress),
        cmocka_unit_test(test_resume_without_further_progress),
        cmocka_unit_test(test_resume_among_many_nodes),
        cmocka_unit_test(test_unchosen_writes),
        cmocka_unit_test(test_node_lags_and_one_dies),
        cmocka_unit_test(test_rebalance_begins),
        cmocka_unit_test(test_long_values_are_skipped),
        cmocka_unit_test(test_damaged_value),
        cmocka_unit_test(test_refused_cursor),
        cmocka_unit_test(test_lanes),
        cmocka_unit_test(test_cancel_and_close),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
