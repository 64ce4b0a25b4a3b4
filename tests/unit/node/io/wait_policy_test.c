/* wait_policy_test.c: tests when a shard polls, sleeps or coalesces, on a simulated clock. */
#include <internal/base/quantities.h>

#include "node/io/engine/wait_policy.h"
#include "tests/lib/unit.h"

enum { POLL_NS = 50 * US_NS, STEP_NS = 50 * US_NS, FIRST_FD = 20 };

struct waiter {
    struct wait_policy policy;
    uint64_t now_ns;
    int steps;
};

/* In each step of a load, one of the connections sends a request. */
struct load {
    int connections;
    int fd_stride;       /* the distance between their descriptors, minus 1 */
    int steps_per_yield; /* how often a polling shard loses its CPU; 0 for never */
    uint64_t yield_ns;   /* for how long */
};

static const struct load QUIET_CROWD = {.connections = 32};
static const struct load CONTENDED_CROWD = {
    .connections = 32, .steps_per_yield = 2, .yield_ns = 40 * US_NS};

static struct waiter waiter_make(uint64_t busy_poll_ns)
{
    struct waiter waiter = {.now_ns = UINT64_C(1000) * MS_NS};
    wait_policy_init(&waiter.policy, busy_poll_ns);
    return waiter;
}

static struct wait_plan plan_of(struct waiter *waiter)
{
    return wait_policy_plan(&waiter->policy, false, waiter->now_ns);
}

/* Runs the load for that long, as the engine would. Returns how many waits have polled. */
static int run(struct waiter *waiter, struct load load, int ms)
{
    struct wait_policy *policy = &waiter->policy;
    int polls = 0;

    for (int i = 0; i < ms * (MS_NS / STEP_NS); i++) {
        enum wait_kind kind = plan_of(waiter).kind;
        uint64_t now_ns = waiter->now_ns += STEP_NS;
        int step = waiter->steps++;

        if (kind == WAIT_POLL) {
            if (load.steps_per_yield > 0 && step % load.steps_per_yield == 0)
                wait_policy_note_yield(policy, now_ns - load.yield_ns, now_ns);
            wait_policy_note_poll(policy, true, now_ns, now_ns);
            polls++;
        } else if (kind == WAIT_SLEEP) {
            wait_policy_note_sleep(policy, 10 * US_NS);
        }
        wait_policy_note_readable(policy,
                                  FIRST_FD + step % load.connections * (1 + load.fd_stride));
    }
    return polls;
}

/* A shard polls after four short waits, and stops once most polls find nothing. */
static void test_short_waits(void **state)
{
    (void)state;
    struct waiter waiter = waiter_make(POLL_NS);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(plan_of(&waiter).kind, WAIT_SLEEP);
        wait_policy_note_sleep(&waiter.policy, POLL_NS - 1);
    }
    assert_int_equal(plan_of(&waiter).kind, WAIT_POLL);
    assert_int_equal(plan_of(&waiter).limit_ns, POLL_NS);

    wait_policy_note_poll(&waiter.policy, false, waiter.now_ns, waiter.now_ns);
    wait_policy_note_sleep(&waiter.policy, POLL_NS);
    assert_int_equal(plan_of(&waiter).kind, WAIT_SLEEP);
}

/* A shard that must not poll does not coalesce either. */
static void test_disabled(void **state)
{
    (void)state;
    struct waiter waiter = waiter_make(0);
    assert_int_equal(run(&waiter, CONTENDED_CROWD, 100), 0);
    assert_int_equal(plan_of(&waiter).kind, WAIT_SLEEP);
}

/* On a contended CPU, a shard waits for a quarter of its connections, however they are numbered. */
static void test_coalescing(void **state)
{
    (void)state;
    struct load load = CONTENDED_CROWD;
    for (load.fd_stride = 0; load.fd_stride < 16; load.fd_stride++) {
        struct waiter waiter = waiter_make(POLL_NS);
        run(&waiter, load, 20);

        struct wait_plan plan = plan_of(&waiter);
        assert_int_equal(plan.kind, WAIT_COALESCE);
        assert_int_equal(plan.completions, 8);
        assert_int_equal(plan.limit_ns, WAIT_COALESCE_NS);
    }
}

