/* list_test.c: a listing returns every record exactly once, with the same result as a get. */
#include "tests/scenario/lib/story.h"

#include "client/lib/base/context.h"

#include <errno.h>
#include <internal/proto/key.h>
#include <internal/proto/wire_metrics.h>

/* The combined results of all pages of a listing. */
struct walk {
    int status;
    unsigned pages;
    unsigned count;
    unsigned damaged; /* records that were reported with KHO_EDAMAGED */
    unsigned seen[1000];
    size_t value_bytes;
};

/* Lists the collection "records" page by page. Unless `prefix` is NULL, the records must be those
 * that story_fill() writes for that prefix. */
static struct walk walk_all(struct story *s, const char *prefix, size_t limit, unsigned flags,
                            uint32_t deadline_ms)
{
    struct walk walk = {0};
    struct kho_cursor cursor = {0};
    for (bool done = false; !done;) {
        struct call_result a = {0};
        story_await(s, &a,
                    submit_list(&a, s->client, "records", &cursor, limit, flags, deadline_ms));
        walk.status = a.status;
        walk.pages++;
        assert_true(a.count <= limit);
        for (size_t i = 0; i < a.count; i++) {
            const struct kho_result *r = &a.results[i];
            unsigned number = 0;
            char key[64] = {0};
            walk.count++;
            if (r->status == KHO_EDAMAGED) {
                assert_int_equal(r->key_len, 0);
                walk.damaged++;
                continue;
            }
            assert_int_equal(r->status, 0);
            walk.value_bytes += r->value_len;
            assert_true((r->value != NULL) == (flags == KHO_LIST_WITH_VALUES));
            if (prefix == NULL)
                continue;
            memcpy(key, r->key, kho_min(r->key_len, sizeof key - 1));
            assert_int_equal(sscanf(key + strlen(prefix), "%u", &number), 1);
            assert_true(number < KHO_COUNT_OF(walk.seen));
            walk.seen[number]++;
            if (r->value != NULL) {
                uint8_t value[64];
                story_fill_value(prefix, number, value);
                assert_int_equal(r->value_len, sizeof value);
                assert_memory_equal(r->value, value, sizeof value);
            }
        }
        done = a.list_done != 0 || a.status != 0;
        cursor = a.next_cursor;
        call_result_fini(&a);
    }
    return walk;
}

static void expect_each_once(const struct walk *walk, unsigned from, unsigned to)
{
    assert_int_equal(walk->status, 0);
    assert_int_equal(walk->count, to - from);
    for (unsigned i = from; i < to; i++)
        assert_int_equal(walk->seen[i], 1);
}

/* Every page size returns the same records, without the deleted ones. An empty collection returns
 * none. */
