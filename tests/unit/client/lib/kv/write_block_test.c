/* write_block_test.c: tests what each step of a client does with its write blocks. */
#define FAKE_RECORDS 2560 /* three compression batches of the maximum size */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/kv/replica/write_block.h"

enum { COUNT = 120, VALUE = 300 };

/* One call of COUNT puts, with compressible values. */
struct bulk_put {
    char keys[COUNT][8];
    uint8_t values[COUNT][VALUE];
    struct kho_item items[COUNT];
    struct fake_done done;
};

static void bulk_make(struct bulk_put *bulk)
{
    memset(&bulk->done, 0, sizeof bulk->done);
    for (int i = 0; i < COUNT; i++) {
        snprintf(bulk->keys[i], sizeof bulk->keys[i], "k%03d", i);
        for (int k = 0; k < VALUE; k++)
            bulk->values[i][k] = (uint8_t)('a' + (i + k) % 20);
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

/* A record that gets a new ballot leaves its write block and is sent with the new ballot. */
static void test_new_version(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static struct bulk_put bulk;
    bulk_make(&bulk);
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

static void expect_batches(int calls, uint32_t batch_bytes)
{
    enum { CALLS_MAX = 20 };
    static struct bulk_put bulks[CALLS_MAX];
    uint32_t records = batch_bytes / (KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + 4 + VALUE);
    struct fake_cluster *cluster = fake_open();
    uint64_t most = 0;
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    for (int c = 0; c < calls; c++) {
        bulk_make(&bulks[c]);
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

static void fill_with_noise(uint8_t *to, size_t len)
{
    struct kho_random random;
    kho_random_init(&random, 1);
    for (size_t i = 0; i < len; i++)
        to[i] = (uint8_t)kho_random_next(&random);
}

/* Puts a bulk, and returns the number of blocks in which it has reached a node. */
static uint32_t blocks_of(struct fake_cluster *cluster, bool is_noise)
{
    static struct bulk_put bulk;
    uint32_t before = cluster->nodes[0].blocks;
    bulk_make(&bulk);
    if (is_noise)
        fill_with_noise((uint8_t *)bulk.values, sizeof bulk.values);
    bulk_put(cluster, &bulk);
    fake_run(cluster, 100, NULL);
    applied(&bulk);
    assert_int_equal(bulk_stored(cluster, &bulk, 0), COUNT);
    return cluster->nodes[0].blocks - before;
}

/* After a run of blocks that did not compress, the client tries only samples, until one does. */
static void test_blocks_are_sampled(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    const uint32_t blocks = blocks_of(cluster, false);
    assert_in_range(blocks, 3, 4);
    for (uint32_t failed = 0; failed <= COMPRESSION_SAMPLE_INTERVAL; failed += blocks)
        blocks_of(cluster, true);

    assert_int_equal(blocks_of(cluster, false), 0);
    for (uint32_t missed = blocks; missed < COMPRESSION_SAMPLE_INTERVAL; missed += blocks)
        blocks_of(cluster, false);
    assert_int_equal(blocks_of(cluster, false), blocks);
    fake_destroy(cluster);
}

/* Puts one value, and returns true if it has reached a node compressed. */
static bool is_compressed(struct fake_cluster *cluster, size_t len, bool is_noise)
{
    static uint8_t value[COMPRESSION_RUN_BYTES_MAX + 1];
    const struct kho_item item = {.key = "k", .key_len = 1, .value = value, .value_len = len};
    struct fake_done done = {};
    kho_call_id call;
    memset(value, 'a', len);
    if (is_noise)
        fill_with_noise(value, len);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 0, &done,
                                    cluster->now, &call),
                     0);
    fake_run(cluster, 100, NULL);
    assert_true(done.completed && done.done.status == 0);
    return fake_find(&cluster->nodes[0], 1, "k", 1)->codec != KHO_CODEC_NONE;
}

/* The same holds for single values, but a large one is always tried, and so are blocks. */
static void test_values_are_sampled(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    for (uint32_t i = 0; i <= COMPRESSION_SAMPLE_INTERVAL; i++)
        assert_false(is_compressed(cluster, CLIENT_COMPRESS_MIN, true));
    assert_true(is_compressed(cluster, COMPRESSION_RUN_BYTES_MAX + 1, false));
    assert_true(blocks_of(cluster, false) > 0);

    for (uint32_t i = 1; i < 2 * COMPRESSION_SAMPLE_INTERVAL; i++)
        assert_int_equal(is_compressed(cluster, CLIENT_COMPRESS_MIN, false),
                         i >= COMPRESSION_SAMPLE_INTERVAL);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_new_version),
        cmocka_unit_test(test_one_batch_per_step),
        cmocka_unit_test(test_blocks_are_sampled),
        cmocka_unit_test(test_values_are_sampled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
