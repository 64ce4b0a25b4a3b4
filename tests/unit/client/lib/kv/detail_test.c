/* detail_test.c: tests that the result of a failed record names the nodes to blame, and no others.
 */
#include "tests/lib/client/fake_cluster.h"

#define B_AND_C(cause) "node b at node-b:7001: " cause "; node c at node-c:7002: " cause

static void expect(struct fake_cluster *cluster, enum client_verb verb, uint32_t deadline_ms,
                   int status, const char *detail)
{
    struct fake_done done;
    fake_submit(cluster, verb, "people", verb == CLIENT_APPEND ? NULL : "k", "v", NULL, deadline_ms,
                &done);
    fake_run(cluster, 60000, &done);
    assert_int_equal(done.first.status, status);
    assert_string_equal(done.first_detail, detail);
}

/* Success, an absent key and an unknown collection have no detail, even while a node is down. */
static void test_nobody_to_blame(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done;
    fake_node_down(cluster, 2);
    fake_run(cluster, 3000, NULL);
    assert_null(fake_call(cluster, CLIENT_PUT, "k", "v").first.detail);
    assert_null(fake_call(cluster, CLIENT_GET, "absent", NULL).first.detail);
    fake_submit(cluster, CLIENT_GET, "absent", "k", NULL, NULL, 0, &done);
    fake_run(cluster, 60000, &done);
    assert_int_equal(done.first.status, KHO_ENOCOLLECTION);
    assert_null(done.first.detail);
    fake_destroy(cluster);
}

/* Every verb names the unreachable nodes. The healthy node is not named, although a call that fails
 * at once has no response from it either. */
static void test_unreachable(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    fake_node_down(cluster, 1);
    cluster->nodes[2].mute = true;
    const char *detail = "node b at node-b:7001: Connection refused; "
                         "node c at node-c:7002: no response";
    expect(cluster, CLIENT_GET, 0, KHO_EDEADLINE, detail);
    fake_node_down(cluster, 2);
    detail = B_AND_C("Connection refused");
    expect(cluster, CLIENT_GET, 0, KHO_EUNAVAILABLE, detail);
    for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_STAT; verb++)
        expect(cluster, verb, 0, KHO_EUNAVAILABLE, detail);
    fake_destroy(cluster);
}

/* A missed deadline names the nodes that were awaited, in each phase of a call. */
static void test_deadline(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done first, unknown;
    cluster->nodes[1].lose_acks = cluster->nodes[2].lose_acks = true;
    expect(cluster, CLIENT_PUT, 100, KHO_EINDOUBT, B_AND_C("no response"));
    cluster->nodes[1].mute = cluster->nodes[2].mute = true;
    expect(cluster, CLIENT_PUT, 100, KHO_EDEADLINE, B_AND_C("no response"));
    expect(cluster, CLIENT_GET, 100, KHO_EDEADLINE, B_AND_C("no response"));

    fake_submit(cluster, CLIENT_GET, "absent", "k", NULL, NULL, 100, &unknown);
    fake_run(cluster, 1000, &unknown);
    assert_string_equal(unknown.first_detail, B_AND_C("no response"));

    kho_call_id call = fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 1000, &first);
    expect(cluster, CLIENT_PUT, 100, KHO_EDEADLINE,
           "an earlier write to the same key had not ended");
    client_cancel(cluster->client, call, cluster->now);
    fake_run(cluster, 1000, &first);
    assert_string_equal(first.first_detail, B_AND_C("no response"));
    fake_destroy(cluster);
}

/* Each node's own refusal is named, also if it is temporary or concerns a read repair. */
static void test_refusals(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    const char *detail =
        "node b at node-b:7001: the node's disk has only its reserved space left; "
        "node c at node-c:7002: the node has reached its memory limit and refuses new keys";
    cluster->nodes[1].write_status = KHO_ENOSPACE;
    cluster->nodes[2].write_status = KHO_EFULL;
    expect(cluster, CLIENT_PUT, 0, KHO_EINDOUBT, detail);
    cluster->nodes[1].write_status = cluster->nodes[2].write_status = KHO_EBUSY;
    expect(cluster, CLIENT_PUT, 100, KHO_EINDOUBT,
           B_AND_C("the node is too busy to accept the request"));

    cluster->nodes[1].write_status = KHO_ENOSPACE;
    fake_node_down(cluster, 2);
    expect(cluster, CLIENT_GET, 0, KHO_ENOSPACE,
           "node b at node-b:7001: the node's disk has only its reserved space left; "
           "node c at node-c:7002: Connection refused");
    fake_destroy(cluster);
}

/* Replicas that cannot vote or cannot supply the value are named as damaged. */
static void test_damage(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    const char *detail = B_AND_C("the replica is damaged and may have lost the record");
    cluster->nodes[1].suspect = cluster->nodes[2].unknown = true;
    expect(cluster, CLIENT_PUT, 0, KHO_EUNAVAILABLE, detail);
    expect(cluster, CLIENT_GET, 0, KHO_EDAMAGED, detail);
    cluster->nodes[1].suspect = cluster->nodes[2].unknown = false;
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].values_lost = true;
    expect(cluster, CLIENT_GET, 0, KHO_EDAMAGED,
           "node a at node-a:7000: a replica is damaged; " B_AND_C("a replica is damaged"));
    fake_destroy(cluster);
}

/* A client without a map names its seeds. */
static void test_seeds(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    const char *detail = "seed node-a:7000: Connection refused; seed node-b:7001: no response; "
                         "seed node-c:7002: Connection refused";
    cluster->nodes[0].down = cluster->nodes[1].mute = cluster->nodes[2].down = true;
    expect(cluster, CLIENT_PUT, 100, KHO_EDEADLINE, detail);
    fake_node_down(cluster, 1);
    detail = "seed node-a:7000: Connection refused; seed node-b:7001: Connection refused; "
             "seed node-c:7002: Connection refused";
    expect(cluster, CLIENT_GET, 0, KHO_EUNAVAILABLE, detail);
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
    assert_string_equal(done.first_detail, B_AND_C("Connection refused"));
    fake_destroy(cluster);
}

/* If there is no memory for the text, the record fails as usual but has no detail. */
static void test_no_memory(void **state)
{
    (void)state;
    static char value[4096]; /* leaves no spare bytes in the call's own allocation */
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done;
    memset(value, 'v', sizeof value - 1);
    cluster->nodes[1].mute = cluster->nodes[2].mute = true;
    fake_submit(cluster, CLIENT_PUT, "people", "k", value, NULL, 100, &done);
    fake_run(cluster, 50, NULL);
    cluster->fail_at = cluster->allocations + 1;
    fake_run(cluster, 1000, &done);
    assert_int_equal(done.first.status, KHO_EDEADLINE);
    assert_null(done.first.detail);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nobody_to_blame),
        cmocka_unit_test(test_unreachable),
        cmocka_unit_test(test_deadline),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_damage),
        cmocka_unit_test(test_seeds),
        cmocka_unit_test(test_batch_shares_text),
        cmocka_unit_test(test_no_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
