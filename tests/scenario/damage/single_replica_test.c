/* single_replica_test.c: collections with one replica. No other replica can restore lost data, so
 * an admin must accept the loss. Afterwards the cluster is as healthy as after any other repair. */
#include "tests/scenario/lib/story.h"

enum { RECORDS = 40 };

static struct story *begin(uint32_t nodes, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.replicas = 1;
    options.footer_entries = 1000;
    return story_begin(&options, seed);
}

/* Runs a repair that accepts losses if `accepts` is set. Returns its status, its result and the
 * first loss. */
static int repair(struct story *s, bool accepts, struct kho_repair_result *ret_result,
                  struct kho_loss *ret_loss)
{
    const struct kho_repair_options options = {.accept_loss = accepts};
    struct call_result a = {0};
    story_await(s, &a, submit_repair_with(&a, s->admin, &options));
    int status = a.status;
    *ret_result = a.repair;
    *ret_loss = a.loss;
    call_result_fini(&a);
    return status;
}

static uint64_t damage_markers(const struct story *s)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < s->cluster->options.nodes; i++)
        count += node_stat(&s->nodes[i], STAT_damage_markers);
    return count;
}

/* Returns how many of the records exist. The others must be reported as not found. */
static unsigned records_left(struct story *s)
{
    unsigned count = 0;
    for (unsigned i = 0; i < RECORDS; i++) {
        char key[8];
        snprintf(key, sizeof key, "r%u", i);
        int status = story_read(s, s->client, CLIENT_GET, key, 5000).status;
        assert_true(status == 0 || status == KHO_ENOTFOUND);
        count += status == 0;
    }
    return count;
}

/* Reinitialises and readmits the second node. */
static void wipe(struct story *s)
{
    story_wipe(s, 1);
    assert_int_equal(story_readmit(s, "n1"), 0);
}

/* One of three nodes is reinitialised. Whether or not it had records, every repair reports its
 * partitions as losses until an admin accepts them. */
static void test_wiped(void **state)
{
    (void)state;
    for (unsigned filled = 0; filled < 2; filled++) {
        struct story *s = begin(3, 80 + filled);
        struct kho_repair_result repaired;
        struct kho_loss loss;
        if (filled != 0)
            story_fill(s, "r", RECORDS);
        wipe(s);
        for (unsigned i = 0; i < 2; i++) {
            assert_int_equal(repair(s, false, &repaired, &loss), KHO_EOVERLAP);
            assert_true(repaired.loss_count > 0);
            assert_int_equal(loss.replicas, 1);
            assert_int_equal(loss.replicas_damaged, 1);
            assert_int_equal(repaired.markers_cleared, 0);
        }
        assert_int_equal(repair(s, true, &repaired, &loss), 0);
        assert_true(repaired.markers_accepted > 0);
        assert_int_equal(repaired.markers_cleared, repaired.markers_accepted);
        assert_int_equal(damage_markers(s), 0);
        assert_int_equal(repair(s, false, &repaired, &loss), 0);
        story_expect_verified(s);
        unsigned present = records_left(s);
        assert_true(filled != 0 ? present > 0 && present < RECORDS : present == 0);
        story_fill(s, "r", RECORDS);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_end(s);
    }
}

/* A damaged node is drained. The rebalance finishes once the loss is accepted. */
static void test_drained(void **state)
{
    (void)state;
    struct story *s = begin(3, 83);
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = "n1"};
    struct kho_repair_result repaired;
    struct kho_loss loss;
    struct call_result a = {0};
    story_fill(s, "r", RECORDS);
    wipe(s);
    assert_int_equal(story_finish(s, &a, submit_node_change(&a, s->admin, &drain, 20000)), 0);
    assert_int_equal(repair(s, false, &repaired, &loss), KHO_EOVERLAP);
    assert_true(client_map(s->admin->client)->previous_count > 0);
    assert_int_equal(repair(s, true, &repaired, &loss), 0);
    assert_int_equal(client_map(s->admin->client)->previous_count, 0);
    assert_int_equal(damage_markers(s), 0);
    unsigned present = records_left(s);
    assert_true(present > 0 && present < RECORDS);
    story_end(s);
}

/* The only node has a corrupt block. The records in that block are lost, and the others remain. */
static void test_corrupt_block(void **state)
{
    (void)state;
    struct story *s = begin(1, 82);
    struct kho_repair_result repaired;
    struct kho_loss loss;
    uint8_t value[64];
    story_fill(s, "r", RECORDS);
    story_run_ms(s, 200);
    story_fill_value("r", 17, value);
    assert_true(story_corrupt(s, s->nodes[0].disk, value, sizeof value));
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    int status = repair(s, false, &repaired, &loss);
    assert_true(status == KHO_EDAMAGED || status == KHO_EOVERLAP);
    assert_true(repaired.loss_count > 0);
    assert_int_equal(repair(s, true, &repaired, &loss), 0);
    assert_int_equal(damage_markers(s), 0);
    assert_int_equal(repair(s, false, &repaired, &loss), 0);
    story_expect(s, "r17", NULL);
    unsigned present = records_left(s);
    assert_true(present > 0 && present < RECORDS);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_wiped),
        cmocka_unit_test(test_drained),
        cmocka_unit_test(test_corrupt_block),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
