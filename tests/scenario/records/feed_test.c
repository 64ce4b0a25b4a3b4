/* feed_test.c: the change feed (R9) misses no write, delivers only what a get could return, and
 * refuses a cursor after which it could not promise that. */
#include "tests/scenario/records/feed_fixture.h"

#include <internal/base/placeholder.h>

/* --- Delivery --------------------------------------------------------------------------------- */

/* A round delivers a write that was acknowledged just before it, although that is above the fence.
 * The later rounds, which list it again, do not repeat it. */
static void test_each_change_once(void **state)
{
    (void)state;
    struct cluster_options options = cas_options();
    options.nodes = 5;
    options.shards = 3;
    options.partitions = 64;
    struct story *s = story_begin(&options, 1);
    put_many(s, 0, 300, "one", 3);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 300, "one");
    put_many(s, 100, 50, "two", 3);
    struct outcome deleted = story_write(s, s->client, CLIENT_DEL, "k7", NULL, NULL, 0);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 100, 50, "two");
    expect_all(c, 7, 1, "");
    assert_int_equal(c->keys[7].version.counter, deleted.version.counter);
    uint64_t rounds = story_counter(c->client, "feed.rounds");
    follow_ms(c, 1000);
    assert_int_equal(c->changes, 351);
    assert_int_equal(story_counter(c->client, "feed.changes"), 351);
    assert_in_range(story_counter(c->client, "feed.rounds") - rounds, 19, 21);
    resume(c, "records");
    follow_ms(c, 100);
    assert_int_equal(c->changes, 351);
    end(c);
}

/* Writes the key "k1" with a placeholder's counter, and lets the consumer follow. */
static void write_lowest(struct consumer *c, enum client_verb verb, const char *collection,
                         uint32_t writer)
{
    const struct kho_item item = {.key = "k1",
                                  .key_len = 2,
                                  .condition = KHO_IF_NEWER,
                                  .version = {PLACEHOLDER_COUNTER, writer}};
    struct call_result call = {0};
    assert_int_equal(submit_records(&call, c->story->client, verb, collection, &item, 1, 0), 0);
    assert_int_equal(finish(c->story->client, &call), 0);
    follow_ms(c, 500);
}

/* A placeholder is no change, and its version would be below that of a purged delete. A copied
 * value and its delete are changes, even if they have the same counter. */
static void test_placeholder_is_not_delivered(void **state)
{
    (void)state;
    struct story *s = begin(2);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    write_lowest(c, CLIENT_DEL, "records", 0);
    assert_int_equal(c->changes, 0);
    write_lowest(c, CLIENT_PUT, "records", 1);
    write_lowest(c, CLIENT_DEL, "records", 2);
    assert_int_equal(c->changes, 2);
    story_put(s, "k1", "back");
    assert_int_equal(catch_up(c), 0);
    assert_string_equal(c->keys[1].value, "back");
    end(c);
}

/* The placeholder of an object is still no change after a sweep has raised its writer id. */
static void test_swept_placeholder_is_not_delivered(void **state)
{
    (void)state;
    const struct kho_collection_info scans = {.name = "scans", .separator = '/', .objects = 1};
    struct story *s = begin(2);
    struct call_result call = {0};
    assert_int_equal(submit_collection_create_with(&call, s->admin, &scans, 0), 0);
    assert_int_equal(finish(s->admin, &call), 0);
    story_admit(s, "scans");
    struct consumer *c = consumer(s);
    client_allow_objects(s->client->client, true);
    client_allow_objects(c->client->client, true);
    resume(c, "scans");
    assert_int_equal(catch_up(c), 0);
    for (uint32_t writer = 0; writer < 2; writer++)
        write_lowest(c, CLIENT_DEL, "scans", writer);
    assert_int_equal(c->changes, 0);
    end(c);
}

/* A first round of several pages resumes in its middle. It repeats nothing, misses no change to a
 * key that it has passed, and catches up only in a round of its own. */
