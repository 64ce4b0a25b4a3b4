/* write_test.c: tests put, get, stat, delete and append, writes while one replica is down, and the
 * client's memory bounds. */
#include "tests/lib/client/fake_cluster.h"

/* A record is read back with its hash and version, is described by stat, and is gone after a
 * delete. */
static void test_put_get_stat_del(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "an", "Nguyen Van An");
    fake_assert_succeeded(&put);
    assert_int_equal(put.first.status, 0);
    assert_int_equal(put.first.outcome, KHO_APPLIED);
    /* The version counter comes from the lowest of the nodes' clocks, not from the client's clock.
     */
    assert_true(put.first.version.counter >= version_counter_at(1700000000000));
    struct fake_done get = fake_call(cluster, CLIENT_GET, "an", NULL);
    assert_int_equal(get.first.status, 0);
    assert_int_equal(get.first.value_len, 13);
    assert_memory_equal(get.first_value, "Nguyen Van An", 13);
    assert_int_equal(get.first.version.counter, put.first.version.counter);
    struct kho_id hash = content_hash("Nguyen Van An", 13);
    assert_memory_equal(get.first.hash, hash.bytes, 16);
    struct fake_done stat = fake_call(cluster, CLIENT_STAT, "an", NULL);
    assert_int_equal(stat.first.status, 0);
    assert_int_equal(stat.first.value_len, 13);
    assert_null(stat.first.value);
    assert_memory_equal(stat.first.hash, hash.bytes, 16);
    struct fake_done del = fake_call(cluster, CLIENT_DEL, "an", NULL);
    assert_int_equal(del.first.status, 0);
    assert_true(del.first.version.counter > put.first.version.counter);
    get = fake_call(cluster, CLIENT_GET, "an", NULL);
    assert_int_equal(get.first.status, KHO_ENOTFOUND);
    assert_int_equal(get.first.version.counter, del.first.version.counter);
    get = fake_call(cluster, CLIENT_GET, "nobody", NULL);
    assert_int_equal(get.first.status, KHO_ENOTFOUND);
    assert_int_equal(get.first.version.counter, 0);
    fake_destroy(cluster);
}

static uint8_t appended_key[16];

/* Copies the key that an append generated, while the call's results are still valid. */
static void save_appended_key(struct fake_done *append)
{
    const struct kho_result *result = &append->done.records.results[0];
    assert_int_equal(result->status, 0);
    assert_int_equal(result->key_len, sizeof appended_key);
    memcpy(appended_key, result->key, sizeof appended_key);
}

/* An append generates its key, and needs no promises once the client knows the nodes' times. A get
 * of that key returns the appended value and version. */
static void test_append(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "warm", "up");
    uint32_t queries = cluster->nodes[0].probes + cluster->nodes[0].prepares;
    struct fake_done append, get = {0};
    fake_submit(cluster, CLIENT_APPEND, "people", NULL, "event", NULL, 0, &append);
    append.listed = save_appended_key;
    fake_run(cluster, 60000, &append);
    fake_assert_succeeded(&append);
    assert_int_equal(append.first.status, 0);
    assert_int_equal(append.first.key_len, 16);
    assert_int_equal(cluster->nodes[0].probes + cluster->nodes[0].prepares, queries);
    assert_true(append.first.version.counter >= version_counter_at(1700000000000));
    /* The key may contain zero bytes, so fake_call() cannot take it. */
    struct kho_item item = {.key = appended_key, .key_len = sizeof appended_key};
    kho_call_id call;
    assert_int_equal(client_records(cluster->client, CLIENT_GET, "people", &item, 1, 0, &get,
                                    cluster->now, &call),
                     0);
    fake_run(cluster, 60000, &get);
    fake_assert_succeeded(&get);
    assert_int_equal(get.first.status, 0);
    assert_int_equal(get.first.value_len, 5);
    assert_memory_equal(get.first_value, "event", 5);
    assert_int_equal(get.first.version.counter, append.first.version.counter);
    fake_destroy(cluster);
}

