/* burst_test.c: a cluster recovers from a stall, and works off a burst or a bulk job without a
 * failed call (R18). All times are virtual. */
#include "tests/scenario/lib/overload.h"

/* --- Recovery and hedging --------------------------------------------------------------------- */

/* A client writes one key ten times per second, so a surge leaves a queue of late writes for that
 * key. The queue drains afterwards, although each write has little time left when its turn comes.
 */
static void test_busy_key_recovers(void **state)
{
    (void)state;
    enum { PER_S = 10, SURGE = 4 * PER_S, RECOVERED = SURGE + 4 * PER_S, PUTS = RECOVERED + PER_S };
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 1, SHORT_MS);
    struct sim_client *writer = &t->cluster->clients[0];
    struct call_result *puts = calloc(PUTS, sizeof *puts);
    const struct kho_item item = {.key = "busy", .key_len = 4};
    assert_non_null(puts);

    for (uint32_t i = 0; i < PUTS; i++) {
        assert_int_equal(
            submit_records(&puts[i], writer, CLIENT_PUT, "records", &item, 1, SHORT_MS), 0);
        load_run(&t->load, i < SURGE ? 5 * CAPACITY : CAPACITY / 2, SIM_S / PER_S);
    }

    for (uint32_t i = 0; i < PUTS; i++) {
        assert_true(call_result_wait(&puts[i], writer, 60 * SIM_S));
        if (i >= RECOVERED)
            assert_int_equal(puts[i].results[0].status, 0);
        call_result_fini(&puts[i]);
    }
    end(t);
    free(puts);
}

/* At 60 % load, all disks stall for 3 s, and later a node freezes for 5 s. */
static void test_recovery_from_stalls(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, 20, LONG_MS);
    for (uint32_t i = 0; i < 3; i++)
        vdisk_faults(t->cluster->nodes[i].disk)->hung_until_ns = t->sim.now_ns + 3 * SIM_S;
    trial_offer(t, 60, 3);
    expect_recovery(t);

    node_pause(&t->cluster->nodes[1], 5 * SIM_S);
    trial_offer(t, 60, 5);
    assert_int_equal(t->load.counts.failed, 0);
    expect_recovery(t);
    end(t);
}

/* All disks stall twice within a few seconds, and are prompt in between. That is no standing queue,
 * so no put is shed. */
static void test_short_stalls_shed_nothing(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_PUT, 4, LONG_MS);
    load_run(&t->load, 0, 6 * SIM_S);
    uint64_t shed = sum_of_nodes(t, STAT_shed_by_disk);

    for (int stall = 0; stall < 2; stall++) {
        trial_offer(t, 15, 2);
        for (uint32_t i = 0; i < 3; i++)
            vdisk_faults(t->cluster->nodes[i].disk)->hung_until_ns = t->sim.now_ns + 400 * SIM_MS;
    }

    trial_offer(t, 15, 2);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_disk), shed);
    end(t);
}

/* If every round trip takes longer than hedge_ms, no read is hedged. A node that then hangs still
 * fails no read. */
static void test_slow_link(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_CPU, LOAD_GET, 1, SHORT_MS);
    vnet_options(t->cluster->net)->distance_ns = 60 * SIM_MS;
    trial_offer(t, 5, 3);

    uint64_t hedges = sum_of_clients(t, "hedges");
    trial_offer(t, 5, 5);
    assert_true(t->load.counts.good > 20);
    assert_int_equal(sum_of_clients(t, "hedges"), hedges);

    node_pause(&t->cluster->nodes[0], 60 * SIM_S);
    trial_offer(t, 5, 5);
    assert_int_equal(t->load.counts.failed, 0);
    assert_true(sum_of_clients(t, "hedges") > hedges);
    end(t);
}

/* --- Bursts and bulk jobs --------------------------------------------------------------------- */

/* At 60 % load, a burst arrives within a second, and takes `work_s` to work off. No call fails,
 * although new ones keep arriving for longer than the deadline until the backlog is gone. */
static void expect_burst_to_fit(struct trial *t, uint32_t work_s)
{
    for (int tenth = 0; tenth < 10; tenth++) {
        load_burst(&t->load, work_s * t->capacity / 10);
        assert_int_equal(load_run(&t->load, t->capacity * 6 / 10, SIM_S / 10).failed, 0);
    }
    trial_offer(t, 60, 20);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

static void test_burst_within_its_deadline(void **state)
{
    (void)state;
    expect_burst_to_fit(begin(BOTTLENECK_LIMIT, LOAD_PUT, 20, LONG_MS), 7);
    expect_burst_to_fit(begin(BOTTLENECK_CPU, LOAD_PUT, 20, LONG_MS), 7);
    expect_burst_to_fit(
        trial_create(&(struct trial_options){BOTTLENECK_DISK, LOAD_PUT, 4, LONG_MS, 50, 1}), 7);

    /* The disks also write the audit log, and serve the readers less evenly. */
    expect_burst_to_fit(begin(BOTTLENECK_DISK, LOAD_GET, 20, LONG_MS), 5);
}

/* Six seconds of reads arrive at the same moment, before any response has shown how slow the disks
 * are. If they were hedged, the work would no longer fit. */
static void test_sudden_burst_of_reads(void **state)
{
    (void)state;
    for (uint32_t clients = 4; clients <= 20; clients += 16) {
        struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, clients, LONG_MS);
        load_run(&t->load, 0, SIM_S);
        load_burst(&t->load, 6 * CAPACITY);
        trial_offer(t, 60, 16);
        assert_int_equal(t->load.counts.failed, 0);
        end(t);
    }
}

/* An import keeps four batches in flight, each of which takes over a second of the rate limit. All
 * its records are stored, at nearly the full rate. */
static void test_bulk_job_completes(void **state)
{
    (void)state;
    enum { BATCH = 200, IN_FLIGHT = 4, BATCHES = 16 };
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 1, LONG_MS);
    struct sim_client *importer = &t->cluster->clients[0];
    struct call_result calls[IN_FLIGHT] = {0};
    load_run(&t->load, 0, SIM_S);
    uint64_t began_ns = t->sim.now_ns;

    for (uint32_t batch = 0; batch < BATCHES + IN_FLIGHT; batch++) {
        struct call_result *call = &calls[batch % IN_FLIGHT];
        if (batch >= IN_FLIGHT) {
            assert_true(call_result_wait(call, importer, 60 * SIM_S));
            for (uint32_t i = 0; i < BATCH; i++)
                assert_int_equal(call->results[i].status, 0);
            call_result_fini(call);
        }

        uint32_t keys[BATCH];
        struct kho_item items[BATCH];
        for (uint32_t i = 0; i < BATCH; i++) {
            keys[i] = batch * BATCH + i;
            items[i] = (struct kho_item){.key = &keys[i], .key_len = sizeof keys[i]};
        }
        if (batch < BATCHES)
            assert_int_equal(submit_records(call, importer, CLIENT_PUT, "records", items, BATCH, 0),
                             0);
    }
    assert_true(t->sim.now_ns - began_ns < BATCHES * BATCH * SIM_S / CAPACITY * 11 / 10);
    end(t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_busy_key_recovers),
        cmocka_unit_test(test_recovery_from_stalls),
        cmocka_unit_test(test_short_stalls_shed_nothing),
        cmocka_unit_test(test_slow_link),
        cmocka_unit_test(test_burst_within_its_deadline),
        cmocka_unit_test(test_sudden_burst_of_reads),
        cmocka_unit_test(test_bulk_job_completes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