static void test_resume_in_round(void **state)
{
    (void)state;
    struct story *s = begin(2);
    for (unsigned first = 0; first < 9000; first += 3000)
        put_many(s, first, 3000, "one", 3);
    story_run_ms(s, 1000);
    struct consumer *c = consumer(s);
    assert_int_equal(page(c), 0);
    assert_in_range(c->page_count, 1, 4096);
    put_many(s, 0, 100, "two", 3);
    story_run_ms(s, 1000);
    do {
        resume(c, "records");
        assert_int_equal(page(c), 0);
    } while (!c->caught_up);
    expect_all(c, 0, 100, "two");
    expect_all(c, 100, 8900, "one");
    for (unsigned i = 100; i < 9000; i++)
        assert_int_equal(c->keys[i].deliveries, 1);
    end(c);
}

/* Catches up, and returns the number of nodes that have served reads for it. */
static unsigned nodes_read_by_catch_up(struct consumer *c, unsigned nodes)
{
    uint64_t before[KHO_MAP_NODES_MAX];
    unsigned count = 0;
    for (unsigned i = 0; i < nodes; i++)
        before[i] = node_stat(&c->story->nodes[i], STAT_reads);
    assert_int_equal(catch_up(c), 0);
    for (unsigned i = 0; i < nodes; i++)
        count += node_stat(&c->story->nodes[i], STAT_reads) > before[i];
    return count;
}

/* Recent records that were written together share blocks, so one node supplies them all. Old
 * records are in blocks by partition, so their reads are spread by partition. */
static void test_choice_of_replica(void **state)
{
    (void)state;
    struct cluster_options options = cas_options();
    options.nodes = 3;
    struct story *s = story_begin(&options, 22);
    put_many(s, 100, 1, "clocks", 6); /* so that the next call draws all its ballots at once */
    story_run_ms(s, 200);
    struct consumer *recent = consumer(s);
    assert_int_equal(catch_up(recent), 0);
    put_many(s, 0, 100, "one", 3);
    story_run_ms(s, 1000);
    assert_int_equal(nodes_read_by_catch_up(recent, options.nodes), 1);
    expect_all(recent, 0, 100, "one");
    free(recent);
    story_run_ms(s, 11 * 60 * 1000);
    struct consumer *old = consumer(s);
    assert_int_equal(nodes_read_by_catch_up(old, options.nodes), 3);
    expect_all(old, 0, 100, "one");
    end(old);
}

/* Large values make short pages. */
static void test_page_bytes(void **state)
{
    (void)state;
    struct story *s = begin(3);
    put_many(s, 0, 12, "large", 1 << 20);
    struct consumer *c = consumer(s);
    do {
        assert_int_equal(page(c), 0);
        assert_in_range(c->page_bytes, 0, 5 << 20);
    } while (!c->caught_up);
    expect_all(c, 0, 12, "large");
    end(c);
}

/* Each key belongs to exactly one part, even if there are more parts than partitions. */
static void test_parts(void **state)
{
    (void)state;
    struct story *s = begin(4);
    put_many(s, 0, 200, "one", 3);
    story_run_ms(s, 1000);
    struct consumer *c = consumer(s);
    for (uint16_t parts = 3, copies = 1; parts <= 11; parts += 8, copies++) {
        for (uint16_t part = 0; part < parts; part++) {
            cursor_encode(&(struct cursor){.part = part, .parts = parts}, &c->cursor);
            resume(c, "records");
            follow_ms(c, 100);
        }
        for (unsigned i = 0; i < 200; i++)
            assert_int_equal(c->keys[i].deliveries, copies);
    }
    end(c);
}

/* A feed from now skips the existing records, and delivers the writes after its first page. */
static void test_from_now(void **state)
{
    (void)state;
    struct story *s = begin(5);
    put_many(s, 0, 20, "one", 3);
    story_run_ms(s, 1000);
    struct consumer *c = consumer_at(s, (struct cursor){.from_now = true, .parts = 1});
    assert_int_equal(page(c), 0);
    story_put(s, "k3", "two");
    story_run_ms(s, 1000);
    resume(c, "records");
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 3, 1, "two");
    assert_int_equal(c->changes, 1);
    end(c);
}

