/* list_test.c: tests that a listing counts votes as a read does, with replicas that are lagging,
 * faulty, damaged, silent or down. It also tests where pages end and which errors they report. */
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

enum { KEYS_MAX = 300, BIG = 150000 };

/* The accumulated results of one or more pages. Keys are "r<number>". */
struct page {
    struct fake_done done;
    unsigned seen[KEYS_MAX];
    unsigned count, damaged;
    uint64_t bytes;
    const char *value; /* if not NULL, the expected value of every record */
    struct kho_cursor next;
    int end;
};

static void page_listed(struct fake_done *done)
{
    struct page *page = KHO_CONTAINER_OF(done, struct page, done);
    for (size_t i = 0; i < done->done.records.count; i++) {
        const struct kho_result *r = &done->done.records.results[i];
        page->count++;
        if (r->status != 0) {
            assert_int_equal(r->status, KHO_EDAMAGED);
            assert_true(r->key_len == 0 && r->version.counter > 0);
            page->damaged++;
            continue;
        }
        char key[16] = {0};
        memcpy(key, r->key, kho_min(r->key_len, sizeof key - 1));
        unsigned number = (unsigned)strtoul(key + 1, NULL, 10);
        assert_true(key[0] == 'r' && number < KEYS_MAX);
        page->seen[number]++;
        page->bytes += r->value_len;
        if (page->value != NULL) {
            assert_int_equal(r->value_len, strlen(page->value));
            assert_memory_equal(r->value, page->value, r->value_len);
        }
    }
    page->next = done->done.records.next;
    page->end = done->done.records.done;
}

static void list_begin(struct fake_cluster *cluster, struct page *page, const char *collection,
                       size_t limit, uint32_t deadline_ms)
{
    page->done = (struct fake_done){.listed = page_listed};
    assert_int_equal(client_list(cluster->client, collection, &page->next, limit,
                                 KHO_LIST_WITH_VALUES, deadline_ms, &page->done, cluster->now,
                                 NULL),
                     0);
}

/* Lists the next page of "people" and returns its status. */
static int list_page(struct fake_cluster *cluster, struct page *page, size_t limit,
                     uint32_t deadline_ms)
{
    list_begin(cluster, page, "people", limit, deadline_ms);
    fake_run(cluster, 60000, &page->done);
    assert_true(page->done.completed);
    return page->done.done.status;
}

/* Lists to the end, and expects exactly the records in [from, to), once each. */
static void expect_all(struct fake_cluster *cluster, const char *value, size_t limit, unsigned from,
                       unsigned to)
{
    struct page page = {.value = value};
    while (page.end == 0)
        assert_int_equal(list_page(cluster, &page, limit, 0), 0);
    assert_int_equal(page.count, to - from);
    for (unsigned i = 0; i < KEYS_MAX; i++)
        assert_int_equal(page.seen[i], i >= from && i < to);
}

/* Stores the records in [from, to) on the nodes in the bit mask `nodes`. */
static void put_on_nodes(struct fake_cluster *cluster, unsigned nodes, unsigned from, unsigned to,
                         const char *value, uint64_t counter)
{
    for (unsigned i = from; i < to; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        for (int node = 0; node < FAKE_NODES; node++)
            if ((nodes & 1u << node) != 0)
                fake_put_on_node(cluster, node, key, value, counter);
    }
}

static struct fake_cluster *begin(unsigned count)
{
    struct fake_cluster *cluster = fake_open();
    put_on_nodes(cluster, 7, 0, count, "v", 1000);
    fake_run(cluster, 200, NULL);
    return cluster;
}

/* An invalid cursor, a missing collection name and a closing client are refused immediately. */
static void test_refused(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(3);
    struct kho_cursor cursor = {0};
    cursor.bytes[13] = 1; /* another format */
    assert_int_equal(
        client_list(cluster->client, "people", &cursor, 9, 0, 0, NULL, cluster->now, NULL),
        -EINVAL);
    cursor.bytes[13] = 3;
    kho_store32(cursor.bytes, KHO_PARTITIONS_MAX + 1);
    assert_int_equal(
        client_list(cluster->client, "people", &cursor, 9, 0, 0, NULL, cluster->now, NULL),
        -EINVAL);
    assert_int_equal(client_list(cluster->client, NULL, NULL, 9, 0, 0, NULL, cluster->now, NULL),
                     KHO_ECOLLECTIONNAME);
    client_close(cluster->client, NULL, cluster->now);
    assert_int_equal(
        client_list(cluster->client, "people", NULL, 9, 0, 0, NULL, cluster->now, NULL),
        KHO_ECLOSED);
    fake_run(cluster, 1000, NULL);
    fake_destroy(cluster);
}

