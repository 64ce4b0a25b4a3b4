/* single_test.c: collections of one replica: nobody else can say what a damaged one has lost, so a
 * person has to go on with what is left; then all is as after any other repair. */
#include "tests/scenario/lib/story.h"

enum { RECORDS = 40 };

static struct story *begin(uint32_t nodes, uint64_t seed)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = nodes;
    options.replicas = options.write_quorum = options.read_quorum = 1;
    options.footer_entries = 1000;
    return story_begin(&options, seed);
}

/* A repair, with or without an admin's word for what is lost; the first loss, if any. */
static int repair(struct story *s, bool accepts, struct kho_repair_result *ret_result,
                  struct kho_loss *ret_loss)
{
    const struct kho_repair_options options = {.accept_loss = accepts};
    struct answer a = {0};
    assert_int_equal(answer_repair_with(&a, s->client, &options), 0);
    assert_true(answer_wait(&a, s->client, 600 * SIM_S));
    int status = a.status;
    *ret_result = a.repair;
    *ret_loss = a.loss;
    answer_fini(&a);
    return status;
}

static uint64_t episodes(const struct story *s)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < s->cluster->options.nodes; i++)
        count += node_stat(&s->nodes[i], STAT_episodes);
    return count;
}

/* How many of the records are there; the others are told as absent. */
static unsigned left(struct story *s)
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

/* The second node gets a new folder, and is let in with it. */
static void wipe(struct story *s)
{
    struct answer a = {0};
    node_kill(&s->nodes[1]);
    node_wipe(&s->nodes[1]);
    story_start(s, 1);
    assert_int_equal(answer_readmit(&a, s->client, "n1", 20000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
}

/* One of three nodes gets a new folder. Whether it had records or not, each of its partitions is
 * told as a loss, again and again, until that is accepted. */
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
            assert_int_equal(repaired.episodes_closed, 0);
        }
        assert_int_equal(repair(s, true, &repaired, &loss), 0);
        assert_true(repaired.episodes_accepted > 0);
        assert_int_equal(repaired.episodes_closed, repaired.episodes_accepted);
        assert_int_equal(episodes(s), 0);
        assert_int_equal(repair(s, false, &repaired, &loss), 0);
        story_expect_verified(s);
        unsigned there = left(s);
        assert_true(filled != 0 ? there > 0 && there < RECORDS : there == 0);
        story_fill(s, "r", RECORDS);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_end(s);
    }
}

/* A damaged node gives its partitions away: the layout's change ends once the loss is accepted. */
static void test_drained(void **state)
{
    (void)state;
    struct story *s = begin(3, 83);
    const struct kho_node_change drain = {
        .struct_size = sizeof drain, .verb = KHO_NODE_DRAIN, .name = "n1"};
    struct kho_repair_result repaired;
    struct kho_loss loss;
    struct answer a = {0};
    story_fill(s, "r", RECORDS);
    wipe(s);
    assert_int_equal(answer_member(&a, s->client, &drain, 20000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    assert_int_equal(repair(s, false, &repaired, &loss), KHO_EOVERLAP);
    assert_true(client_map(s->client->client)->previous_count > 0);
    assert_int_equal(repair(s, true, &repaired, &loss), 0);
    assert_int_equal(client_map(s->client->client)->previous_count, 0);
    assert_int_equal(episodes(s), 0);
    unsigned there = left(s);
    assert_true(there > 0 && there < RECORDS);
    story_end(s);
}

/* A node alone has a rotten block: what was in it is lost, the rest stays. */
static void test_rotten(void **state)
{
    (void)state;
    struct story *s = begin(1, 82);
    struct kho_repair_result repaired;
    struct kho_loss loss;
    uint8_t value[64];
    story_fill(s, "r", RECORDS);
    story_run_ms(s, 200);
    story_fill_value("r", 17, value);
    assert_true(damage_rot(&s->sim, s->nodes[0].disk, value, sizeof value));
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    int status = repair(s, false, &repaired, &loss);
    assert_true(status == KHO_EDAMAGED || status == KHO_EOVERLAP);
    assert_true(repaired.loss_count > 0);
    assert_int_equal(repair(s, true, &repaired, &loss), 0);
    assert_int_equal(episodes(s), 0);
    assert_int_equal(repair(s, false, &repaired, &loss), 0);
    story_expect(s, "r17", NULL);
    unsigned there = left(s);
    assert_true(there > 0 && there < RECORDS);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_wiped),
        cmocka_unit_test(test_drained),
        cmocka_unit_test(test_rotten),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