/* A page that is cancelled at any moment skips nothing. */
static void test_cancel(void **state)
{
    (void)state;
    struct story *s = begin(6);
    put_many(s, 0, 50, "one", 3);
    struct consumer *c = consumer(s);
    struct call_result call = {0};
    unsigned cancelled = 0;
    assert_int_equal(any_page(c), 0); /* the empty first page */
    for (uint64_t us = 50;; us += 50, cancelled++) {
        story_run_ms(s, 60);
        assert_int_equal(submit_feed(&call, c->client, c->feed, DEADLINE_MS), 0);
        if (call_result_wait(&call, c->client, us * SIM_US))
            break;
        client_cancel(c->client->client, call.call, sim_client_now(c->client));
        sim_client_step_soon(c->client);
        assert_int_equal(finish(c->client, &call), KHO_ECANCELED);
    }
    assert_true(cancelled > 3);
    assert_int_equal(call.count, 50);
    call_result_fini(&call);
    end(c);
}

/* --- Writes that race with a round ------------------------------------------------------------ */

/* A slow write whose ballot the cursor has passed is refused, even after a crash. */
static void test_fence(void **state)
{
    (void)state;
    struct story *s = begin(7);
    story_run_ms(s, 1000);
    struct consumer *c = consumer(s);
    uint64_t slow = counter_ago(s, 0);
    follow_ms(c, 500);
    node_power_cut(&s->nodes[1]);
    story_start(s, 1);
    for (unsigned n = 0; n < 2; n++)
        assert_int_equal(raw_write(&s->nodes[n], "k1", "slow", slow, false), KHO_EPROMISED);
    end(c);
}

/* Two replicas accept a write just before the fence passes it, and their disks take a second. The
 * cursor waits for them. */
static void test_write_in_flight(void **state)
{
    (void)state;
    /* With an audit log, the feed would wait for the slow disks in any case. */
    struct cluster_options options = story_insecure_options();
    options.clients = 2;
    struct story *s = story_begin(&options, 8);
    struct consumer *c = consumer(s);
    struct raw raws[2];
    uint8_t body[RAW_WRITE_MAX];
    follow_ms(c, 100);
    size_t len = raw_write_encode("k1", "slow", counter_ago(s, 0), false, body);
    for (unsigned n = 0; n < 2; n++) {
        struct raw *raw = &raws[n];
        assert_int_equal(raw_open(raw, &s->nodes[n], &s->cluster->id, 0), 0);
        vdisk_faults(s->nodes[n].disk)->hung_until_ns = s->sim.now_ns + SIM_S;
        raw_send(raw, WIRE_WRITE, 0, 1, raw->hello.epoch, raw->hello.map_hash, body, len);
    }
    follow_ms(c, 2000);
    story_expect(s, "k1", "slow");
    expect_all(c, 1, 1, "slow");
    raw_close(&raws[0]);
    raw_close(&raws[1]);
    end(c);
}

/* Each replica has one write that no other has. The feed decides each before the cursor passes it:
 * a majority then has that ballot or a higher one, with the value that was delivered. */
static void test_unchosen_writes(void **state)
{
    (void)state;
    static const char *const keys[] = {"k0", "k1", "k2"};
    struct story *s = begin(9);
    put_many(s, 0, 3, "old", 3);
    story_flush(s);
    story_run_ms(s, 1000);
    uint64_t lone = counter_ago(s, 0);
    for (unsigned n = 0; n < 3; n++)
        assert_int_equal(raw_write(&s->nodes[n], keys[n], "new", lone, false), 0);
    story_run_ms(s, 1000);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(story_counter(c->client, "feed.settled"), 3);
    for (unsigned k = 0; k < 3; k++) {
        unsigned decided = 0;
        for (unsigned n = 0; n < 3; n++)
            decided += story_probe(s, n, keys[k]).version.counter >= lone;
        assert_true(decided >= 2);
    }
    node_kill(&s->nodes[0]);
    story_expect(s, "k0", c->keys[0].value);
    end(c);
}

/* Returns the time that a catch-up takes. */
static uint64_t catch_up_ms(struct consumer *c)
{
    uint64_t begun_ns = c->story->sim.now_ns;
    assert_int_equal(catch_up(c), 0);
    return (c->story->sim.now_ns - begun_ns) / SIM_MS;
}