/* A listing waits for the first map until its deadline, or until it is cancelled. */
static void test_without_a_map(void **state)
{
    (void)state;
    static const struct {
        bool down;
        int status;
    } cases[] = {{false, KHO_EDEADLINE}, {true, -ECONNREFUSED}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = fake_create();
        struct client_options options = fake_options(cluster);
        struct page page = {0}, cancelled = {0}, late = {.value = "v"};
        kho_call_id call;
        for (int node = 0; node < FAKE_NODES; node++) {
            cluster->nodes[node].mute = !cases[i].down;
            cluster->nodes[node].down = cases[i].down;
        }
        assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
        assert_int_equal(list_page(cluster, &page, 10, 500), cases[i].status);
        cancelled.done.listed = page_listed;
        assert_int_equal(client_list(cluster->client, "people", NULL, 9, 0, 0, &cancelled.done,
                                     cluster->now, &call),
                         0);
        client_cancel(cluster->client, call, cluster->now);
        fake_run(cluster, 100, &cancelled.done);
        assert_int_equal(cancelled.done.done.status, KHO_ECANCELED);
        assert_true(page.end == 0 && cancelled.end == 0 && page.count + cancelled.count == 0);
        put_on_nodes(cluster, 7, 0, 5, "v", 1000);
        list_begin(cluster, &late, "people", 10, 30000);
        fake_run(cluster, 500, NULL);
        assert_false(late.done.completed);
        for (int node = 0; node < FAKE_NODES; node++)
            cluster->nodes[node].mute = cluster->nodes[node].down = false;
        fake_run(cluster, 30000, &late.done);
        fake_assert_succeeded(&late.done);
        assert_int_equal(late.count, 5);
        fake_destroy(cluster);
    }
}

/* A page that is cancelled at any step returns no records, and its cursor stays at the start of the
 * page. */
static void test_cancelled(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(KEYS_MAX);
    unsigned cancelled = 0;
    for (int steps = 0;; steps++) {
        struct page page = {.value = "v"};
        assert_int_equal(list_page(cluster, &page, 20, 0), 0);
        assert_int_equal(page.end, 0);
        unsigned before = page.count;
        page.done = (struct fake_done){.listed = page_listed};
        kho_call_id call;
        assert_int_equal(client_list(cluster->client, "people", &page.next, KEYS_MAX,
                                     KHO_LIST_WITH_VALUES, 0, &page.done, cluster->now, &call),
                         0);
        for (int i = 0; i < steps && !page.done.completed; i++)
            fake_step(cluster);
        if (page.done.completed)
            break;
        client_cancel(cluster->client, call, cluster->now);
        fake_run(cluster, 100, &page.done);
        assert_int_equal(page.done.done.status, KHO_ECANCELED);
        assert_int_equal(page.count, before);
        while (page.end == 0)
            assert_int_equal(list_page(cluster, &page, 100, 0), 0);
        for (unsigned i = 0; i < KEYS_MAX; i++)
            assert_int_equal(page.seen[i], 1);
        cancelled++;
    }
    assert_true(cancelled > 1);
    fake_destroy(cluster);
}

/* --- Records that one node forges ------------------------------------------------------------- */

static void other_key(uint8_t *record)
{
    record[KHO_RECORD_HEADER] ^= 1;
}
static void other_collection(uint8_t *record)
{
    kho_store32(record, 2);
}
static void other_version(uint8_t *record)
{
    kho_store64(record + 8, 2000);
}
static void other_value(uint8_t *record)
{
    record[KHO_RECORD_HEADER + kho_load16(record + 4) + KHO_LINEAGE_SIZE] ^= 1;
}
static void shorter(uint8_t *record)
{
    kho_store32(record + 20, 0);
    kho_store32(record + 24, 0);
}
static void garbage(uint8_t *record)
{
    memset(record, 0xFF, KHO_RECORD_HEADER);
}

/* If a record in a listing is corrupt or does not match its entry, the client reads it from the
 * replicas. */
