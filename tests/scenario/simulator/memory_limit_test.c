/* memory_limit_test.c: the simulator drives nodes to their memory limit, and detects a node that
 * exceeds the limit or refuses a write that it must accept. */
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/workload.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* Runs one round of the workload, without faults, on nodes whose memory is already full. It
 * advances `*seed` to the first seed whose random plan asks for full nodes. */
static void run_begin(struct sim *sim, struct workload *w, uint64_t *seed)
{
    struct limits limits = {
        .calls_max = 60, .rounds_max = 1, .security = RUN_SECURITY_OFF, .keep_running = true};
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        limits.fault_disabled[i] = true;
    for (;; ++*seed) {
        struct plan plan;
        struct cluster_options options;
        assert_true(*seed < 1000);
        sim_init(sim, *seed, false);
        plan_from_seed(sim, &plan, &options);
        if (plan.at_memory_limit)
            break;
        sim_fini(sim);
    }
    workload_run_limited(w, sim, &limits);
    assert_string_equal(sim->failure, "");
}

static void run_end(struct sim *sim, struct workload *w)
{
    workload_fini(w);
    sim_fini(sim);
}

/* Full nodes refuse new keys, but accept updates and deletes. A run writes only a few new keys, so
 * the test requires a refusal in just one of three runs. It also requires that the simulator has
 * checked the memory limit throughout. */
static void test_full(void **state)
{
    (void)state;
    uint64_t refused = 0, seed = 1;
    for (int run = 0; run < 3; run++, seed++) {
        struct sim sim;
        struct workload *w = calloc(1, sizeof *w);
        assert_non_null(w);
        run_begin(&sim, w, &seed);
        refused += w->checked.refused_full;
        assert_true(w->checked.updates_full >= 8);
        assert_true(w->checked.memory > 1000);
        run_end(&sim, w);
        free(w);
    }
    assert_true(refused > 0);
}

/* A shard that exceeds its memory limit is reported at its next step. */
static void test_limit_exceeded(void **state)
{
    (void)state;
    struct sim sim;
    uint64_t seed = 1;
    struct workload *w = calloc(1, sizeof *w);
    assert_non_null(w);
    run_begin(&sim, w, &seed);
    cluster_run(w->cluster, SIM_S);
    assert_false(sim.failed);
    w->cluster->nodes[1].memory_max =
        node_stat(&w->cluster->nodes[1], STAT_memory_bytes) / w->cluster->options.shards -
        (1 << 20);
    workload_put_all(w, &w->cluster->clients[0]);
    cluster_run(w->cluster, SIM_S);
    assert_true(sim.failed);
    assert_non_null(strstr(sim.failure, "its limit is"));
    run_end(&sim, w);
    free(w);
}

/* An update that fails after the faults have ended is reported. Here it fails because all nodes but
 * one are down. */
static void test_refused_update(void **state)
{
    (void)state;
    struct sim sim;
    uint64_t seed = 1;
    struct workload *w = calloc(1, sizeof *w);
    assert_non_null(w);
    run_begin(&sim, w, &seed);
    workload_put(w, &w->cluster->clients[0], &w->tracked_keys[0], true);
    assert_false(sim.failed);
    for (uint32_t i = 1; i < w->cluster->options.nodes; i++)
        node_kill(&w->cluster->nodes[i]);
    workload_put(w, &w->cluster->clients[0], &w->tracked_keys[0], false);
    assert_true(sim.failed);
    assert_non_null(strstr(sim.failure, "a put of key 0 fails"));
    run_end(&sim, w);
    free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_full),
        cmocka_unit_test(test_limit_exceeded),
        cmocka_unit_test(test_refused_update),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