/* A feed waits for the lag of its fence only if it is new, and a key has just been deleted. */
static void test_no_needless_wait(void **state)
{
    (void)state;
    struct story *s = begin(30);
    put_many(s, 0, 10, "one", 3);
    struct consumer *c = consumer(s);
    assert_in_range(catch_up_ms(c), 0, 40);
    story_write(s, s->client, CLIENT_DEL, "k7", NULL, NULL, 0);
    resume(c, "records");
    assert_in_range(catch_up_ms(c), 0, 20);
    expect_all(c, 7, 1, "");
    struct consumer *late = consumer(s);
    assert_in_range(catch_up_ms(late), KHO_FEED_LAG_MS, KHO_FEED_LAG_MS + 40);
    follow_ms(late, 500);
    assert_int_equal(late->changes, 9);
    free(late);
    end(c);
}

/* --- Options ---------------------------------------------------------------------------------- */

static void expect_header(const struct consumer *c, unsigned key, const char *value)
{
    assert_int_equal(c->keys[key].len, strlen(value));
    assert_memory_equal(c->keys[key].hash.bytes, content_hash(value, strlen(value)).bytes, 16);
}

/* Results have a length and a hash but no value, also if the record had to be rewritten. */
static void test_headers_only(void **state)
{
    (void)state;
    struct story *s = begin(31);
    put_many(s, 0, 3, "old", 3);
    put_many(s, 3, 1, "large", 3 << 20);
    story_flush(s);
    assert_int_equal(raw_write(&s->nodes[0], "k0", "lone", counter_ago(s, 0) + 1000, false), 0);
    node_kill(&s->nodes[2]);
    story_run_ms(s, 1000);
    struct consumer *c = consumer_with(s, (struct kho_feed_options){.headers_only = 1});
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(story_counter(c->client, "feed.settled"), 1);
    expect_header(c, 0, "lone");
    expect_header(c, 1, "old");
    assert_int_equal(c->keys[3].len, 3 << 20);
    story_expect(s, "k0", "lone");
    story_write(s, s->client, CLIENT_DEL, "k1", NULL, NULL, 0);
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(c->keys[1].len, 0);
    assert_int_equal(c->keys[1].deliveries, 2);
    end(c);
}

static uint64_t nodes_reads(struct story *s)
{
    return node_stat(&s->nodes[0], STAT_reads) + node_stat(&s->nodes[1], STAT_reads) +
           node_stat(&s->nodes[2], STAT_reads);
}

/* No node reads a value above the limit. A value at the limit and every deletion arrive. */
static void test_long_values_are_skipped(void **state)
{
    (void)state;
    struct story *s = begin(32);
    put_many(s, 0, 20, "long", 1001);
    put_many(s, 20, 5, "short", 1000);
    story_flush(s);
    story_run_ms(s, 1000);
    uint64_t reads = nodes_reads(s);
    struct consumer *c = consumer_with(s, (struct kho_feed_options){.value_len_max = 1000});
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(c->changes, 5);
    assert_int_equal(nodes_reads(s) - reads, 5);
    expect_all(c, 20, 5, "short");
    story_write(s, s->client, CLIENT_DEL, "k0", NULL, NULL, 0);
    put_many(s, 1, 1, "shrunk", 6);
    put_many(s, 20, 1, "grown", 1001);
    follow_ms(c, 500);
    assert_int_equal(c->changes, 7);
    assert_int_equal(c->keys[0].deliveries, 1);
    expect_all(c, 1, 1, "shrunk");
    expect_all(c, 20, 1, "short");
    end(c);
}

/* --- Faults ----------------------------------------------------------------------------------- */

/* The feed keeps its pace without one replica, fails without two, and then continues. */
static void test_nodes_down(void **state)
{
    (void)state;
    struct story *s = begin(10);
    struct consumer *c = consumer(s);
    follow_ms(c, 100);
    node_power_cut(&s->nodes[0]);
    put_many(s, 0, 40, "one", 3);
    uint64_t rounds = story_counter(c->client, "feed.rounds");
    follow_ms(c, 1000);
    assert_in_range(story_counter(c->client, "feed.rounds") - rounds, 19, 21);
    expect_all(c, 0, 40, "one");
    put_many(s, 0, 40, "two", 3);
    node_kill(&s->nodes[1]);
    assert_int_equal(catch_up(c), KHO_EUNAVAILABLE);
    story_start(s, 1);
    story_run_ms(s, 5000);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 40, "two");
    end(c);
}