static void test_forged_records(void **state)
{
    static void (*const forgeries[])(uint8_t *) = {other_key,   other_collection, other_version,
                                                   other_value, shorter,          garbage};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(forgeries); i++) {
        uint32_t reads = 0;
        for (int node = 0; node < FAKE_NODES; node++) {
            struct fake_cluster *cluster = begin(20);
            cluster->nodes[node].forge = forgeries[i];
            expect_all(cluster, "v", 100, 0, 20);
            for (int k = 0; k < FAKE_NODES; k++)
                reads += cluster->nodes[k].reads;
            fake_destroy(cluster);
        }
        assert_int_equal(reads, 20); /* only one of the three nodes sends records */
    }
}

/* --- Damage ----------------------------------------------------------------------------------- */

/* A value that all replicas have lost is reported as damaged. If one replica still has it, the
 * listing returns it, and waits while that replica is down. */
static void test_lost_values(void **state)
{
    (void)state;
    struct page page = {0}, waits = {0};
    struct fake_cluster *cluster = begin(12);
    for (int node = 0; node < FAKE_NODES; node++)
        cluster->nodes[node].values_lost = true;
    assert_int_equal(list_page(cluster, &page, 100, 0), 0);
    assert_true(page.end != 0);
    assert_int_equal(page.damaged, 12);
    cluster->nodes[2].values_lost = false;
    expect_all(cluster, "v", 100, 0, 12);
    fake_node_down(cluster, 2);
    assert_int_equal(list_page(cluster, &waits, 100, 3000), KHO_EDEADLINE);
    assert_int_equal(waits.count, 0);
    list_begin(cluster, &waits, "people", 100, 30000);
    fake_run(cluster, 1000, NULL);
    assert_false(waits.done.completed);
    cluster->nodes[2].down = false;
    fake_run(cluster, 30000, &waits.done);
    fake_assert_succeeded(&waits.done);
    assert_true(waits.count == 12 && waits.damaged == 0);
    fake_destroy(cluster);
}

/* If damage on two nodes leaves the last partitions without a majority, one page returns the
 * earlier partitions, and only the next page fails. */
static void test_damaged_partitions(void **state)
{
    (void)state;
    struct page page = {.value = "v"};
    struct fake_cluster *cluster = begin(60);
    for (int node = 0; node < 2; node++) {
        cluster->nodes[node].unknown = true;
        cluster->nodes[node].unknown_from = 5;
    }
    assert_int_equal(list_page(cluster, &page, 100, 0), 0);
    assert_true(page.end == 0 && page.count > 0 && page.count < 60);
    assert_int_equal(kho_load32(page.next.bytes), 5);
    unsigned returned = page.count;
    assert_int_equal(list_page(cluster, &page, 100, 0), KHO_EUNKNOWN);
    assert_int_equal(page.count, returned);
    cluster->nodes[0].unknown = false;
    assert_int_equal(list_page(cluster, &page, 100, 0), 0);
    assert_true(page.end != 0 && page.count == 60);
    fake_destroy(cluster);
}

/* A page also ends before the damaged partitions if one node is damaged and another has long been
 * down. If the other node has only just disconnected, the listing waits for it. */
static void test_damaged_and_down(void **state)
{
    (void)state;
    struct page page = {.value = "v"};
    struct fake_cluster *cluster = begin(60);
    cluster->nodes[0].unknown = true;
    cluster->nodes[0].unknown_from = 5;
    fake_node_down(cluster, 1);
    fake_run(cluster, 5000, NULL);
    uint64_t since = cluster->now.mono_ns;
    assert_int_equal(list_page(cluster, &page, 100, 0), 0);
    assert_true(page.end == 0 && page.count > 0 && page.count < 60);
    assert_int_equal(kho_load32(page.next.bytes), 5);
    assert_int_equal(list_page(cluster, &page, 100, 0), KHO_EUNKNOWN);
    assert_true(fake_elapsed_ms(cluster, since) < 5000);
    cluster->nodes[1].down = false;
    fake_run(cluster, 5000, NULL);
    cluster->nodes[1].delay_ns = 20 * CLIENT_MS_NS;
    list_begin(cluster, &page, "people", 100, 0);
    fake_run(cluster, 10, NULL);
    assert_false(page.done.completed);
    fake_disconnect(cluster, 1);
    fake_run(cluster, 60000, &page.done);
    fake_assert_succeeded(&page.done);
    assert_true(page.end != 0 && page.count == 60);
    fake_destroy(cluster);
}

/* --- Pages and ranges ------------------------------------------------------------------------- */