static void test_pages(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    struct walk walk = walk_all(s, "r", 10, 0, 0);
    assert_int_equal(walk.status, 0);
    assert_int_equal(walk.count, 0);
    story_fill(s, "r", 120);
    for (unsigned i = 0; i < 20; i++) {
        char key[8];
        snprintf(key, sizeof key, "r%u", i);
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    static const size_t limits[] = {1, 7, 100, 65536};
    for (size_t i = 0; i < KHO_COUNT_OF(limits); i++) {
        walk = walk_all(s, "r", limits[i], KHO_LIST_WITH_VALUES, 0);
        expect_each_once(&walk, 20, 120);
        assert_true(walk.pages >= 100 / limits[i]);
    }
    walk = walk_all(s, "r", 50, 0, 0);
    expect_each_once(&walk, 20, 120);
    story_end(s);
}

/* Invalid arguments are refused at once. */
static void test_refusals(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    struct call_result a = {0};
    struct kho_cursor cursor = {{0}};
    assert_int_equal(submit_list(&a, s->client, "records", NULL, 0, 0, 0), -EINVAL);
    assert_int_equal(submit_list(&a, s->client, "records", NULL, 65537, 0, 0), -EINVAL);
    assert_int_equal(submit_list(&a, s->client, "records", NULL, 10, 2, 0), -EINVAL);
    assert_int_equal(submit_list(&a, s->client, "Records", NULL, 10, 0, 0), KHO_ECOLLECTIONNAME);
    assert_int_equal(
        client_list(s->client->client, NULL, NULL, 10, 0, 0, NULL, sim_client_now(s->client), NULL),
        KHO_ECOLLECTIONNAME);
    cursor.bytes[13] = 1; /* another format */
    assert_int_equal(submit_list(&a, s->client, "records", &cursor, 10, 0, 0), -EINVAL);
    cursor.bytes[13] = 3;
    kho_store32(cursor.bytes, KHO_PARTITIONS_MAX + 1);
    assert_int_equal(submit_list(&a, s->client, "records", &cursor, 10, 0, 0), -EINVAL);
    cursor = (struct kho_cursor){.bytes[15] = 1};
    assert_int_equal(submit_list(&a, s->client, "records", &cursor, 10, 0, 0), -EINVAL);
    assert_int_equal(submit_list(&a, s->client, "absent", NULL, 10, 0, 0), 0);
    assert_true(call_result_wait(&a, s->client, 30 * SIM_S));
    assert_int_equal(a.status, KHO_ENOCOLLECTION);
    call_result_fini(&a);
    story_end(s);
}

/* A listing is complete if one node is down or has missed writes. With two nodes down, it fails as
 * unavailable before its deadline. */
static void test_nodes_down(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    story_fill(s, "r", 40);
    for (unsigned dead = 0; dead < 3; dead++) {
        node_kill(&s->nodes[dead]);
        struct walk walk = walk_all(s, "r", 15, KHO_LIST_WITH_VALUES, 0);
        expect_each_once(&walk, 0, 40);
        story_start(s, dead);
        story_run_ms(s, 3000);
    }
    node_pause(&s->nodes[1], 60 * SIM_S);
    struct walk walk = walk_all(s, "r", 15, KHO_LIST_WITH_VALUES, 0);
    expect_each_once(&walk, 0, 40);
    story_run_ms(s, 61000);
    node_kill(&s->nodes[0]);
    node_kill(&s->nodes[2]);
    uint64_t begun = s->sim.now_ns;
    walk = walk_all(s, "r", 15, 0, 8000);
    assert_int_equal(walk.status, KHO_EUNAVAILABLE);
    assert_true(s->sim.now_ns - begun < 8 * SIM_S);
    story_end(s);
}

/* Values from 0 bytes to several MiB are returned intact, including those larger than a frame. */
static void test_large_values(void **state)
{
    (void)state;
    static const size_t sizes[] = {0, 1, 60000, 65536, 70000, 262144, 300000, 3000000};
    struct story *s = story_begin(NULL, 4);
    size_t total = 0;
    uint8_t *value = malloc(3000000);
    assert_non_null(value);
    for (size_t i = 0; i < 3000000; i++)
        value[i] = (uint8_t)rng_below(&s->sim.rng, 256);
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        struct call_result a = {0};
        char key[16];
        snprintf(key, sizeof key, "large%zu", i);
        struct kho_item item = {
            .key = key, .key_len = strlen(key), .value = value, .value_len = sizes[i]};
        story_await(s, &a, submit_records(&a, s->client, CLIENT_PUT, "records", &item, 1, 30000));
        assert_int_equal(a.results[0].status, 0);
        call_result_fini(&a);
        total += sizes[i];
    }
    free(value);
    struct walk walk = walk_all(s, NULL, 100, KHO_LIST_WITH_VALUES, 30000);
    assert_int_equal(walk.status, 0);
    assert_int_equal(walk.count, KHO_COUNT_OF(sizes));
    assert_int_equal(walk.value_bytes, total);
    walk = walk_all(s, NULL, 100, 0, 30000);
    assert_int_equal(walk.count, KHO_COUNT_OF(sizes));
    assert_int_equal(walk.value_bytes, total); /* lengths are reported without the values */
    story_end(s);
}

/* Writes `value`, or a tombstone if it is NULL, directly to one node. The version's counter is
 * `above` + 1. */