/* One clock is a week behind and then a week ahead. The cursor follows the other two, and the fence
 * stays behind them. */
static void test_wrong_clock(void **state)
{
    (void)state;
    for (int64_t sign = -1; sign <= 1; sign += 2) {
        struct story *s = begin(11);
        struct cursor cursor;
        s->nodes[2].skew_ms = sign * 7 * 24 * 3600 * 1000;
        struct consumer *c = consumer(s);
        assert_int_equal(catch_up(c), 0);
        assert_int_equal(cursor_decode(&c->cursor, &cursor), 0);
        assert_in_range(cursor.after, counter_ago(s, 400), counter_ago(s, KHO_FEED_LAG_MS));
        if (sign > 0)
            assert_int_equal(raw_write(&s->nodes[2], "k1", "one", counter_ago(s, 0), false), 0);
        end(c);
    }
}

/* The consumer's clock and one node's clock are a week ahead, and another node is down. The fence
 * follows the remaining clock, so writers need not draw their ballots in the future. */
static void test_two_wrong_clocks(void **state)
{
    (void)state;
    struct story *s = begin(11);
    s->nodes[2].skew_ms = s->cluster->clients[1].skew_ms = 7 * 24 * 3600 * 1000;
    node_kill(&s->nodes[1]);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    assert_int_equal(raw_write(&s->nodes[2], "k1", "one", counter_ago(s, 0), false), 0);
    end(c);
}

/* During a rebalance, a quorum of the old placement is not enough. */
static void test_both_placements(void **state)
{
    (void)state;
    struct cluster_options options = cas_options();
    struct call_result call = {0};
    char address[32];
    options.nodes = 4;
    options.standbys = 1;
    struct story *s = story_begin(&options, 12);
    put_many(s, 0, 40, "one", 3);
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    struct kho_node_change change = {.verb = KHO_NODE_ADD, .name = "n3", .address = address};
    assert_int_equal(submit_node_change(&call, s->admin, &change, 0), 0);
    assert_int_equal(finish(s->client, &call), 0);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 40, "one");
    follow_ms(c, 500);
    node_kill(&s->nodes[3]);
    node_kill(&s->nodes[1]);
    story_run_ms(s, 100);
    assert_int_equal(catch_up(c), KHO_EUNAVAILABLE);
    end(c);
}

/* A wiped replica has forgotten a write, so it does not make a quorum with the one that missed it.
 */
static void test_wiped_replica(void **state)
{
    (void)state;
    struct story *s = begin(13);
    struct call_result call = {0};
    uint64_t counter = counter_ago(s, 0);
    for (unsigned n = 1; n < 3; n++)
        assert_int_equal(raw_write(&s->nodes[n], "k1", "one", counter, false), 0);
    story_wipe(s, 2);
    assert_int_equal(submit_readmit(&call, s->admin, "n2", 0), 0);
    assert_int_equal(finish(s->client, &call), 0);
    node_kill(&s->nodes[1]);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), KHO_EUNAVAILABLE);
    story_start(s, 1);
    story_run_ms(s, 5000);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 1, 1, "one");
    end(c);
}

/* A value that is corrupt on one replica comes from another. If it is corrupt on all, the feed
 * fails at that key and does not pass it, until the key is written again. */
static void test_damaged_value(void **state)
{
    (void)state;
    static const char value[] = "Qz8#kL2@wX9!mN4$vB7&";
    for (unsigned damaged = 2; damaged <= 3; damaged++) {
        struct story *s = begin(14);
        story_put(s, "k1", value);
        story_flush(s);
        story_run_ms(s, 1000);
        put_many(s, 2, 30, "one", 3);
        story_flush(s);
        for (unsigned n = 0; n < damaged; n++) {
            node_stop(&s->nodes[n]);
            story_run_ms(s, 1000);
            story_start(s, n);
            assert_true(story_corrupt(s, s->nodes[n].disk, value, strlen(value)));
        }
        story_run_ms(s, 3000);
        struct consumer *c = consumer(s);
        if (damaged == 3) {
            assert_int_equal(catch_up(c), KHO_EDAMAGED);
            assert_int_equal(page(c), KHO_EDAMAGED);
            story_put(s, "k1", value);
        }
        assert_int_equal(catch_up(c), 0);
        expect_all(c, 1, 1, "Qz8#kL2");
        expect_all(c, 2, 30, "one");
        end(c);
    }
}