/* If all nodes hold different records, pages still respect their limit. A record on a majority is
 * returned once. A record on one node is not chosen, so it is not returned. */
static void test_nodes_differ(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(0);
    for (unsigned i = 0; i < 90; i++) {
        unsigned node = 1u << i % FAKE_NODES;
        put_on_nodes(cluster, i < 30 ? node : 7 & ~node, i, i + 1, "v", 1000 + i);
    }
    struct page page = {.value = "v"};
    while (page.end == 0) {
        unsigned before = page.count;
        assert_int_equal(list_page(cluster, &page, 7, 0), 0);
        assert_true(page.count - before <= 7);
    }
    for (unsigned i = 0; i < 90; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        assert_int_equal(page.seen[i], i >= 30);
        assert_true(page.seen[i] == 0 || fake_holders(cluster, key, "v") >= 2);
    }
    fake_destroy(cluster);
}

/* Large values are read separately, and a page ends after the record with which it reaches 4 MiB. A
 * node that includes large values in its listing does no harm. */
static void test_large_values(void **state)
{
    (void)state;
    char *big = (char *)malloc(BIG + 1);
    memset(big, 'x', BIG);
    big[BIG] = '\0';
    for (int lists_large_records = 0; lists_large_records < 2; lists_large_records++) {
        struct fake_cluster *cluster = begin(0);
        put_on_nodes(cluster, 7, 0, 40, big, 1000);
        put_on_nodes(cluster, 7, 40, 60, "v", 1000);
        put_on_nodes(cluster, 1, 40, 60, "w", 2000); /* these need a write-back */
        for (int node = 0; node < FAKE_NODES; node++)
            cluster->nodes[node].lists_large_records = lists_large_records != 0;
        struct page page = {0};
        assert_int_equal(list_page(cluster, &page, 1000, 0), 0);
        assert_true(page.end == 0 && page.bytes >= 4u << 20 && page.bytes - BIG < 4u << 20);
        while (page.end == 0)
            assert_int_equal(list_page(cluster, &page, 1000, 0), 0);
        assert_int_equal(page.count, 60);
        assert_int_equal(page.bytes, 40 * BIG + 20);
        fake_destroy(cluster);
    }
    free(big);
}

/* Adjacent partitions on different shards or replicas share a range. */
static void test_ranges(void **state)
{
    (void)state;
    for (int two_replicas = 0; two_replicas < 2; two_replicas++) {
        struct fake_cluster *cluster = fake_create();
        struct client_options options = fake_options(cluster);
        struct page page = {.value = "v"};
        cluster->shards = two_replicas ? 1 : 2;
        cluster->two_replicas = two_replicas != 0;
        for (int node = 0; node < FAKE_NODES; node++)
            fake_node_map(cluster, node, 1);
        assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
        for (unsigned i = 0; i < 40; i++) {
            struct fake_done put;
            char key[16];
            snprintf(key, sizeof key, "r%u", i);
            fake_submit(cluster, CLIENT_PUT, "events", key, "v", NULL, 0, &put);
            fake_run(cluster, 1000, &put);
            fake_assert_succeeded(&put);
        }
        list_begin(cluster, &page, "events", 100, 0);
        fake_run(cluster, 5000, &page.done);
        fake_assert_succeeded(&page.done);
        assert_true(page.end != 0 && page.count == 40);
        uint32_t lists = 0;
        for (int node = 0; node < FAKE_NODES; node++)
            lists += cluster->nodes[node].lists;
        assert_int_equal(lists, two_replicas ? 5 : 6);
        fake_destroy(cluster);
    }
}

/* --- Changes during a listing ----------------------------------------------------------------- */

/* If all nodes go down at any step, the completed part becomes a page. The rest follows when they
 * return, and each record appears once. */
static void test_nodes_go_away(void **state)
{
    (void)state;
    unsigned parts = 0, nothing = 0;
    for (unsigned steps = 1; steps < 40; steps++) {
        struct fake_cluster *cluster = begin(290);
        struct page page = {.value = "v"};
        list_begin(cluster, &page, "people", 1000, 5000);
        for (unsigned i = 0; i < steps && !page.done.completed; i++)
            fake_step(cluster);
        for (int node = 0; node < FAKE_NODES; node++)
            fake_node_down(cluster, node);
        fake_run(cluster, 10000, &page.done);
        assert_true(page.done.completed);
        nothing += page.count == 0;
        parts += page.count > 0 && page.end == 0;
        assert_int_equal(page.done.done.status, page.count > 0 ? 0 : KHO_EUNAVAILABLE);
        for (int node = 0; node < FAKE_NODES; node++)
            cluster->nodes[node].down = false;
        fake_run(cluster, 10000, NULL);
        while (page.end == 0)
            assert_int_equal(list_page(cluster, &page, 1000, 0), 0);
        for (unsigned i = 0; i < 290; i++)
            assert_int_equal(page.seen[i], 1);
        fake_destroy(cluster);
    }
    assert_true(parts > 0 && nothing > 0);
}

