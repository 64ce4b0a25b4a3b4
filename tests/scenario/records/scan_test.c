/* scan_test.c: a scan returns every record exactly once. It gets almost all of them by streaming
 * the nodes' logs, and hardly any through READ requests. */
#include "tests/scenario/lib/story.h"

#include "client/lib/scan/scan_internal.h"

enum { KEYS = 2000, BATCH = 250, SMALL = 200 };

/* The state of a scan. Each key is a number, and each value is one letter, repeated. */
struct scanning {
    struct story *story;
    struct kho_scan *scan;
    bool done;
    char letters[KEYS];
    size_t page_bytes_max;
};

/* Writes the keys in [from, to), or deletes them if `letter` is 0. */
static void write_keys(struct story *s, const char *collection, uint32_t from, uint32_t to,
                       char letter, size_t len)
{
    uint32_t keys[BATCH];
    struct kho_item items[BATCH];
    char *value = malloc(len);
    assert_non_null(value);
    memset(value, letter, len);
    for (; from < to; from += BATCH) {
        struct call_result a = {0};
        uint32_t count = (uint32_t)kho_min(BATCH, to - from);
        for (uint32_t i = 0; i < count; i++) {
            keys[i] = from + i;
            items[i] = (struct kho_item){
                .key = &keys[i], .key_len = sizeof keys[i], .value = value, .value_len = len};
        }
        story_await(s, &a,
                    submit_records(&a, s->client, letter != 0 ? CLIENT_PUT : CLIENT_DEL, collection,
                                   items, count, 30000));
        for (uint32_t i = 0; i < count; i++)
            assert_int_equal(a.results[i].status, 0);
        call_result_fini(&a);
    }
    free(value);
    story_flush(s);
}

static struct scanning scan_open(struct story *s, size_t memory)
{
    struct scanning scanning = {.story = s};
    assert_int_equal(client_scan_open(s->client->client, "records", memory, &scanning.scan), 0);
    return scanning;
}

static int page(struct scanning *scanning)
{
    struct call_result a = {0};
    size_t bytes = 0;
    assert_int_equal(submit_scan(&a, scanning->story->client, scanning->scan, 0), 0);
    assert_true(call_result_wait(&a, scanning->story->client, 60 * SIM_S));
    for (size_t i = 0; i < a.count; i++) {
        const struct kho_result *r = &a.results[i];
        uint32_t key;
        assert_true(r->status == 0 && r->key_len == sizeof key);
        memcpy(&key, r->key, sizeof key);
        assert_true(key < KEYS && scanning->letters[key] == 0);
        assert_memory_equal(content_hash(r->value, r->value_len).bytes, r->hash, sizeof r->hash);
        scanning->letters[key] = *(const char *)r->value;
        bytes += r->value_len;
    }
    scanning->page_bytes_max = kho_max(scanning->page_bytes_max, bytes);
    scanning->done = a.list_done != 0;
    int status = a.status;
    call_result_fini(&a);
    return status;
}

/* Advances the scan until it has filled its pending sets (the records that it has yet to return),
 * but has not streamed any record. */
static void scan_fill_pending(struct scanning *scanning)
{
    while (scanning->scan->part.cursor.partition < scanning->story->cluster->options.partitions)
        assert_int_equal(page(scanning), 0);
    assert_int_equal(scanning->scan->phase, SCAN_INDEX);
}

/* Finishes the scan, and checks that the keys in [from, to) were returned with this letter. */
static void expect(struct scanning *scanning, uint32_t from, uint32_t to, char letter)
{
    while (!scanning->done)
        assert_int_equal(page(scanning), 0);
    for (uint32_t key = from; key < to; key++)
        assert_int_equal(scanning->letters[key], letter);
}

static uint64_t reads(const struct story *s)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < s->cluster->options.nodes; i++)
        sum += node_stat(&s->nodes[i], STAT_reads);
    return sum;
}

/* All records are streamed from the logs, and those of another collection are skipped. The test
 * runs with three nodes of one shard and with five nodes of three shards. With enough memory the
 * scan makes one pass over the logs, and with little memory many. Without memory for a pending set,
 * it falls back to a listing. */