/* --- Refused cursors -------------------------------------------------------------------------- */

/* A cursor is refused once the purge watermark is above it, whether the feed is open or resumes. A
 * watermark below it, or a feed from the start, is no obstacle. */
static void test_expired_cursor(void **state)
{
    (void)state;
    struct story *s = begin(15);
    story_run_ms(s, 10000);
    story_put(s, "k1", "one");
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    change_map(c, counter_ago(s, 5000), false);
    assert_int_equal(catch_up(c), 0);
    story_run_ms(s, 10000);
    change_map(c, counter_ago(s, 5000), false);
    assert_int_equal(page(c), KHO_ECURSOR);
    resume(c, "records");
    assert_int_equal(page(c), KHO_ECURSOR);
    c->cursor = (struct kho_feed_cursor){{0}};
    c->keys[1] = (struct copy){0};
    resume(c, "records");
    follow_ms(c, 200);
    expect_all(c, 1, 1, "one");
    end(c);
}

/* The same holds in the middle of a first round, whose keys so far may have been deleted since. */
static void test_expired_first_round(void **state)
{
    (void)state;
    struct story *s = begin(16);
    put_many(s, 0, 6, "large", 1 << 20);
    struct consumer *c = consumer(s);
    assert_int_equal(page(c), 0);
    assert_false(c->caught_up);
    story_run_ms(s, 10000);
    change_map(c, counter_ago(s, 5000), false);
    resume(c, "records");
    assert_int_equal(page(c), KHO_ECURSOR);
    end(c);
}

/* A consumer applies its first records, and crashes before it stores their cursor. It must still
 * learn that one of them is deleted before its restart. */
static void test_crash_after_first_records(void **state)
{
    (void)state;
    struct story *s = begin(22);
    put_many(s, 0, 2, "one", 3);
    struct consumer *c = consumer(s);
    struct kho_feed_cursor stored;
    do {
        stored = c->cursor;
        assert_int_equal(any_page(c), 0);
    } while (c->changes == 0);
    expect_all(c, 0, 2, "one");
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "k0", NULL, NULL, 0).status, 0);
    story_run_ms(s, 2000);
    c->cursor = stored;
    resume(c, "records");
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 1, "");
    expect_all(c, 1, 1, "one");
    end(c);
}

/* The same holds if the listing lowers the first page's fence. Two of five nodes have slow clocks,
 * so a delete in a partition of both gets a ballot below that fence. */
static void test_crash_after_fence_has_fallen(void **state)
{
    (void)state;
    enum { KEYS = 30, SLOW_MS = 5000 };
    struct cluster_options options = cas_options();
    options.nodes = 5;
    struct story *s = story_begin(&options, 22);
    s->nodes[3].skew_ms = s->nodes[4].skew_ms = -SLOW_MS;
    put_many(s, 0, KEYS, "one", 3);
    story_run_ms(s, 2 * SLOW_MS);
    struct consumer *c = consumer(s);
    struct kho_feed_cursor stored;
    for (bool fallen = false; !fallen || c->page_count == 0;) {
        struct cursor cursor;
        assert_false(c->caught_up);
        stored = c->cursor;
        assert_int_equal(any_page(c), 0);
        assert_int_equal(cursor_decode(&c->cursor, &cursor), 0);
        fallen = kho_max(cursor.fence, cursor.after) < counter_ago(s, SLOW_MS);
    }
    for (unsigned i = 0; i < KEYS; i++) {
        char key[8];
        snprintf(key, sizeof key, "k%u", i);
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    story_run_ms(s, 2 * SLOW_MS);
    c->cursor = stored;
    resume(c, "records");
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, KEYS, "");
    end(c);
}

/* A delete in doubt is on one replica only, where it hides a chosen value. The purge watermark then
 * passes it. A first round that cannot reach the value's other replica must decide the delete.
 * Otherwise a get could later return a value that the round has left out. */
