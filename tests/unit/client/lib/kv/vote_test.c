/* vote_test.c: tests which responses count as votes if replicas disagree, are damaged or are
 * suspect. */
#include "tests/lib/client/fake_cluster.h"

/* A version that only one node has is written back to a majority before a read returns it,
 * whichever node is read first. */
static void test_read_writes_back(void **state)
{
    (void)state;
    for (int round = 0; round < 6; round++) {
        struct fake_cluster *cluster = fake_open();
        fake_call(cluster, CLIENT_GET, "other", NULL);
        for (int i = 0; i < round; i++)
            fake_call(cluster, CLIENT_GET, "other", NULL);
        for (int i = 0; i < FAKE_NODES; i++)
            fake_put_on_node(cluster, i, "k", "old", 1000);
        fake_put_on_node(cluster, round % 3, "k", "new", 2000);
        struct fake_done get = fake_call(cluster, round < 3 ? CLIENT_GET : CLIENT_STAT, "k", NULL);
        assert_int_equal(get.first.status, 0);
        /* If a majority without the new version responds first, the old version is a correct
         * result. */
        if (get.first.version.counter == 2000)
            assert_true(fake_holders(cluster, "k", "new") >= 2);
        else
            assert_int_equal(fake_holders(cluster, "k", "old"), 2);
        /* Once every majority includes the node with the new version, the read must return it. */
        fake_node_down(cluster, (round + 1) % 3);
        get = fake_call(cluster, round < 3 ? CLIENT_GET : CLIENT_STAT, "k", NULL);
        assert_int_equal(get.first.version.counter, 2000);
        assert_true(fake_holders(cluster, "k", "new") >= 2);
        fake_destroy(cluster);
    }
}

/* A tombstone that only one node has is written back too, so an observed delete stays in effect. */
static void test_tombstone_is_written_back(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    for (int i = 0; i < FAKE_NODES; i++)
        fake_put_on_node(cluster, i, "k", "old", 1000);
    fake_put_on_node(cluster, 0, "k", NULL, 2000);
    fake_node_down(cluster, 2);
    struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, KHO_ENOTFOUND);
    assert_int_equal(get.first.version.counter, 2000);
    assert_int_equal(fake_holders(cluster, "k", "old"), 1);
    fake_destroy(cluster);
}

/* A read skips replicas that report corruption or return a wrong hash. If no replica has the value,
 * the result is "damaged", never "not found". */
static void test_damage(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    cluster->nodes[0].values_lost = true;
    cluster->nodes[1].corrupt = true;
    for (int i = 0; i < 6; i++) {
        struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
        assert_int_equal(get.first.status, 0);
        assert_memory_equal(get.first_value, "v", 1);
    }
    cluster->nodes[2].values_lost = true;
    struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, KHO_EDAMAGED);
    fake_destroy(cluster);
}

/* A response of "unknown" is not a vote. The other two replicas suffice, but calls fail if one of
 * them is down. */
static void test_unknown_is_no_vote(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 100, NULL);
    cluster->nodes[0].unknown = true;
    struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, 0);
    get = fake_call(cluster, CLIENT_GET, "nobody", NULL);
    assert_int_equal(get.first.status, KHO_ENOTFOUND);
    fake_node_down(cluster, 1);
    get = fake_call(cluster, CLIENT_GET, "nobody", NULL);
    assert_int_equal(get.first.status, KHO_EUNAVAILABLE);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "w");
    assert_int_equal(put.first.status, KHO_EUNAVAILABLE);
    assert_int_equal(put.first.outcome, KHO_NOT_APPLIED);
    fake_destroy(cluster);
}

/* One suspect and one healthy replica are not a quorum, but all three replicas are, even if they
 * are suspect (R3). */
static void test_suspects(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 100, NULL);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].suspect = true;
    struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, 0);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "w");
    assert_int_equal(put.first.status, 0);
    cluster->nodes[1].suspect = cluster->nodes[2].suspect = false;
    fake_node_down(cluster, 1);
    get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, KHO_EUNAVAILABLE);
    put = fake_call(cluster, CLIENT_PUT, "k", "x");
    assert_int_equal(put.first.status, KHO_EUNAVAILABLE);
    assert_int_equal(put.first.outcome, KHO_NOT_APPLIED);
    cluster->nodes[1].down = false;
    fake_run(cluster, 3000, NULL);
    get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, 0);
    assert_memory_equal(get.first_value, "w", 1);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_read_writes_back), cmocka_unit_test(test_tombstone_is_written_back),
        cmocka_unit_test(test_damage),           cmocka_unit_test(test_unknown_is_no_vote),
        cmocka_unit_test(test_suspects),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
