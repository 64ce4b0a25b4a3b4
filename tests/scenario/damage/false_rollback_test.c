/* false_rollback_test.c: a power cut of the whole site, at any moment at which the witnesses
 * advance, is never mistaken for a return to a snapshot (R16). */
#include "tests/scenario/lib/story.h"

enum { NODES = 3, RECORDS = 20, CUTS_PER_CLUSTER = 20 };

static struct story *begin(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.level = KHO_SECURITY_ENFORCED;
    options.nodes = NODES;
    options.shards = 2;
    options.tombstone_ms = 1000;
    options.segment_bytes = 1 << 20;
    /* A quick scrub would read all segments after every power cut. */
    options.scrub_ms = 100 * KHO_WITNESS_INTERVAL_MS;

    struct story *s = story_begin(&options, 16);
    story_fill(s, "r", RECORDS);
    story_put(s, "a", "old");
    story_flush(s);
    assert_int_equal(story_repair(s, NULL), 0);
    return s;
}

/* Cuts the power `delay_ns` after the start of a repair that advances the witnesses. Returns
 * whether the repair had ended by then. */
static bool cut_power_during_advance(struct story *s, uint64_t delay_ns)
{
    struct call_result repair = {0};
    s->cluster->wall_ms += KHO_WITNESS_INTERVAL_MS;
    assert_int_equal(submit_repair(&repair, s->admin, NULL), 0);
    bool ended = call_result_wait(&repair, s->admin, delay_ns);

    for (unsigned node = 0; node < NODES; node++) {
        node_power_cut(&s->nodes[node]);
        node_start(&s->nodes[node]);
    }
    assert_true(call_result_wait(&repair, s->admin, 120 * SIM_S));
    assert_int_not_equal(repair.status, KHO_EROLLEDBACK);
    call_result_fini(&repair);
    return ended;
}

/* A new client knows nothing about the nodes' logs, so it relies on the witnesses alone. */
static void expect_no_suspect_node(struct story *s)
{
    sim_client_crash(s->admin);
    sim_client_start(s->admin);
    story_run_ms(s, 5000);

    for (unsigned node = 0; node < NODES; node++)
        assert_int_equal(story_probe(s, node, "a").state, WIRE_PRESENT);
    assert_int_equal(story_repair(s, NULL), 0);
}

/* Each restart adds a segment and an audit file, which every later start reads. The moments are
 * therefore divided among several clusters, so that the test's cost is linear in their number. */
static void test_power_cuts(void **state)
{
    (void)state;
    uint64_t delay_ns = 0;
    bool ended = false;
    while (!ended) {
        struct story *s = begin();
        for (unsigned cut = 0; cut < CUTS_PER_CLUSTER && !ended; cut++) {
            ended = cut_power_during_advance(s, delay_ns);
            expect_no_suspect_node(s);
            delay_ns += SIM_MS / 4;
        }
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_power_cuts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