static void test_old_unchosen_delete(void **state)
{
    (void)state;
    struct story *s = begin(21);
    struct consumer *c = consumer(s);
    put_many(s, 0, 1, "other", 5);
    story_flush(s);
    uint64_t counter = counter_ago(s, 0);
    assert_int_equal(raw_write(&s->nodes[0], "k1", "one", counter, false), 0);
    assert_int_equal(raw_write(&s->nodes[2], "k1", "one", counter, false), 0);
    assert_int_equal(raw_write(&s->nodes[0], "k1", NULL, counter + 1, false), 0);
    story_run_ms(s, 10000);
    change_map(c, counter_ago(s, 5000), false);
    node_kill(&s->nodes[2]);
    assert_int_equal(catch_up(c), 0);
    expect_all(c, 0, 1, "other");
    expect_all(c, 1, 1, "");
    story_start(s, 2);
    node_kill(&s->nodes[0]);
    story_run_ms(s, 5000);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, "k1", 0).status, KHO_ENOTFOUND);
    end(c);
}

/* An accepted loss ends the cursors from before it, and only those. */
static void test_accepted_loss(void **state)
{
    (void)state;
    struct story *s = begin(17);
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    change_map(c, 0, true);
    assert_int_equal(page(c), KHO_ECURSOR);
    c->cursor = (struct kho_feed_cursor){{0}};
    resume(c, "records");
    follow_ms(c, 200);
    end(c);
}

/* A cursor is valid only in its own cluster and collection, and not in a later collection of the
 * same name. */
static void test_foreign_cursor(void **state)
{
    (void)state;
    struct story *s = begin(18);
    struct call_result call = {0};
    struct consumer *c = consumer(s);
    assert_int_equal(catch_up(c), 0);
    struct consumer *other = consumer(begin(19));
    other->cursor = c->cursor;
    resume(other, "records");
    assert_int_equal(page(other), KHO_ECURSOR);
    end(other);
    resume(c, "events");
    assert_int_equal(page(c), KHO_ECURSOR);
    resume(c, "records");
    assert_int_equal(submit_collection_drop(&call, s->admin, "records", 0), 0);
    assert_int_equal(finish(s->client, &call), 0);
    assert_int_equal(page(c), KHO_ENOCOLLECTION);
    struct kho_collection_info again = {.name = "records", .separator = -1};
    assert_int_equal(submit_collection_create_with(&call, s->admin, &again, 0), 0);
    assert_int_equal(finish(s->client, &call), 0);
    story_admit(s, "records");
    story_run_ms(s, 2000);
    assert_int_equal(page(c), KHO_ECURSOR);
    for (size_t bit = 0; bit < 8 * sizeof c->cursor.bytes; bit++) {
        struct kho_feed_cursor damaged = c->cursor;
        struct kho_feed *feed;
        damaged.bytes[bit / 8] ^= (uint8_t)(1u << bit % 8);
        assert_int_equal(client_feed_open(c->client->client, "records", &damaged,
                                          (struct kho_feed_options){0}, &feed),
                         KHO_ECURSOR);
    }
    end(c);
}

/* A feed makes progress although one frame takes several seconds, if its deadline allows for that.
 * The slow frame has a record in the first run, and a listing in the second. */
