/* submission_test.c: tests which calls a client accepts, and the memory that they take. */
#include "tests/lib/client/fake_cluster.h"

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
    struct client_options options = fake_options(cluster);
    struct client *other = NULL;
    static const char *const bad[] = {"",       "[::1",       "host:",    ":7000",
                                      "host:0", "host:65536", "host:70x", ","};
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        options.cluster = bad[i];
        assert_int_equal(client_create(&options, 1, cluster->now, &other), -EINVAL);
        assert_null(other);
    }
    options = fake_options(cluster);
    options.zone = "a-zone-with-a-name-of-33-letters.";
    assert_int_equal(client_create(&options, 1, cluster->now, &other), -EINVAL);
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
    assert_true(capacity.completed && capacity.done.verb == CLIENT_CAPACITY);
    assert_int_equal(client_inflight_bytes(cluster->client), 0);
    /* A call over the limit is accepted if nothing else is in flight. */
    assert_int_equal(client_records(cluster->client, CLIENT_PUT, "people",
                                    (struct kho_item[]){item, item}, 2, 0, NULL, cluster->now,
                                    &call),
                     0);
    fake_destroy(cluster);
}

/* A delete that its own limit has refused is told of capacity, although a put fills the other. */
static void test_capacity_for_deletes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct fake_done put, deleted, capacity = {0};
    kho_call_id call;
    options.inflight_bytes_max = 10;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_GET, "k", NULL);
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);

    const struct kho_item item = {.key = "second", .key_len = 6};
    fake_submit(cluster, CLIENT_PUT, "people", "k", "a long value", NULL, 0, &put);
    fake_submit(cluster, CLIENT_DEL, "people", "first", NULL, NULL, 100, &deleted);
    assert_int_equal(client_records(cluster->client, CLIENT_DEL, "people", &item, 1, 0, NULL,
                                    cluster->now, &call),
                     KHO_EBUSY);
    client_on_capacity(cluster->client, &capacity);
    fake_run(cluster, 50, NULL);
    assert_false(capacity.completed);

    fake_run(cluster, 200, NULL);
    assert_true(deleted.completed && capacity.completed);
    assert_false(put.completed);
    fake_destroy(cluster);
}

static void expect_one_text(struct fake_done *done)
{
    const struct kho_result *results = done->done.records.results;
    for (size_t i = 0; i < done->done.records.count; i++)
        assert_ptr_equal(results[i].detail, results[0].detail);
}

/* The records of the largest batch share one text, although their partitions list the replicas in
 * different orders. */
static void test_batch_shares_text(void **state)
{
    (void)state;
    enum { COUNT = 65536 };
    static uint32_t keys[COUNT];
    static struct kho_item items[COUNT];
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done = {.listed = expect_one_text};
    kho_call_id call;
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);
    fake_run(cluster, 3000, NULL);
    for (uint32_t i = 0; i < COUNT; i++) {
        keys[i] = i;
        items[i] = (struct kho_item){.key = &keys[i], .key_len = sizeof keys[i]};
    }
    uint64_t allocations = cluster->allocations;
    assert_int_equal(client_records(cluster->client, CLIENT_GET, "people", items, COUNT, 0, &done,
                                    cluster->now, &call),
                     0);
    assert_in_range(cluster->allocations - allocations, 1, 4);
    fake_run(cluster, 1000, &done);
    assert_non_null(strstr(done.first_detail, "Connection refused"));
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_submission_errors),
        cmocka_unit_test(test_capacity_for_refused_call),
        cmocka_unit_test(test_capacity_for_deletes),
        cmocka_unit_test(test_batch_shares_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
