/* security_checks_test.c: each check of a secured run fails when it should. The tests share one run
 * without faults, which passes all checks, and show the checks what they must report. */
#include "tests/sim/check/crash_window.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/hostile/hostile_internal.h"
#include "tests/sim/workload/unaided.h"
#include "tests/sim/workload/workload.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static struct sim sim;
static struct workload workload, *const w = &workload;

static int run_end(void **state)
{
    (void)state;
    workload_fini(w);
    sim_fini(&sim);
    return 0;
}

/* Takes the first survivable seed whose clients write to the secret collection. */
static int run_begin(void **state)
{
    struct limits limits = {
        .calls_max = 100, .rounds_max = 1, .security = RUN_SECURITY_ON, .keep_running = true};
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        limits.fault_disabled[i] = true;
    for (uint64_t seed = 1; seed < 50; seed++) {
        sim_init(&sim, seed, false);
        workload_run_limited(w, &sim, &limits);
        assert_string_equal(sim.failure, "");
        if (!w->plan.unsurvivable && w->tracked_count > w->plan.keys)
            return 0;
        (void)run_end(state);
    }
    return -1;
}

/* Checks that the simulation has failed with a message that contains `part`, and clears the
 * failure. */
static void expect_failed(const char *part)
{
    if (!sim.failed || strstr(sim.failure, part) == NULL)
        fail_msg("expected '%s', got '%s'", part, sim.failure);
    sim.failed = false;
    sim.failure[0] = '\0';
}

/* The hostile client has attacked, and was served where its grant allows that. */
static void test_attacks_ran(void **state)
{
    (void)state;
    assert_true(w->checked.attacks_served > 0 && w->checked.attacks_denied > 0);
    assert_true(w->checked.promises_signed > 0 && w->checked.forged_records > 0);
}

/* A version has one record, and a writer must have written it to that key. */
static void test_records(void **state)
{
    (void)state;
    const struct tracked_key *key = &w->tracked_keys[w->plan.keys - 1];
    const struct history_op *put = &w->history.ops[w->history.count - 1];
    assert_true(put->kind == HISTORY_WRITE && put->key == key->history_key);
    struct sighting seen = {.collection = 1,
                            .key = key->bytes,
                            .key_len = key->len,
                            .version = {1, 1},
                            .origin = {1, 1},
                            .hash = w->value_hashes[put->value]};
    access_check_record(w, &seen, "here");
    assert_string_equal(sim.failure, "");
    seen.hash.bytes[0]++;
    access_check_record(w, &seen, "here");
    expect_failed("differs from another one with that version");
    seen.version.counter++;
    access_check_record(w, &seen, "here");
    expect_failed("no writer has written");
}

/* The search finds secrets at any offset. */
static void test_secrets(void **state)
{
    (void)state;
    uint8_t frame[64] = {0};
    struct key_hash hash;
    const struct tracked_key *secret = &w->tracked_keys[w->plan.keys];
    secrets_search(w->hostile, frame, sizeof frame);
    assert_string_equal(sim.failure, "");
    memcpy(frame + 3, secret->bytes, secret->len);
    secrets_search(w->hostile, frame, 3 + secret->len);
    expect_failed("receives a key");
    (void)medium_locate(w, SECRET_COLLECTION, secret->bytes, secret->len, &hash);
    kho_store64(frame + 5, hash.high);
    secrets_search(w->hostile, frame, sizeof frame);
    expect_failed("receives a fingerprint");
}

/* The last client may read but not write, so only the denial of a write is justified. */
static void test_denials(void **state)
{
    (void)state;
    const struct call_result call = {.lowest_epoch = workload_newest_map(w)->epoch};
    uint32_t reader = w->plan.clients - 1;
    access_check_status(w, reader, &call, (struct access_need){1, KHO_RIGHT_WRITE}, KHO_EDENIED);
    assert_string_equal(sim.failure, "");
    access_check_status(w, reader, &call, (struct access_need){1, KHO_RIGHT_READ}, KHO_EDENIED);
    expect_failed("has had the right");
}

/* An expiry justifies a denial only if a node's clock was past it during the call. */
static void test_denials_by_clock(void **state)
{
    (void)state;
    struct call_result call = {.lowest_epoch = workload_newest_map(w)->epoch,
                               .begun_ns = sim.now_ns};
    const struct access_need need = {1, KHO_RIGHT_READ};
    uint32_t reader = w->plan.clients - 1;
    w->cluster->nodes[0].skew_ms = (int64_t)FAKE_FOREVER_S * 1000;
    assert_true(access_may_deny(w, reader, &call, need));
    access_note_clocks(w);
    w->cluster->nodes[0].skew_ms = 0;
    assert_true(access_may_deny(w, reader, &call, need));
    cluster_run(w->cluster, SIM_MS);
    call.begun_ns = sim.now_ns;
    assert_false(access_may_deny(w, reader, &call, need));
}

/* A loss in the window after a crash excuses a write only if its quorum needed that shard. */
static void test_crash_window(void **state)
{
    (void)state;
    const struct tracked_key *key = &w->tracked_keys[0];
    uint32_t partition = medium_partition(w, key), replicas = workload_replica_count(w);
    const struct node *loser = workload_replica(w, partition, 0);
    w->weak_node = (int32_t)loser->index;
    for (int needed = 0; needed < 2; needed++) {
        uint64_t since_ns = sim.now_ns;
        size_t write = w->history.count;
        for (uint32_t k = replicas / 2 + 1; k < replicas; k++)
            vnet_block(w->cluster->net, 0, workload_replica(w, partition, k)->index, true, needed);
        assert_int_equal(workload_try_put(w, &w->cluster->clients[0], key, false), 0);
        cluster_run(w->cluster, SIM_S);
        crash_window_exempt(w, &loser->shards[partition % loser->shard_count], since_ns,
                            sim.now_ns);
        assert_int_equal(w->history.ops[write].exempt, needed);
    }
    vnet_heal(w->cluster->net);
}

/* A service that cannot work fails the run, unless its partition is reported as unavailable. */
static void test_unaided_service(void **state)
{
    (void)state;
    assert_int_equal(w->checked.unaided, 1);
    for (uint32_t node = 0; node < w->cluster->options.nodes; node++)
        vnet_block(w->cluster->net, 0, node, true, true);
    w->round++;
    unaided_check(w);
    expect_failed("is called available");
    node_kill(workload_replica(w, 0, 0));
    w->round++;
    unaided_check(w);
    expect_failed("is called available"); /* a degraded cluster is no excuse */
    for (uint32_t node = 0; node < w->cluster->options.nodes; node++)
        node_kill(&w->cluster->nodes[node]);
    w->round++;
    unaided_check(w);
    assert_string_equal(sim.failure, "");
    assert_true(w->exempted[EXEMPT_unaided_unhealthy]);
}

/* A ceiling allows for chance, but less so in a long range of seeds. */
static void test_ceilings(void **state)
{
    (void)state;
    assert_false(exemption_exceeded(100, 8, 30));
    assert_true(exemption_exceeded(100, 9, 30));
    assert_false(exemption_exceeded(100, 241, 2000));
    assert_true(exemption_exceeded(100, 242, 2000));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_attacks_ran),      cmocka_unit_test(test_records),
        cmocka_unit_test(test_secrets),          cmocka_unit_test(test_denials),
        cmocka_unit_test(test_denials_by_clock), cmocka_unit_test(test_crash_window),
        cmocka_unit_test(test_unaided_service),  cmocka_unit_test(test_ceilings),
    };
    return cmocka_run_group_tests(tests, run_begin, run_end);
}