static void test_passes(void **state)
{
    (void)state;
    for (uint32_t shards = 1; shards <= 3; shards += 2) {
        struct cluster_options options = story_options();
        options.nodes = 2 + shards;
        options.shards = shards;
        options.partitions = 32;
        struct story *s = story_begin(&options, 1);
        struct scanning scanning = scan_open(s, 0);
        expect(&scanning, 0, KEYS, 0);
        write_keys(s, "events", 0, KEYS / 4, 'e', SMALL);
        write_keys(s, "records", 0, KEYS, 'a', SMALL);
        scanning = scan_open(s, 0);
        expect(&scanning, 0, KEYS, 'a');
        write_keys(s, "records", 0, 100, 0, SMALL);
        write_keys(s, "records", 100, 300, 'b', SMALL);
        static const size_t memories[] = {0, 3000, 1};
        for (size_t i = 0; i < KHO_COUNT_OF(memories); i++) {
            assert_true(reads(s) < KEYS / 20);
            scanning = scan_open(s, memories[i]);
            expect(&scanning, 0, 100, 0);
            expect(&scanning, 100, 300, 'b');
            expect(&scanning, 300, KEYS, 'a');
        }
        assert_true(reads(s) >= KEYS - 100);
        story_end(s);
    }
}

/* A pass reads the whole log of its source. With two nodes per zone, two passes can cover all
 * partitions, so no scan takes a third. */
static void test_sources_do_not_overlap(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = 6;
    options.zones = 3;
    options.shards = 1;
    options.partitions = 32;
    struct story *s = story_begin(&options, 7);
    write_keys(s, "records", 0, KEYS, 'a', SMALL);
    for (uint32_t node = 0; node < options.nodes; node++)
        s->client->client->endpoints[node]->other_zone = false;
    for (int i = 0; i < 10; i++) {
        struct scanning scanning = scan_open(s, 0);
        unsigned passes = 0;
        for (uint32_t planned = 0, before = 0; !scanning.done; before = planned, planned = 0) {
            assert_int_equal(page(&scanning), 0);
            for (uint32_t p = 0; p < options.partitions; p++)
                planned += scanning.scan->partitions[p].planned;
            passes += planned > before;
        }
        expect(&scanning, 0, KEYS, 'a');
        assert_int_equal(passes, 2);
    }
    story_end(s);
}

/* A record that is overwritten before the stream reaches it is read individually. If the new values
 * are large, the scan spreads them over several pages, so that a page's size stays bounded. */
static void test_overwritten(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    write_keys(s, "records", 0, KEYS, 'a', SMALL);
    struct scanning scanning = scan_open(s, 0);
    scan_fill_pending(&scanning);
    write_keys(s, "records", 0, 10, 0, SMALL);
    write_keys(s, "records", 10, 30, 'b', SMALL);
    write_keys(s, "records", 30, 60, 'c', 1 << 20);
    expect(&scanning, 0, 10, 0);
    expect(&scanning, 10, 30, 'b');
    expect(&scanning, 30, 60, 'c');
    expect(&scanning, 60, KEYS, 'a');
    assert_in_range(scanning.page_bytes_max, 1 << 20, 9 << 20);
    story_end(s);
}

/* The node that a scan streams from dies or stops responding once the pending sets are filled. That
 * scan, and a second one that starts while the node is still unavailable, must return all
 * records. */
static void test_source_lost(void **state)
{
    (void)state;
    for (int sleeps = 0; sleeps < 2; sleeps++) {
        struct story *s = story_begin(NULL, 3);
        write_keys(s, "records", 0, KEYS, 'a', SMALL);
        struct scanning scanning = scan_open(s, 0);
        scan_fill_pending(&scanning);
        int source = map_node_by_incarnation(client_map(s->client->client),
                                             &scanning.scan->source.incarnation);
        if (sleeps)
            node_pause(&s->nodes[source], 600 * SIM_S);
        else
            node_kill(&s->nodes[source]);
        expect(&scanning, 0, KEYS, 'a');
        scanning = scan_open(s, 3000);
        expect(&scanning, 0, KEYS, 'a');
        story_end(s);
    }
}