/* If a newer map arrives at any step, the current range restarts immediately. */
static void test_map_changes(void **state)
{
    (void)state;
    for (unsigned steps = 1; steps < 40; steps++) {
        struct fake_cluster *cluster = begin(300);
        struct page page = {.value = "v"};
        list_begin(cluster, &page, "people", 1000, 5000);
        uint64_t since = cluster->now.mono_ns;
        for (unsigned i = 0; i < steps; i++)
            fake_step(cluster);
        for (int node = 0; node < FAKE_NODES; node++)
            fake_node_map(cluster, node, 2);
        fake_run(cluster, 10000, &page.done);
        fake_assert_succeeded(&page.done);
        assert_true(page.end != 0 && page.count == 300);
        assert_true(fake_elapsed_ms(cluster, since) < 100);
        fake_destroy(cluster);
    }
}

/* Whichever allocation fails, alone or with all later ones, the page fails or returns all that it
 * claims to cover, and nothing leaks. */
static void test_no_memory(void **state)
{
    (void)state;
    unsigned failed = 0, whole = 0;
    for (int fail_on = 0; fail_on < 2; fail_on++) {
        bool reached = true;
        for (uint64_t n = 1; reached; n++) {
            struct fake_cluster *cluster = begin(80);
            struct page page = {0};
            put_on_nodes(cluster, 1, 0, fail_on ? 80 : 20, "w", 2000); /* these need a write-back */
            cluster->nodes[1].values_lost = true;
            cluster->fail_at = cluster->allocations + n;
            cluster->fail_on = fail_on != 0;
            page.done.listed = page_listed;
            uint64_t before = cluster->allocations;
            int status = client_list(cluster->client, "people", NULL, 1000, KHO_LIST_WITH_VALUES,
                                     3000, &page.done, cluster->now, NULL);
            if (status == 0) {
                fake_run(cluster, 10000, &page.done);
                assert_true(page.done.completed);
                status = page.done.done.status;
            }
            reached = cluster->allocations - before >= n;
            failed += status != 0;
            whole += page.end != 0;
            assert_true(status == 0 || status == -ENOMEM || status == KHO_EUNAVAILABLE ||
                        status == KHO_EDEADLINE);
            assert_true(page.end == 0 || page.count == 80);
            cluster->fail_at = 0;
            fake_destroy(cluster);
        }
    }
    assert_true(failed > 0 && whole > 0);
}

/* If a large record is on one replica, another is full and the third is down, the page fails with
 * KHO_EFULL. An empty page with the same cursor would make the caller retry forever. */
static void test_write_back_refused(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(0);
    struct page page = {0};
    char *value = calloc(1, BIG + 1);
    assert_non_null(value);
    memset(value, 'v', BIG);
    put_on_nodes(cluster, 1, 0, 1, value, 1000);
    cluster->nodes[1].write_status = KHO_EFULL;
    fake_node_down(cluster, 2);
    assert_int_equal(list_page(cluster, &page, 10, 10000), KHO_EFULL);
    cluster->nodes[1].write_status = 0;
    expect_all(cluster, value, 10, 0, 1);
    free(value);
    fake_destroy(cluster);
}

/* One replica sends the records, and another only votes on their versions. If the former responds
 * last, no third replica is queried and nothing is read twice. A silent replica delays a page no
 * longer than it delays a get. */
static void test_records_come_last(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(50);
    cluster->nodes[0].delay_ns = 20 * CLIENT_MS_NS;
    expect_all(cluster, "v", 100, 0, 50);
    assert_int_equal(cluster->nodes[2].lists, 0);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(cluster->nodes[i].reads, 0);
    cluster->nodes[1].mute = true;
    uint64_t since_ns = cluster->now.mono_ns;
    expect_all(cluster, "v", 100, 0, 50);
    assert_true(fake_elapsed_ms(cluster, since_ns) < 100);
    fake_destroy(cluster);
}