static void write_to_one(struct story *s, unsigned node, const char *key, const char *value,
                         uint64_t above)
{
    struct raw raw;
    struct wire_header header;
    const uint8_t *response;
    uint8_t body[512];
    struct record record = {
        .collection = 1,
        .key_len = (uint16_t)strlen(key),
        .version = {.counter = above + 1, .writer = 7},
        .key = (const uint8_t *)key,
    };
    if (value != NULL) {
        record.raw_len = record.stored_len = (uint32_t)strlen(value);
        record.value = (const uint8_t *)value;
        record.hash = content_hash(value, strlen(value));
    } else {
        record.flags = KHO_RECORD_TOMBSTONE;
    }
    size_t len = record_encode(&record, body);
    assert_int_equal(raw_open(&raw, &s->nodes[node], &s->cluster->id, 0), 0);
    raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, body, len);
    assert_int_equal(raw_receive(&raw, &header, &response), 0);
    assert_int_equal(header.status, 0);
    assert_int_equal((int32_t)kho_load32(response), 0);
    raw_close(&raw);
}

static unsigned holders(struct story *s, const char *key, uint64_t counter)
{
    unsigned count = 0;
    for (unsigned i = 0; i < 3; i++)
        count += story_probe(s, i, key).version.counter >= counter;
    return count;
}

/* If a listing returns a version that only one replica had, it first rewrites that version to a
 * majority. The same holds for deletes. */
static void test_writes_back(void **state)
{
    (void)state;
    unsigned new_listed = 0, deletes_seen = 0;
    for (unsigned node = 0; node < 3; node++) {
        struct story *s = story_begin(NULL, 5);
        char put[8], del[8];
        snprintf(put, sizeof put, "a%u", node);
        snprintf(del, sizeof del, "b%u", node);
        story_put(s, put, "old");
        story_put(s, del, "old");
        story_flush(s);
        uint64_t put_counter = story_probe(s, 0, put).version.counter;
        uint64_t del_counter = story_probe(s, 0, del).version.counter;
        write_to_one(s, node, put, "new", put_counter);
        write_to_one(s, node, del, NULL, del_counter);
        node_kill(&s->nodes[(node + 1) % 3]);
        struct call_result a = {0};
        bool listed_del = false, listed_put = false;
        story_await(s, &a,
                    submit_list(&a, s->client, "records", NULL, 10, KHO_LIST_WITH_VALUES, 10000));
        assert_int_equal(a.status, 0);
        story_start(s, (node + 1) % 3);
        for (size_t i = 0; i < a.count; i++) {
            const struct kho_result *r = &a.results[i];
            listed_del |= memcmp(r->key, del, 2) == 0;
            if (memcmp(r->key, put, 2) != 0)
                continue;
            listed_put = true;
            bool is_new = r->version.counter == put_counter + 1;
            assert_memory_equal(r->value, is_new ? "new" : "old", 3);
            if (is_new)
                assert_true(holders(s, put, put_counter + 1) >= 2);
            new_listed += is_new;
        }
        assert_true(listed_put);
        if (!listed_del)
            assert_true(holders(s, del, del_counter + 1) >= 2);
        deletes_seen += !listed_del;
        call_result_fini(&a);
        story_end(s);
    }
    assert_true(new_listed == 3 && deletes_seen == 3);
}

/* A record whose newest value is corrupt on all replicas is reported as damaged, not skipped. */
static void test_damage_is_reported(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    uint8_t value[64];
    story_fill(s, "r", 10);
    story_flush(s);
    story_run_ms(s, 500);
    story_fill_value("r", 4, value);
    for (unsigned i = 0; i < 3; i++) {
        assert_true(story_corrupt(s, s->nodes[i].disk, value, sizeof value));
        node_kill(&s->nodes[i]);
    }
    for (unsigned i = 0; i < 3; i++)
        story_start(s, i);
    story_run_ms(s, 8000);
    struct walk walk = walk_all(s, "r", 100, KHO_LIST_WITH_VALUES, 20000);
    if (walk.status == 0) {
        /* The versions are known, so the record and any others in its block are reported as
         * damaged. */
        assert_int_equal(walk.count, 10);
        assert_true(walk.damaged >= 1);
        assert_int_equal(walk.seen[4], 0);
    } else {
        /* No replica knows which records are affected, so the listing must not claim to be
         * complete. */
        assert_int_equal(walk.status, KHO_EUNKNOWN);
    }
    story_end(s);
}