/* While no node responds, the scan finds no source, and a page fails. It later returns all records.
 */
static void test_no_source(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    write_keys(s, "records", 0, KEYS, 'a', SMALL);
    struct scanning scanning = scan_open(s, 0);
    for (uint32_t node = 0; node < s->cluster->options.nodes; node++)
        node_pause(&s->nodes[node], 60 * SIM_S);
    while (page(&scanning) == 0)
        assert_false(scanning.done);
    story_run_ms(s, 60000);
    expect(&scanning, 0, KEYS, 'a');
    story_end(s);
}

/* Four clients scan at once, so that two share a source node. None has to read records
 * individually. */
static void test_at_once(void **state)
{
    (void)state;
    enum { SCANS = 4 };
    struct cluster_options options = story_options();
    struct kho_scan *scans[SCANS];
    size_t records = 0;
    options.clients = SCANS;
    struct story *s = story_begin(&options, 5);
    struct sim_client *clients = s->cluster->clients;
    write_keys(s, "records", 0, KEYS, 'a', SMALL);
    for (int i = 0; i < SCANS; i++)
        assert_int_equal(client_scan_open(clients[i].client, "records", 0, &scans[i]), 0);
    uint64_t began_ns = s->sim.now_ns;
    for (int done = 0; done < SCANS;) {
        struct call_result pages[SCANS] = {0};
        done = 0;
        for (int i = 0; i < SCANS; i++)
            assert_int_equal(submit_scan(&pages[i], &clients[i], scans[i], 0), 0);
        assert_true(call_results_wait_all(s->cluster, 60 * SIM_S));
        for (int i = 0; i < SCANS; i++) {
            assert_int_equal(pages[i].status, 0);
            records += pages[i].count;
            done += pages[i].list_done;
            call_result_fini(&pages[i]);
        }
    }
    assert_int_equal(records, SCANS * KEYS);
    assert_true(reads(s) < KEYS / 20 && s->sim.now_ns - began_ns < REQUEST_TIMEOUT_NS);
    for (int i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_requests_refused), 0);
    story_end(s);
}

/* On a slow link a streamed page takes longer than the timeout of one request. The scan waits while
 * frames arrive, and does not fall back to reading records one by one. */
static void test_slow_link(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    write_keys(s, "records", 0, KEYS, 'a', 900);
    struct scanning scanning = scan_open(s, 0);
    scan_fill_pending(&scanning);
    uint64_t began_ns = s->sim.now_ns;
    vnet_options(s->cluster->net)->chunk_bytes_max = 16;
    vnet_options(s->cluster->net)->delay_ns = 8 * SIM_MS;
    expect(&scanning, 0, KEYS, 'a');
    assert_true(s->sim.now_ns - began_ns > REQUEST_TIMEOUT_NS);
    assert_int_equal(reads(s), 0);
    story_end(s);
}

/* If its collection is dropped and created again, a scan fails instead of appearing complete. */
static void test_collection_dropped(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 4);
    struct call_result a = {0};
    int status = 0;
    write_keys(s, "records", 0, 100, 'a', SMALL);
    struct scanning scanning = scan_open(s, 0);
    scan_fill_pending(&scanning);
    story_await(s, &a, submit_collection_drop(&a, s->admin, "records", 0));
    call_result_fini(&a);
    story_await(s, &a, submit_collection_create(&a, s->admin, "records", 0));
    call_result_fini(&a);
    while (status == 0 && !scanning.done)
        status = page(&scanning);
    assert_int_equal(status, KHO_ECOLLECTIONGONE);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_passes),
        cmocka_unit_test(test_sources_do_not_overlap),
        cmocka_unit_test(test_overwritten),
        cmocka_unit_test(test_source_lost),
        cmocka_unit_test(test_no_source),
        cmocka_unit_test(test_at_once),
        cmocka_unit_test(test_collection_dropped),
        cmocka_unit_test(test_slow_link),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