/* A replica that stalls after it has begun to respond is replaced after half a second. The page
 * still respects its byte limit. */
static void test_records_stall(void **state)
{
    (void)state;
    enum { KEYS = 24, BYTES = 512 << 10 };
    struct fake_cluster *cluster = begin(0);
    char *value = calloc(1, BYTES + 1);
    memset(value, 'v', BYTES);
    struct page page = {0};
    put_on_nodes(cluster, 7, 0, KEYS, value, 1000);
    cluster->nodes[0].stalls = true;
    list_begin(cluster, &page, "people", 100, 0);
    fake_run(cluster, 400, NULL);
    assert_int_equal(cluster->nodes[2].lists, 0);
    fake_run(cluster, 2000, &page.done);
    assert_true(page.done.completed);
    assert_in_range(page.bytes, BYTES, (4 << 20) + BYTES);
    free(value);
    fake_destroy(cluster);
}

/* If there are too many consecutive tombstones to skip before a call's deadline, the listing
 * returns empty pages until it is past them. */
static void test_many_deletes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = begin(1);
    struct page page = {.value = "v"};
    put_on_nodes(cluster, 7, 1, KEYS_MAX, NULL, 1000);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].delay_ns = 10 * CLIENT_MS_NS;
    while (page.end == 0)
        assert_int_equal(list_page(cluster, &page, 5, 95), 0);
    assert_int_equal(page.count, 1);
    fake_destroy(cluster);
}

/* A new client starts with an outdated map, in which the name belongs to another collection. Its
 * first page still lists the collection that has the name in the current map. */
static void test_outdated_first_map(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct page page = {0};
    fake_outdated_first_map(cluster);
    fake_put_on_node(cluster, 1, "r0", "v", 1000);
    fake_put_on_node(cluster, 2, "r0", "v", 1000);
    assert_int_equal(list_page(cluster, &page, 10, 0), 0);
    assert_int_equal(page.count, 1);
    fake_destroy(cluster);
}

/* A large value that keeps arriving is requested once, although it takes eight seconds. */
static void test_slow_large_value(void **state)
{
    (void)state;
    enum { SIZE = 800000, STEP_MS = 50, STEP_BYTES = 5000 };
    char *value = (char *)calloc(SIZE + 1, 1);
    memset(value, 'x', SIZE);
    struct fake_cluster *cluster = begin(0);
    struct page page = {.value = value};
    put_on_nodes(cluster, 7, 0, 1, value, 1000);
    list_begin(cluster, &page, "people", 1, 10000);
    while (!page.done.completed) {
        struct client_op *op;
        for (int i = 0; i < FAKE_CONNS; i++) {
            struct fake_conn *conn = &cluster->conns[i];
            if (!conn->open)
                continue;
            fake_work(cluster, conn);
            size_t len = (size_t)kho_min(conn->out_len, STEP_BYTES);
            if (len == 0)
                continue;
            client_received(cluster->client, i, conn->out, len, cluster->now);
            conn->out_len -= len;
            memmove(conn->out, conn->out + len, conn->out_len);
        }
        client_tick(cluster->client, cluster->now);
        client_step_end(cluster->client, cluster->now);
        while ((op = client_next_op(cluster->client)) != NULL)
            fake_op(cluster, op);
        fake_collect_completions(cluster);
        cluster->now.mono_ns += STEP_MS * CLIENT_MS_NS;
    }
    assert_int_equal(page.done.done.status, 0);
    assert_int_equal(page.bytes, SIZE);
    assert_int_equal(cluster->nodes[0].reads + cluster->nodes[1].reads + cluster->nodes[2].reads,
                     1);
    fake_destroy(cluster);
    free(value);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_refused),
        cmocka_unit_test(test_write_back_refused),
        cmocka_unit_test(test_without_a_map),
        cmocka_unit_test(test_cancelled),
        cmocka_unit_test(test_forged_records),
        cmocka_unit_test(test_lost_values),
        cmocka_unit_test(test_damaged_partitions),
        cmocka_unit_test(test_damaged_and_down),
        cmocka_unit_test(test_nodes_differ),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_ranges),
        cmocka_unit_test(test_nodes_go_away),
        cmocka_unit_test(test_map_changes),
        cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_records_come_last),
        cmocka_unit_test(test_records_stall),
        cmocka_unit_test(test_many_deletes),
        cmocka_unit_test(test_slow_large_value),
        cmocka_unit_test(test_outdated_first_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