static void test_slow_link(void **state)
{
    (void)state;
    static uint64_t value[1024];
    const struct kho_item item = {
        .key = "k", .key_len = 1, .value = value, .value_len = sizeof value};
    for (uint64_t i = 0, seed = 1; i < KHO_COUNT_OF(value); i++)
        value[i] = kho_splitmix(&seed);
    for (unsigned run = 0; run < 2; run++) {
        struct story *s = begin(1);
        struct call_result put = {0}, call = {0};
        assert_int_equal(submit_records(&put, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
        assert_int_equal(finish(s->client, &put), 0);
        if (run == 1)
            story_fill(s, "k", 200);
        story_flush(s);
        node_kill(&s->nodes[2]);
        vnet_options(s->cluster->net)->chunk_bytes_max = 16;
        vnet_options(s->cluster->net)->delay_ns = 32 * SIM_MS;
        struct consumer *c = consumer(s);
        assert_int_equal(submit_feed(&call, c->client, c->feed, 60000), 0);
        assert_int_equal(finish(c->client, &call), 0); /* the empty first page */
        call = (struct call_result){0};
        assert_int_equal(submit_feed(&call, c->client, c->feed, 60000), 0);
        assert_true(call_result_wait(&call, c->client, 120 * SIM_S));
        assert_int_equal(call.status, 0);
        assert_true(call.count > 0);
        call_result_fini(&call);
        end(c);
    }
}

/* Runs until one of the three nodes has served a read, and returns that node. */
static struct node *await_first_read(struct story *s, const struct call_result *call)
{
    for (;;) {
        for (unsigned n = 0; n < 3; n++)
            if (node_stat(&s->nodes[n], STAT_reads) > 0)
                return &s->nodes[n];
        assert_false(call->done);
        assert_true(sim_step(&s->sim));
    }
}

/* If a replica disconnects or falls silent in the middle of a large value, another replica supplies
 * the value for the same page. */
static void test_node_fails_within_a_value(void **state)
{
    (void)state;
    static uint64_t value[128 << 10];
    const struct kho_item item = {
        .key = "k", .key_len = 1, .value = value, .value_len = sizeof value};
    for (uint64_t i = 0, seed = 1; i < KHO_COUNT_OF(value); i++)
        value[i] = kho_splitmix(&seed);

    for (unsigned silent = 0; silent < 2; silent++) {
        struct story *s = begin(1);
        struct call_result put = {0}, call = {0};
        assert_int_equal(submit_records(&put, s->client, CLIENT_PUT, "records", &item, 1, 0), 0);
        assert_int_equal(finish(s->client, &put), 0);
        story_run_ms(s, 1000);

        struct consumer *c = consumer(s);
        assert_int_equal(any_page(c), 0); /* the empty first page */

        /* The link is so slow that only the start of the value arrives before the failure. */
        vnet_options(s->cluster->net)->chunk_bytes_max = 1024;
        vnet_options(s->cluster->net)->delay_ns = 4 * SIM_MS;
        assert_int_equal(submit_feed(&call, c->client, c->feed, 60000), 0);
        struct node *source = await_first_read(s, &call);
        story_run_ms(s, 50);
        assert_false(call.done);
        if (silent)
            vnet_block(s->cluster->net, UINT32_MAX, source->index, false, true);
        else
            vnet_break_node(s->cluster->net, source->index);

        assert_true(call_result_wait(&call, c->client, 120 * SIM_S));
        assert_int_equal(call.status, 0);
        assert_int_equal(call.count, 1);
        assert_int_equal(call.results[0].value_len, sizeof value);
        assert_memory_equal(call.results[0].value, value, sizeof value);
        call_result_fini(&call);
        vnet_heal(s->cluster->net);
        end(c);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_change_once),
        cmocka_unit_test(test_placeholder_is_not_delivered),
        cmocka_unit_test(test_swept_placeholder_is_not_delivered),
        cmocka_unit_test(test_resume_in_round),
        cmocka_unit_test(test_choice_of_replica),
        cmocka_unit_test(test_page_bytes),
        cmocka_unit_test(test_parts),
        cmocka_unit_test(test_from_now),
        cmocka_unit_test(test_cancel),
        cmocka_unit_test(test_fence),
        cmocka_unit_test(test_write_in_flight),
        cmocka_unit_test(test_unchosen_writes),
        cmocka_unit_test(test_no_needless_wait),
        cmocka_unit_test(test_headers_only),
        cmocka_unit_test(test_long_values_are_skipped),
        cmocka_unit_test(test_nodes_down),
        cmocka_unit_test(test_slow_link),
        cmocka_unit_test(test_node_fails_within_a_value),
        cmocka_unit_test(test_wrong_clock),
        cmocka_unit_test(test_two_wrong_clocks),
        cmocka_unit_test(test_both_placements),
        cmocka_unit_test(test_wiped_replica),
        cmocka_unit_test(test_damaged_value),
        cmocka_unit_test(test_expired_cursor),
        cmocka_unit_test(test_expired_first_round),
        cmocka_unit_test(test_crash_after_first_records),
        cmocka_unit_test(test_crash_after_fence_has_fallen),
        cmocka_unit_test(test_old_unchosen_delete),
        cmocka_unit_test(test_accepted_loss),
        cmocka_unit_test(test_foreign_cursor),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