/* A value is corrupted on every disk while the index still has the record. The listing reports it
 * as damaged with its version, and returns the other records normally. */
static void test_lost_value(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    struct walk walk = {0};
    uint8_t value[64];
    story_fill(s, "r", 10);
    story_flush(s);
    story_run_ms(s, 500);
    story_fill_value("r", 4, value);
    for (unsigned i = 0; i < 3; i++)
        assert_true(story_corrupt(s, s->nodes[i].disk, value, sizeof value));
    /* Each node finds the corruption when it reads the block, which takes a few listings. */
    for (unsigned i = 0; i < 20 && walk.damaged == 0; i++)
        walk = walk_all(s, "r", 100, KHO_LIST_WITH_VALUES, 20000);
    assert_int_equal(walk.status, 0);
    assert_int_equal(walk.count, 10);
    assert_true(walk.damaged >= 1);
    assert_int_equal(walk.seen[4], 0);
    story_end(s);
}

/* During rebalancing, the votes of both placements count, and no record is duplicated or
 * omitted. */
static void test_rebalancing(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct kho_node_change change = {.verb = KHO_NODE_DRAIN, .name = "n3"};
    options.nodes = 4;
    options.partitions = 16;
    struct story *s = story_begin(&options, 9);
    story_fill(s, "r", 40);
    assert_int_equal(story_change(s, change), 0);
    assert_true(client_map(s->admin->client)->previous_count > 0);
    struct walk walk = walk_all(s, "r", 15, KHO_LIST_WITH_VALUES, 0);
    expect_each_once(&walk, 0, 40);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(client_map(s->admin->client)->previous_count, 0);
    walk = walk_all(s, "r", 15, KHO_LIST_WITH_VALUES, 0);
    expect_each_once(&walk, 0, 40);
    story_end(s);
}

/* Whichever allocation fails, the listing is complete or ends with an error. It never hangs. */
static void test_out_of_memory(void **state)
{
    (void)state;
    unsigned failed = 0;
    for (unsigned n = 1; n < 60; n++) {
        struct story *s = story_begin(NULL, 7);
        story_fill(s, "r", 12);
        story_put(s, "late", "1");
        story_flush(s);
        write_to_one(s, n % 3, "late", "2", story_probe(s, 0, "late").version.counter);
        s->heaps[0].fail_in = n;
        struct call_result a = {0};
        int rc = submit_list(&a, s->client, "records", NULL, 100, KHO_LIST_WITH_VALUES, 10000);
        if (rc == 0) {
            story_await(s, &a, 0);
            assert_true(a.status == 0 || a.status == -ENOMEM || a.status == KHO_EUNAVAILABLE);
            if (a.status == 0)
                assert_true(a.list_done == 0 || a.count == 13);
            failed += a.status == -ENOMEM;
            call_result_fini(&a);
        } else {
            assert_int_equal(rc, -ENOMEM);
            failed++;
        }
        s->heaps[0].fail_in = 0;
        story_end(s);
    }
    assert_true(failed > 0);
}

/* The same holds for a page in key order. */
static void test_out_of_memory_in_key_order(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.has_separator = true;
    struct story *s = story_begin(&options, 7);
    story_put(s, "late", "1");
    story_flush(s);
    for (unsigned n = 1; s->heaps[0].fail_in == 0; n++) {
        struct call_result a = {0};
        s->heaps[0].fail_in = n;
        int rc = submit_list_group(&a, s->client, "records", "late", &(struct kho_range){0}, NULL,
                                   100, KHO_LIST_WITH_VALUES, 10000);
        assert_true(rc == -ENOMEM || call_result_wait(&a, s->client, 60 * SIM_S));
        assert_true(rc == -ENOMEM || a.status == -ENOMEM ||
                    (a.status == 0 && a.count == 1 && a.list_done));
        call_result_fini(&a);
    }
    s->heaps[0].fail_in = 0;
    story_end(s);
}

