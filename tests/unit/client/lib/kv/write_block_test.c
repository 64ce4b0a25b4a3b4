/* write_block_test.c: tests writes that are compressed together, once for all replicas, against
 * three in-memory nodes. */
#define FAKE_RECORDS 2560 /* three compression batches of the maximum size */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/kv/replica/write_block.h"

enum { COUNT = 120, VALUE = 300 };

/* One call of COUNT puts, with compressible or incompressible values. */
struct bulk_put {
    char keys[COUNT][8];
    uint8_t values[COUNT][VALUE];
    struct kho_item items[COUNT];
    struct fake_done done;
};

static void bulk_make(struct bulk_put *bulk, bool noise)
{
    struct kho_random random;
    kho_random_init(&random, 3);
    memset(&bulk->done, 0, sizeof bulk->done);
    for (int i = 0; i < COUNT; i++) {
        snprintf(bulk->keys[i], sizeof bulk->keys[i], "k%03d", i);
        for (int k = 0; k < VALUE; k++)
            bulk->values[i][k] =
                noise ? (uint8_t)kho_random_next(&random) : (uint8_t)('a' + (i + k) % 20);
        bulk->items[i] = (struct kho_item){
            .key = bulk->keys[i], .key_len = 4, .value = bulk->values[i], .value_len = VALUE};
    }
}

static void bulk_put(struct fake_cluster *cluster, struct bulk_put *bulk)
{
    kho_call_id call;
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", bulk->items, COUNT, 0,
                                    &bulk->done, cluster->now, &call),
                     0);
}

static uint32_t bulk_stored(struct fake_cluster *cluster, const struct bulk_put *bulk, int node)
{
    uint32_t stored = 0;
    for (int i = 0; i < COUNT; i++) {
        struct fake_record *r = fake_find(&cluster->nodes[node], 1, bulk->keys[i], 4);
        stored +=
            r != NULL && r->value_len == VALUE && memcmp(r->value, bulk->values[i], VALUE) == 0;
    }
    return stored;
}

static void applied(const struct bulk_put *bulk)
{
    assert_true(bulk->done.completed);
    assert_int_equal(bulk->done.done.status, 0);
    assert_int_equal(bulk->done.first.outcome, KHO_APPLIED);
}

/* A batch is compressed into blocks of similar size, and every node receives the same bytes. */
static void test_same_bytes_to_all(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static struct bulk_put bulk;
    bulk_make(&bulk, false);
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    bulk_put(cluster, &bulk);
    fake_run(cluster, 5000, NULL);
    applied(&bulk);
    for (int n = 0; n < FAKE_NODES; n++) {
        assert_int_equal(cluster->nodes[n].blocks, 3); /* 120 records of 352 bytes */
        assert_memory_equal(cluster->nodes[n].packed.bytes, cluster->nodes[0].packed.bytes, 16);
        assert_int_equal(bulk_stored(cluster, &bulk, n), COUNT);
    }
    fake_destroy(cluster);
}

