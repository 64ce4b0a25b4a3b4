/* verify_content_test.c: a deep verification checks the content hashes itself, and tells wrong
 * content from damage that the node knows of. The fake nodes cannot bypass their caches. */
#include "tests/lib/client/fake_cluster.h"

enum { SMALL = 20, LARGE = 6, LARGE_BYTES = 150000 };

struct checked {
    struct fake_done done;
    struct kho_replica_check checks[FAKE_NODES];
};

static void keep_checks(struct fake_done *done)
{
    struct checked *checked = KHO_CONTAINER_OF(done, struct checked, done);
    done->completed = done->done.last;
    if (!done->completed)
        return;
    assert_int_equal(done->done.verify_deep.check_count, FAKE_NODES);
    memcpy(checked->checks, done->done.verify_deep.checks, sizeof checked->checks);
}

static void flip_value(uint8_t *record)
{
    record[KHO_RECORD_HEADER + kho_load16(record + 4) + KHO_LINEAGE_SIZE] ^= 1;
}

static void test_wrong_content(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct checked checked = {.done.listed = keep_checks};
    const struct kho_verify_deep_options options = {.collection = "people"};
    char *large = calloc(1, LARGE_BYTES + 1);
    assert_non_null(large);
    memset(large, 'x', LARGE_BYTES);
    for (unsigned i = 0; i < SMALL + LARGE; i++) {
        char key[16];
        snprintf(key, sizeof key, "r%u", i);
        for (int node = 0; node < FAKE_NODES; node++)
            fake_put_on_node(cluster, node, key, i < SMALL ? "v" : large, 1000);
    }
    free(large);
    cluster->nodes[0].forge = flip_value; /* affects the small records, which are listed */
    cluster->nodes[1].corrupt = true;     /* affects the large ones, which are read */
    cluster->nodes[2].values_lost = true;
    assert_int_equal(
        client_verify_deep(cluster->client, &options, &checked.done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &checked.done);
    assert_true(checked.done.completed);
    assert_int_equal(checked.done.done.status, 0);
    for (int node = 0; node < FAKE_NODES; node++) {
        const struct kho_replica_check *check = &checked.checks[node];
        assert_int_equal(check->status, 0);
        assert_int_equal(check->records, SMALL + LARGE);
        assert_int_equal(check->records_mismatched, node == 0 ? SMALL : node == 1 ? LARGE : 0);
        assert_int_equal(check->records_damaged, node == 2 ? SMALL + LARGE : 0);
    }
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_wrong_content)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