/* On a slow link, a page that has only passed empty partitions by its deadline is no failure. */
static void test_empty_partitions_on_slow_link(void **state)
{
    struct cluster_options options = story_options();
    struct kho_cursor cursor = {{0}};
    unsigned pages = 0;
    (void)state;
    options.shards = 2;
    options.partitions = 64;
    struct story *s = story_begin(&options, 1);
    vnet_options(s->cluster->net)->distance_ns = 50 * SIM_MS;
    for (bool done = false; !done;) {
        struct call_result page = {0};
        story_await(s, &page, submit_list(&page, s->client, "records", &cursor, 16, 0, 2000));
        assert_int_equal(page.status, 0);
        assert_true(++pages < 10);
        cursor = page.next_cursor;
        done = page.list_done;
        call_result_fini(&page);
    }
    story_end(s);
}

/* --- Costs ------------------------------------------------------------------------------------ */

struct cost {
    uint64_t lists;   /* LIST requests */
    uint64_t lookups; /* keys in READ requests */
    uint64_t reads;   /* records that the nodes have read */
};

/* Returns the totals of the nodes that respond. */
static struct cost cost_so_far(struct story *s)
{
    struct call_result a = {0};
    struct cost cost = {0};
    assert_int_equal(submit_status(&a, s->admin, 1000), 0);
    assert_true(call_result_wait(&a, s->client, 10 * SIM_S));
    for (unsigned i = 0; i < s->cluster->options.nodes; i++) {
        const struct kho_operation_stats *operations = a.nodes[i].operations;
        if (a.nodes[i].status != 0)
            continue;
        cost.lists += operations[WIRE_OPERATION_LIST].requests[0];
        cost.lookups += operations[WIRE_OPERATION_READ].entries;
        cost.reads += a.nodes[i].stats[STAT_reads];
    }
    call_result_fini(&a);
    return cost;
}

/* Lists the records in [from, to), and returns what that has cost. */
static struct cost listing_cost(struct story *s, size_t limit, unsigned from, unsigned to)
{
    struct cost before = cost_so_far(s);
    struct walk walk = walk_all(s, "r", limit, KHO_LIST_WITH_VALUES, 0);
    expect_each_once(&walk, from, to);
    struct cost after = cost_so_far(s);
    return (struct cost){after.lists - before.lists, after.lookups - before.lookups,
                         after.reads - before.reads};
}

static struct story *story_begin_wide(uint32_t nodes, uint32_t shards, uint32_t partitions)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.shards = shards;
    options.partitions = partitions;
    options.map_seed = 1;
    return story_begin(&options, 1);
}

/* A listing takes a few requests per shard, however many partitions there are. One replica reads
 * each record, and none is fetched by its key. */
static void test_requests_follow_the_records(void **state)
{
    static const struct {
        uint32_t nodes, shards;
        uint64_t few, many; /* the most LIST requests for 3 records, and for 900 */
    } cases[] = {{3, 1, 2, 4}, {4, 1, 8, 8}, {3, 3, 14, 14}, {8, 2, 30, 30}};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct story *s = story_begin_wide(cases[i].nodes, cases[i].shards, 4096);
        story_fill(s, "r", 3);
        story_flush(s);
        struct cost cost = listing_cost(s, 1000, 0, 3);
        assert_in_range(cost.lists, 2, cases[i].few);
        assert_true(cost.lookups == 0 && cost.reads == 3);
        story_fill(s, "r", 900);
        story_flush(s);
        cost = listing_cost(s, 1000, 0, 900);
        assert_in_range(cost.lists, 2, cases[i].many);
        assert_int_equal(cost.lookups, 0);
        assert_in_range(cost.reads, 900, 925); /* a range that ends early reads a few again */
        story_end(s);
    }
}