/* A few clients never wait for each other, and a lone one keeps the benefit of polling. */
static void test_few_clients(void **state)
{
    (void)state;
    struct load load = CONTENDED_CROWD;
    for (load.connections = 1; load.connections < 8; load.connections++) {
        struct waiter waiter = waiter_make(POLL_NS);
        run(&waiter, load, 20);
        assert_int_equal(plan_of(&waiter).kind, load.connections < 4 ? WAIT_POLL : WAIT_SLEEP);
    }
}

/* A shard that waits for its disk wakes at the first completion. */
static void test_disk(void **state)
{
    (void)state;
    struct waiter waiter = waiter_make(POLL_NS);
    run(&waiter, CONTENDED_CROWD, 20);
    assert_int_equal(wait_policy_plan(&waiter.policy, true, waiter.now_ns).kind, WAIT_SLEEP);
}

/* Interrupts, a light neighbour and a stall of the machine do not keep a shard from polling. */
static void test_own_cpu(void **state)
{
    (void)state;
    const struct load loads[] = {
        {.connections = 32, .steps_per_yield = 1, .yield_ns = 15 * US_NS},
        {.connections = 32, .steps_per_yield = 8, .yield_ns = 40 * US_NS},
    };

    for (size_t i = 0; i < KHO_COUNT_OF(loads); i++) {
        struct waiter waiter = waiter_make(POLL_NS);
        run(&waiter, QUIET_CROWD, 1);
        wait_policy_note_yield(&waiter.policy, waiter.now_ns - 100 * MS_NS, waiter.now_ns);
        assert_int_equal(run(&waiter, loads[i], 1000), 1000 * (MS_NS / STEP_NS));
    }
}

/* A shard rarely polls while its CPU is contended, and polls again soon afterwards. */
static void test_contention_ends(void **state)
{
    (void)state;
    struct waiter waiter = waiter_make(POLL_NS);
    int polls = run(&waiter, CONTENDED_CROWD, 5000);
    assert_in_range(polls, 1, waiter.steps / 50);

    run(&waiter, QUIET_CROWD, 500);
    assert_int_equal(plan_of(&waiter).kind, WAIT_POLL);
}

/* The first request after a pause does not wait for the clients that were active before it. */
static void test_crowd_leaves(void **state)
{
    (void)state;
    struct waiter waiter = waiter_make(POLL_NS);
    run(&waiter, CONTENDED_CROWD, 21);
    waiter.now_ns += 4 * MS_NS;
    assert_int_equal(plan_of(&waiter).kind, WAIT_POLL);
}

/* Two polls that end far too late pause polling for 2 s, in which the CPU counts as contended. */
static void test_overruns(void **state)
{
    (void)state;
    const struct load lone = {.connections = 1};
    struct waiter waiter = waiter_make(POLL_NS);
    run(&waiter, lone, 1);

    for (int i = 0; i < 2; i++) {
        assert_int_equal(plan_of(&waiter).kind, WAIT_POLL);
        waiter.now_ns += 3 * MS_NS;
        wait_policy_note_poll(&waiter.policy, true, waiter.now_ns - 2 * MS_NS, waiter.now_ns);
    }

    assert_int_equal(run(&waiter, lone, 1000), 0);
    assert_int_equal(run(&waiter, QUIET_CROWD, 999), 0);
    assert_int_equal(plan_of(&waiter).kind, WAIT_COALESCE);
    run(&waiter, QUIET_CROWD, 1);
    assert_int_equal(plan_of(&waiter).kind, WAIT_POLL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_short_waits),
        cmocka_unit_test(test_disabled),
        cmocka_unit_test(test_coalescing),
        cmocka_unit_test(test_few_clients),
        cmocka_unit_test(test_disk),
        cmocka_unit_test(test_own_cpu),
        cmocka_unit_test(test_contention_ends),
        cmocka_unit_test(test_crowd_leaves),
        cmocka_unit_test(test_overruns),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