/* Records that are incompressible, or too few for a block, are sent individually. */
static void test_not_worth_it(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static struct bulk_put bulk;
    bulk_make(&bulk, true);
    bulk_put(cluster, &bulk);
    fake_run(cluster, 5000, NULL);
    applied(&bulk);
    struct fake_done one =
        fake_call(cluster, CLIENT_PUT, "one", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa");
    assert_int_equal(one.first.outcome, KHO_APPLIED);
    for (int n = 0; n < FAKE_NODES; n++) {
        assert_int_equal(cluster->nodes[n].blocks, 0);
        assert_int_equal(bulk_stored(cluster, &bulk, n), COUNT);
    }
    fake_destroy(cluster);
}

/* A large value that is sent individually does not prevent blocks for the records after it. */
static void test_behind_a_large_one(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static struct bulk_put bulk;
    static uint8_t large[CLIENT_COMPRESS_MIN];
    bulk_make(&bulk, false);
    bulk.items[0].value = large;
    bulk.items[0].value_len = sizeof large;
    bulk_put(cluster, &bulk);
    fake_run(cluster, 5000, NULL);
    applied(&bulk);
    for (int n = 0; n < FAKE_NODES; n++) {
        assert_int_equal(cluster->nodes[n].blocks, 3);
        assert_int_equal(bulk_stored(cluster, &bulk, n), COUNT - 1);
    }
    fake_destroy(cluster);
}

/* Blocks are sent again after a broken connection, and to a node that returns after being down. */
static void test_again_after_a_break(void **state)
{
    (void)state;
    for (int steps = 0; steps < 12; steps++) {
        struct fake_cluster *cluster = fake_open();
        static struct bulk_put bulk;
        bulk_make(&bulk, false);
        fake_call(cluster, CLIENT_PUT, "warm", "up");
        fake_node_down(cluster, 2);
        bulk_put(cluster, &bulk);
        for (int i = 0; i < steps; i++)
            fake_step(cluster);
        fake_disconnect(cluster, steps % 2);
        fake_run(cluster, 1500, NULL);
        applied(&bulk);
        cluster->nodes[2].down = false;
        fake_run(cluster, 5000, NULL);
        for (int n = 0; n < FAKE_NODES; n++)
            assert_int_equal(bulk_stored(cluster, &bulk, n), COUNT);
        assert_true(cluster->nodes[2].blocks >= 3);
        fake_destroy(cluster);
    }
}

/* A record that gets a new ballot leaves its write block and is sent with the new ballot. */
static void test_new_version(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static struct bulk_put bulk;
    bulk_make(&bulk, false);
    for (int n = 0; n < FAKE_NODES; n++)
        cluster->nodes[n].write_status = KHO_ESTALE;
    bulk_put(cluster, &bulk);
    for (int i = 0; i < 40 && cluster->nodes[2].writes < COUNT; i++)
        fake_step(cluster);
    for (int n = 0; n < FAKE_NODES; n++)
        cluster->nodes[n].write_status = 0;
    fake_run(cluster, 5000, NULL);
    applied(&bulk);
    for (int n = 0; n < FAKE_NODES; n++) {
        assert_int_equal(bulk_stored(cluster, &bulk, n), COUNT);
        assert_true(cluster->nodes[n].blocks >= 3);
        assert_true(cluster->nodes[n].writes >= 2 * COUNT);
    }
    fake_destroy(cluster);
}

/* Destroying the client at any step of a call leaks nothing. */
static void test_destroyed_in_the_middle(void **state)
{
    (void)state;
    for (int steps = 0; steps < 25; steps++) {
        struct fake_cluster *cluster = fake_open();
        static struct bulk_put bulk;
        bulk_make(&bulk, false);
        bulk_put(cluster, &bulk);
        for (int i = 0; i < steps; i++)
            fake_step(cluster);
        fake_destroy(cluster); /* asserts that all memory was freed */
    }
}

/* Whichever allocation fails, alone or with all later ones, the call ends and nothing leaks. */
static void test_failing_allocations(void **state)
{
    (void)state;
    for (int on = 0; on < 2; on++) {
        bool over = false;
        for (uint64_t n = 1; !over; n++) {
            struct fake_cluster *cluster = fake_open();
            static struct bulk_put bulk;
            kho_call_id call;
            bulk_make(&bulk, false);
            fake_call(cluster, CLIENT_PUT, "warm", "up");
            cluster->fail_at = cluster->allocations + n;
            cluster->fail_on = on == 1;
            int taken = client_records(cluster->client, CLIENT_PUT, "people", bulk.items, COUNT,
                                       3000, &bulk.done, cluster->now, &call);
            assert_true(taken == 0 || taken == -ENOMEM);
            fake_run(cluster, 4000, taken == 0 ? &bulk.done : NULL);
            assert_int_equal(bulk.done.completed, taken == 0);
            over = cluster->allocations < cluster->fail_at;
            fake_destroy(cluster);
        }
    }
}

/* Every record is stored intact if more records wait than fit in one frame of blocks. Some of the
 * values are large, and some are incompressible. */
static void test_more_than_a_frame(void **state)
{
    enum { MUCH = 900, LARGE = 3000 };
    (void)state;
    static char keys[MUCH][8];
    static uint8_t values[MUCH][LARGE];
    static struct kho_item items[MUCH];
    struct fake_cluster *cluster = fake_open();
    struct fake_done done = {0};
    kho_call_id call;
    for (int i = 0; i < MUCH; i++) {
        size_t len = i % 7 == 0 ? LARGE : 500;
        snprintf(keys[i], sizeof keys[i], "m%04d", i);
        for (size_t k = 0; k < len; k++)
            values[i][k] = (uint8_t)('a' + (size_t)i % 9 + k % 20);
        if (i % 14 == 0)
            fake_random_bytes(values[i], len, (uint64_t)i);
        items[i] =
            (struct kho_item){.key = keys[i], .key_len = 5, .value = values[i], .value_len = len};
    }
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", items, MUCH, 0, &done,
                                    cluster->now, &call),
                     0);
    fake_run(cluster, 20000, NULL);
    assert_true(done.completed);
    assert_int_equal(done.done.status, 0);
    for (int n = 0; n < FAKE_NODES; n++) {
        uint32_t stored = 0;
        for (int i = 0; i < MUCH; i++) {
            struct fake_record *r = fake_find(&cluster->nodes[n], 1, keys[i], 5);
            stored += r != NULL && r->value_len == items[i].value_len &&
                      memcmp(r->value, values[i], r->value_len) == 0;
        }
        assert_int_equal(stored, MUCH);
        assert_true(cluster->nodes[n].blocks > 10);
    }
    fake_destroy(cluster);
}