/* If a partition fills several pages, a page queries only the replicas of its own partitions. */
static void test_dense_pages_stay_narrow(void **state)
{
    (void)state;
    struct story *s = story_begin_wide(6, 2, 16);
    story_fill(s, "r", 1000);
    story_flush(s);
    struct cost cost = listing_cost(s, 20, 0, 1000);
    assert_int_equal(cost.lists, 132);
    assert_int_equal(cost.lookups, 0);
    assert_in_range(cost.reads, 1000, 1075); /* it depends on the order of the responses */
    story_end(s);
}

/* A node that is down is not asked for records. If two are down, the listing returns the records
 * before the first partition without a quorum, and then fails. */
static void test_wide_ranges_with_nodes_down(void **state)
{
    (void)state;
    struct story *s = story_begin_wide(8, 1, 512);
    story_fill(s, "r", 900);
    story_flush(s);
    node_kill(&s->nodes[1]);
    struct cost cost = listing_cost(s, 1000, 0, 900);
    assert_int_equal(cost.lists, 15);
    assert_int_equal(cost.lookups, 0);
    story_start(s, 1);
    story_run_ms(s, 5000);
    assert_int_equal(story_repair(s, NULL), 0); /* it confirms the node (R16.8) */
    node_pause(&s->nodes[2], 20 * SIM_S);
    uint64_t begun_ns = s->sim.now_ns;
    struct walk walk = walk_all(s, "r", 1000, KHO_LIST_WITH_VALUES, 0);
    expect_each_once(&walk, 0, 900);
    assert_true(s->sim.now_ns - begun_ns < SIM_S);
    story_run_ms(s, 25000);

    /* Find the pair of nodes whose first common partition comes last. */
    const struct map *map = client_map(s->client->client);
    uint32_t first = 0, pair[2] = {0};
    for (uint32_t a = 0; a < 8; a++)
        for (uint32_t b = 0; b < a; b++) {
            uint32_t p = 0;
            while (p < 512 && !(map_is_replica(map, p, 3, a) && map_is_replica(map, p, 3, b)))
                p++;
            if (p < 512 && p > first)
                first = p, pair[0] = a, pair[1] = b;
        }
    struct key_scheme scheme = map_key_scheme(map, 1);
    node_kill(&s->nodes[pair[0]]);
    node_kill(&s->nodes[pair[1]]);
    walk = walk_all(s, "r", 1000, 0, 20000);
    assert_int_equal(walk.status, KHO_EUNAVAILABLE);
    assert_true(walk.count > 0);
    for (unsigned i = 0; i < 900; i++) {
        char key[8];
        struct key_hash hash;
        int len = snprintf(key, sizeof key, "r%u", i);
        assert_int_equal(walk.seen[i], key_locate(&scheme, key, (size_t)len, &hash) < first);
    }
    story_end(s);
}

/* A page of one record does not take a request per tombstone, and no tombstone is read. */
static void test_short_page_among_tombstones(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_fill(s, "r", 500);
    for (unsigned i = 1; i < 500; i++) {
        char key[8];
        snprintf(key, sizeof key, "r%u", i);
        assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    }
    story_flush(s);
    struct cost cost = listing_cost(s, 1, 0, 1);
    assert_int_equal(cost.lists, 34);
    assert_int_equal(cost.reads, 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_empty_partitions_on_slow_link),
        cmocka_unit_test(test_requests_follow_the_records),
        cmocka_unit_test(test_dense_pages_stay_narrow),
        cmocka_unit_test(test_wide_ranges_with_nodes_down),
        cmocka_unit_test(test_short_page_among_tombstones),
        cmocka_unit_test(test_pages),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_nodes_down),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_writes_back),
        cmocka_unit_test(test_damage_is_reported),
        cmocka_unit_test(test_lost_value),
        cmocka_unit_test(test_rebalancing),
        cmocka_unit_test(test_out_of_memory),
        cmocka_unit_test(test_out_of_memory_in_key_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
