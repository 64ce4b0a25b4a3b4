/* list_test.c: tests listings with replicas that forge records, stall or report damage. */
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/base/quantities.h>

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
    cluster->nodes[1].delay_ns = 20 * MS_NS;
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_forged_records),     cmocka_unit_test(test_lost_values),
        cmocka_unit_test(test_damaged_partitions), cmocka_unit_test(test_damaged_and_down),
        cmocka_unit_test(test_large_values),       cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_records_stall),      cmocka_unit_test(test_outdated_first_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