/* Invalid arguments are refused at submission with a specific error code, and have no effect. */
static void test_submission_errors(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    static char big[2000];
    kho_call_id call = 0;
    struct kho_item item = {.key = big, .key_len = 1025};
    assert_int_equal(client_records(cluster->client, CLIENT_GET, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EKEYSIZE);
    item.key_len = 0;
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EKEYSIZE);
    item.key_len = 3;
    item.value = big;
    item.value_len = KHO_VALUE_MAX + 1;
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EVALUESIZE);
    item.value_len = 4;
    assert_int_equal(client_records(cluster->client, CLIENT_APPEND, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EKEYSIZE);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "Peo ple", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_ECOLLECTIONNAME);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 0, 0, NULL,
                                    cluster->now, &call),
                     -EINVAL);
    assert_int_equal(call, 0);
    assert_int_equal(client_inflight_bytes(cluster->client), 0);
    struct fake_done done;
    fake_submit(cluster, CLIENT_PUT, "nowhere", "k", "v", NULL, 0, &done);
    fake_run(cluster, 5000, &done);
    assert_int_equal(done.first.status, KHO_ENOCOLLECTION);
    assert_int_equal(done.first.outcome, KHO_NOT_APPLIED);
    struct client_options options = fake_options(cluster);
    struct client *other = NULL;
    static const char *const bad[] = {"",       "[::1",       "host:",    ":7000",
                                      "host:0", "host:65536", "host:70x", ","};
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        options.cluster = bad[i];
        assert_int_equal(client_create(&options, 1, cluster->now, &other), -EINVAL);
        assert_null(other);
    }
    fake_destroy(cluster);
}

/* With one node down, the other two apply a write. The write reaches the third node when it
 * returns, and a flush waits for that. */
static void test_applied_at_two_of_three(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done flush = {0};
    kho_call_id call;
    fake_node_down(cluster, 2);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "v");
    assert_int_equal(put.first.status, 0);
    assert_int_equal(fake_holders(cluster, "k", "v"), 2);
    client_flush(cluster->client, 0, &flush, cluster->now, &call);
    fake_run(cluster, 300, NULL);
    assert_false(flush.completed);
    cluster->nodes[2].down = false;
    fake_run(cluster, 5000, &flush);
    fake_assert_succeeded(&flush);
    assert_int_equal(fake_holders(cluster, "k", "v"), 3);
    fake_destroy(cluster);
}

/* If a lagging replica stays down until the deadline, the write remains applied, and one flush
 * reports that the replica missed it. */
static void test_flush_reports_missed_write(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done flush = {0}, again = {0};
    kho_call_id call;
    fake_node_down(cluster, 1);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "v");
    assert_int_equal(put.first.status, 0);
    client_flush(cluster->client, 20000, &flush, cluster->now, &call);
    fake_run(cluster, 30000, &flush);
    assert_true(flush.completed);
    assert_int_equal(flush.done.status, KHO_EUNAVAILABLE);
    client_flush(cluster->client, 0, &again, cluster->now, &call);
    fake_run(cluster, 1000, &again);
    fake_assert_succeeded(&again);
    fake_destroy(cluster);
}

/* Two concurrent flushes both report a missed write, because each caller has a write that some
 * replica lacks. */
static void test_both_flushes_report(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done flushes[2] = {0};
    kho_call_id call;
    fake_node_down(cluster, 1);
    for (int i = 0; i < 2; i++) {
        struct fake_done put = fake_call(cluster, CLIENT_PUT, i == 0 ? "k" : "l", "v");
        assert_int_equal(put.first.status, 0);
        client_flush(cluster->client, 20000, &flushes[i], cluster->now, &call);
    }
    fake_run(cluster, 30000, NULL);
    for (int i = 0; i < 2; i++) {
        assert_true(flushes[i].completed);
        assert_int_equal(flushes[i].done.status, KHO_EUNAVAILABLE);
    }
    fake_destroy(cluster);
}

/* A single call is retained for a lagging replica even if it exceeds retained_bytes_max. */
static void test_large_call_is_retained(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct fake_done flush = {0};
    kho_call_id call;
    char value[300];
    options.retained_bytes_max = 100;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    memset(value, 'x', sizeof value - 1);
    value[sizeof value - 1] = '\0';
    fake_node_down(cluster, 0);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", value);
    assert_int_equal(put.first.status, 0);
    cluster->nodes[0].down = false;
    client_flush(cluster->client, 0, &flush, cluster->now, &call);
    fake_run(cluster, 9000, &flush);
    fake_assert_succeeded(&flush);
    assert_int_equal(fake_holders(cluster, "k", value), 3);
    fake_destroy(cluster);
}

/* The capacity callback runs only when the refused call would fit. */
static void test_capacity_for_refused_call(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct fake_done small, capacity = {0};
    kho_call_id call;
    static const char large[900];
    struct kho_item item = {.key = "l", .key_len = 1, .value = large, .value_len = sizeof large};
    options.inflight_bytes_max = 1000;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_GET, "k", NULL);
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);
    char value[200];
    memset(value, 'x', sizeof value - 1);
    value[sizeof value - 1] = '\0';
    fake_submit(cluster, CLIENT_PUT, "people", "k", value, NULL, 0, &small);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EBUSY);
    client_on_capacity(cluster->client, &capacity);
    fake_run(cluster, 500, NULL);
    assert_false(small.completed);
    assert_false(capacity.completed);
    cluster->nodes[1].down = cluster->nodes[2].down = false;
    fake_run(cluster, 5000, &capacity);
    assert_true(small.completed);
    assert_true(capacity.completed);
    fake_destroy(cluster);
}

