/* collector_watch_test.c: a collector counts as stalled only if the fullest log does not shrink. */
#include "client/tools/ops/cluster/collector_watch.h"
#include "tests/lib/unit.h"

enum { STEP_MS = 250, STEPS = 2 * COLLECTOR_STALL_MS / STEP_MS, BYTES = 1 << 20 };

/* A collector that needs minutes for one percent is still working. */
static void test_slow_collector(void **state)
{
    (void)state;
    struct collector_watch watch = {0};
    for (uint64_t i = 0; i < STEPS; i++) {
        collector_watch_note(&watch, 21, BYTES - i, true, i * STEP_MS);
        assert_false(watch.stalled);
    }
}

/* The collector keeps emptying the node's other shards, but never reaches the fullest. Once it
 * does, the stall ends, although the job has enlarged the backlog meanwhile. */
static void test_one_uncollected_shard(void **state)
{
    (void)state;
    struct collector_watch watch = {0};
    uint64_t now_ms = 0;
    for (uint64_t i = 0; i < STEPS; i++)
        collector_watch_note(&watch, 21, BYTES + i % 4 * 1000, true, now_ms += STEP_MS);
    assert_true(watch.stalled);

    collector_watch_note(&watch, 42, 2 * BYTES, false, now_ms += STEP_MS);
    assert_true(watch.stalled);
    collector_watch_note(&watch, 41, 2 * BYTES - 1000, false, now_ms + STEP_MS);
    assert_false(watch.stalled);
}

/* A backlog that grows while the job writes says nothing about the collector. */
static void test_job_outruns_the_collector(void **state)
{
    (void)state;
    struct collector_watch watch = {0};
    for (uint64_t i = 0; i < STEPS; i++) {
        collector_watch_note(&watch, 21 + i / 10, BYTES + i, false, i * STEP_MS);
        assert_false(watch.stalled);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_collector),
        cmocka_unit_test(test_one_uncollected_shard),
        cmocka_unit_test(test_job_outruns_the_collector),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
