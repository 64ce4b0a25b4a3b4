/* traffic_test.c: the counters and statistics that nodes report match the traffic that they got. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/wire_metrics.h>

enum { NODES = 3, KEYS = 20 };

struct figures {
    uint64_t stats[STAT_COUNT];
    struct kho_operation_stats operations[WIRE_OPERATIONS];
};

static uint64_t count_of(const struct kho_latency *latency)
{
    uint64_t count = 0;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        count += latency->buckets[i];
    return count;
}

/* Returns what a status call reports for one node, after checking its histograms' counts. */
static struct figures reported(struct story *s, unsigned index)
{
    struct call_result a = {0};
    struct figures figures;
    assert_int_equal(submit_status(&a, s->admin, 5000), 0);
    assert_true(call_result_wait(&a, s->client, 10 * SIM_S));
    const struct kho_node_status *node = &a.nodes[index];
    assert_int_equal(node->status, 0);
    assert_string_equal(node->version, KHO_VERSION);
    assert_int_equal(node->operation_count, WIRE_OPERATIONS);
    assert_int_equal(count_of(node->commit_latency), node->stats[STAT_commits]);
    for (unsigned i = 0; i < WIRE_OPERATIONS; i++) {
        const uint64_t *requests = node->operations[i].requests;
        assert_int_equal(count_of(&node->operations[i].latency),
                         requests[0] + requests[1] + requests[2]);
    }
    memcpy(figures.stats, node->stats, sizeof figures.stats);
    memcpy(figures.operations, node->operations, sizeof figures.operations);
    call_result_fini(&a);
    return figures;
}

/* Each put is one write on every replica. Each get reads the record from at least one. */
static void test_known_traffic(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    char key[16];
    uint64_t reads = 0;
    for (unsigned i = 0; i < KEYS; i++) {
        snprintf(key, sizeof key, "key-%u", i);
        story_put(s, key, "value");
        story_flush(s);
        story_expect(s, key, "value");
    }
    story_run_ms(s, 3000);
    for (unsigned node = 0; node < NODES; node++) {
        struct figures figures = reported(s, node);
        const struct kho_operation_stats *write = &figures.operations[WIRE_OPERATION_WRITE];
        assert_int_equal(write->requests[KHO_REQUEST_OK], KEYS);
        assert_int_equal(write->requests[KHO_REQUEST_FAILED], 0);
        assert_int_equal(write->entries, KEYS + write->requests[KHO_REQUEST_REFUSED]);
        assert_true(write->latency.sum_us > 0 && figures.stats[STAT_commit_p99_us] > 0);
        assert_true(figures.operations[WIRE_OPERATION_PROBE].entries > 0);
        assert_int_equal(count_of(&figures.operations[WIRE_OPERATION_STREAM].latency), 0);
        reads += figures.operations[WIRE_OPERATION_READ].requests[KHO_REQUEST_OK];
    }
    assert_in_range(reads, KEYS, NODES * KEYS);
    story_end(s);
}

/* A slow commit shows in the percentile until it is two minutes old. Meanwhile the idle node
 * notices that its file system has been resized. */
static void test_slow_then_idle(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    struct vdisk_faults *faults = vdisk_faults(s->nodes[2].disk);
    story_put(s, "a", "1");
    story_run_ms(s, 5000);
    faults->hung_until_ns = s->sim.now_ns + 3 * SIM_S;
    story_put(s, "a", "2");
    story_run_ms(s, 55000);
    struct figures before = reported(s, 2);
    assert_in_range(before.stats[STAT_commit_p99_us], 2000000, 4000000);
    assert_true(before.operations[WIRE_OPERATION_WRITE].latency.sum_us > 2000000);
    assert_true(reported(s, 1).stats[STAT_commit_p99_us] < 1000000);

    faults->space_max = UINT64_C(77) << 30;
    story_run_ms(s, 80000);
    struct figures after = reported(s, 2);
    assert_int_equal(after.stats[STAT_commit_p99_us], 0);
    assert_int_equal(after.stats[STAT_disk_total], faults->space_max);
    assert_in_range(after.stats[STAT_disk_free], UINT64_C(76) << 30, faults->space_max - 1);
    assert_in_range(after.stats[STAT_uptime_ms] - before.stats[STAT_uptime_ms], 80000, 81000);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_known_traffic),
        cmocka_unit_test(test_slow_then_idle),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
