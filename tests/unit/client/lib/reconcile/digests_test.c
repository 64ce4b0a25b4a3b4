/* digests_test.c: tests that digests of an older map never reach the owner of a digest set. */
#include "client/lib/reconcile/digests.h"
#include "tests/lib/client/fake_cluster.h"

static void store_status(struct client *client, struct digest_set *digest_set, int status,
                         struct kho_now now)
{
    (void)client, (void)now;
    *(int *)digest_set->owner = status;
}

/* A newer map fails the whole set, even if only a node that has already failed is still pending. */
static void test_new_map_after_a_failure(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct client *client = cluster->client;
    int status = 1;
    struct digest_set digest_set = {
        .collection = KHO_ALL, .deadline_ns = CLIENT_NEVER, .end = store_status, .owner = &status};
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "a", "1").first.status, 0);
    fake_run(cluster, 100, NULL);
    cluster->nodes[1].mute = true;
    assert_int_equal(digest_set_start(client, &digest_set, cluster->now), 0);
    fake_run(cluster, 50, NULL);
    assert_int_equal(digest_set.waiting, 1);
    digest_set.nodes[1].status = KHO_EBUSY; /* as if another of its shards had refused */

    fake_node_map(cluster, 0, 2);
    assert_int_equal(
        routing_map_install(client, cluster->nodes[0].map, cluster->nodes[0].map_len, cluster->now),
        1);
    assert_int_equal(status, KHO_EEPOCHOLD);
    digest_set_stop(client, &digest_set);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_new_map_after_a_failure)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