static void expect_batches(int calls, uint32_t batch_bytes)
{
    enum { CALLS_MAX = 20 };
    static struct bulk_put bulks[CALLS_MAX];
    uint32_t records = batch_bytes / (KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + 4 + VALUE);
    struct fake_cluster *cluster = fake_open();
    uint64_t most = 0;
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    for (int c = 0; c < calls; c++) {
        bulk_make(&bulks[c], false);
        for (int i = 0; i < COUNT; i++)
            bulks[c].keys[i][0] = (char)('a' + c);
        bulk_put(cluster, &bulks[c]);
    }
    for (int step = 0; step < 40; step++) {
        uint64_t before = cluster->nodes[0].writes;
        fake_step(cluster);
        most = kho_max(most, cluster->nodes[0].writes - before);
    }
    assert_in_range(most, records * 3 / 4, records);
    for (int c = 0; c < calls; c++) {
        applied(&bulks[c]);
        for (int n = 0; n < FAKE_NODES; n++)
            assert_int_equal(bulk_stored(cluster, &bulks[c], n), COUNT);
    }
    fake_destroy(cluster);
}

/* If many calls are submitted together, the client compresses and sends one batch of their records
 * per step, without waiting for a timer. A batch holds a third of the bytes in flight, but at least
 * COMPRESSION_BATCH_MIN and at most COMPRESSION_BATCH_MAX. */
static void test_one_batch_per_step(void **state)
{
    (void)state;
    expect_batches(4, COMPRESSION_BATCH_MIN);
    expect_batches(12, 12 * COUNT * (4 + VALUE) / 3);
    expect_batches(20, COMPRESSION_BATCH_MAX);
}

/* Opens a cluster in which the collection "events" has two replicas instead of three. */
static struct fake_cluster *open_with_two_replicas(void)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    cluster->two_replicas = true;
    for (int n = 0; n < FAKE_NODES; n++)
        fake_node_map(cluster, n, 2);
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    return cluster;
}

/* While a slow node delays some PREPAREs of a call, the call's other writes wait. They are sent
 * when the node responds, when another call has finished its queries, or after 10 ms. */