/* Retained values are bounded. Beyond the bound the oldest are dropped, and a flush reports
 * that. */
static void test_retained_values_are_bounded(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    char key[16], value[200];
    options.retained_bytes_max = 1000;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_node_down(cluster, 0);
    memset(value, 'x', sizeof value - 1);
    value[sizeof value - 1] = '\0';
    for (int i = 0; i < 20; i++) {
        snprintf(key, sizeof key, "key%d", i);
        struct fake_done put = fake_call(cluster, CLIENT_PUT, key, value);
        assert_int_equal(put.first.status, 0);
        assert_true(cluster->client->retained_bytes <= 1000);
    }
    assert_true(cluster->client->retained_bytes > 500);
    cluster->nodes[0].down = false;
    struct fake_done flush = {0};
    kho_call_id call;
    client_flush(cluster->client, 0, &flush, cluster->now, &call);
    fake_run(cluster, 9000, &flush);
    assert_int_equal(flush.done.status, KHO_EUNAVAILABLE);
    assert_int_equal(fake_holders(cluster, "key0", value), 2);
    assert_int_equal(fake_holders(cluster, "key19", value), 3);
    fake_destroy(cluster);
}

/* A batch of records of many sizes is written and read back. A call over the in-flight limit is
 * refused, and the capacity callback runs once it would fit. */
static void test_batches_and_capacity(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    options.inflight_bytes_max = 20000;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    static struct kho_item items[300];
    static char keys[300][8], values[300][400];
    struct fake_done put = {0}, get = {0}, capacity = {0};
    kho_call_id call;
    for (int i = 0; i < 300; i++) {
        snprintf(keys[i], sizeof keys[i], "k%d", i);
        memset(values[i], 'a' + i % 26, sizeof values[i]);
        items[i] = (struct kho_item){
            .key = keys[i], .key_len = strlen(keys[i]), .value = values[i], .value_len = (size_t)i};
    }
    /* The call exceeds the limit, but it is accepted because nothing else is in flight. */
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", items, 300, 0, &put,
                                    cluster->now, &call),
                     0);
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people", items, 1, 0, &put,
                                    cluster->now, &call),
                     KHO_EBUSY);
    client_on_capacity(cluster->client, &capacity);
    fake_run(cluster, 5000, &put);
    fake_run(cluster, 5000, &capacity);
    assert_true(capacity.completed);
    assert_int_equal(capacity.done.verb, CLIENT_CAPACITY);
    assert_int_equal(put.done.records.count, 300);
    assert_int_equal(client_inflight_bytes(cluster->client), 0);
    assert_int_equal(client_records(cluster->client, CLIENT_GET, "people", items, 300, 0, &get,
                                    cluster->now, &call),
                     0);
    struct client_done done = {0};
    for (int i = 0; i < 1000 && !get.completed; i++) {
        struct client_op *op;
        for (int k = 0; k < FAKE_CONNS; k++) {
            if (cluster->conns[k].open)
                fake_work(cluster, &cluster->conns[k]);
            fake_deliver(cluster, k);
        }
        client_step_end(cluster->client, cluster->now);
        while ((op = client_next_op(cluster->client)) != NULL)
            fake_op(cluster, op);
        get.completed = client_next_done(cluster->client, &done);
    }
    assert_true(get.completed);
    for (int i = 0; i < 300; i++) {
        assert_int_equal(done.records.results[i].status, 0);
        assert_int_equal(done.records.results[i].value_len, i);
        if (i > 0)
            assert_memory_equal(done.records.results[i].value, values[i], (size_t)i);
    }
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_put_get_stat_del),
        cmocka_unit_test(test_append),
        cmocka_unit_test(test_submission_errors),
        cmocka_unit_test(test_applied_at_two_of_three),
        cmocka_unit_test(test_flush_reports_missed_write),
        cmocka_unit_test(test_both_flushes_report),
        cmocka_unit_test(test_large_call_is_retained),
        cmocka_unit_test(test_capacity_for_refused_call),
        cmocka_unit_test(test_retained_values_are_bounded),
        cmocka_unit_test(test_batches_and_capacity),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