static void test_writes_wait_for_their_call(void **state)
{
    enum { RESPONSE, OTHER_CALL, TIMEOUT, CAUSES };
    enum { OTHERS = 4 };
    (void)state;
    for (int cause = 0; cause < CAUSES; cause++) {
        struct fake_cluster *cluster = open_with_two_replicas();
        static struct bulk_put bulk;
        kho_call_id call;
        bulk_make(&bulk, false);
        fake_run(cluster, 100, NULL);
        uint32_t writes = cluster->nodes[0].writes;
        cluster->nodes[2].delay_ns = (cause == RESPONSE ? 6 : 100) * CLIENT_MS_NS;
        assert_int_equal(client_records(cluster->client, CLIENT_PUT, "events", bulk.items, COUNT, 0,
                                        &bulk.done, cluster->now, &call),
                         0);
        fake_run(cluster, 5, NULL);
        assert_int_equal(cluster->nodes[0].writes, writes);
        struct fake_done others[OTHERS];
        for (int i = 0; cause == OTHER_CALL && i < OTHERS; i++)
            fake_submit(cluster, CLIENT_PUT, "events", (char[]){(char)('a' + i), 0}, "v", NULL, 0,
                        &others[i]);
        fake_run(cluster, cause == TIMEOUT ? 6 : 2, NULL);
        assert_true(cluster->nodes[0].writes > writes + OTHERS);
        fake_run(cluster, 5000, &bulk.done);
        applied(&bulk);
        fake_destroy(cluster);
    }
}

/* Records with different replica sets never share a block, so each node receives only its own
 * records. One of the two collections has two replicas instead of three. */
static void test_other_replicas(void **state)
{
    (void)state;
    struct fake_cluster *cluster = open_with_two_replicas();
    static struct bulk_put people, events;
    kho_call_id call;
    bulk_make(&people, false);
    bulk_make(&events, false);
    bulk_put(cluster, &people);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "events", events.items, COUNT, 0,
                                    &events.done, cluster->now, &call),
                     0);
    fake_run(cluster, 5000, NULL);
    applied(&people);
    applied(&events);
    uint32_t stored = 0, blocks = 0;
    for (int n = 0; n < FAKE_NODES; n++) {
        assert_int_equal(bulk_stored(cluster, &people, n), COUNT);
        for (int i = 0; i < COUNT; i++)
            stored += fake_find(&cluster->nodes[n], 2, events.keys[i], 4) != NULL;
        blocks += cluster->nodes[n].blocks;
    }
    assert_int_equal(stored, 2 * COUNT);
    assert_true(blocks > 0);
    /* With two replicas, both a write and a read need both of them. */
    fake_node_down(cluster, 1);
    struct fake_done done;
    uint32_t refused = 0;
    for (int i = 0; i < 12; i++) {
        fake_submit(cluster, CLIENT_GET, "events", events.keys[i], NULL, NULL, 1000, &done);
        fake_run(cluster, 3000, &done);
        assert_true(done.completed);
        bool read = done.first.status == 0;
        fake_submit(cluster, CLIENT_PUT, "events", events.keys[i], "new", NULL, 1000, &done);
        fake_run(cluster, 3000, &done);
        assert_true(done.completed);
        assert_int_equal(done.first.outcome == KHO_APPLIED, read);
        refused += !read;
    }
    assert_in_range(refused, 1, 11);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_same_bytes_to_all),
        cmocka_unit_test(test_not_worth_it),
        cmocka_unit_test(test_again_after_a_break),
        cmocka_unit_test(test_new_version),
        cmocka_unit_test(test_destroyed_in_the_middle),
        cmocka_unit_test(test_failing_allocations),
        cmocka_unit_test(test_more_than_a_frame),
        cmocka_unit_test(test_other_replicas),
        cmocka_unit_test(test_one_batch_per_step),
        cmocka_unit_test(test_behind_a_large_one),
        cmocka_unit_test(test_writes_wait_for_their_call),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
