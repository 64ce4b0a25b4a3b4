/* throttle_test.c: tests the limit, the share and the reservation of a repair's throttle. */
#include "client/admin/repair/throttle.h"
#include "tests/lib/unit.h"

#include <internal/api/repair.h>
#include <internal/base/quantities.h>

enum { MS = 1000000, SECONDS = 20, STEPS = 8 };

/* A shard on which a repair always has work. */
struct lane {
    bool restores;
    uint64_t step_ms;
    uint64_t step_bytes; /* 0 for the usual size */
    struct throttle_shard shard;
    struct throttle_step steps[STEPS];
    uint64_t copied;
    uint32_t overlap; /* the most steps that have run at once */
};

static void lane_tick(struct lane *lane, struct throttle *throttle, uint64_t now_ns)
{
    uint64_t bytes = lane->step_bytes != 0 ? lane->step_bytes : THROTTLE_STEP_BYTES;
    for (struct throttle_step *step = lane->steps; step < lane->steps + STEPS; step++) {
        if (now_ns >= step->begun_ns + lane->step_ms * MS)
            throttle_end(step, now_ns);
        if (step->running)
            continue;
        step->shards[0] = &lane->shard;
        step->shard_count = 1;
        step->restores = lane->restores;
        if (throttle_ready_ns(throttle, step) > now_ns)
            continue;
        throttle_begin(step, now_ns);
        throttle_charge(throttle, step, bytes, now_ns);
        lane->copied += bytes;
        lane->overlap = (uint32_t)kho_max(lane->overlap, lane->shard.steps);
    }
}

static void run(struct lane *lanes, size_t count, uint64_t max_rate)
{
    struct throttle throttle = {.max_rate = max_rate};
    for (uint64_t ms = 60000; ms < 60000 + SECONDS * 1000; ms++)
        for (size_t i = 0; i < count; i++)
            lane_tick(&lanes[i], &throttle, ms * MS);
}

static void expect(const struct lane *lane, uint64_t rate, uint32_t overlap)
{
    assert_in_range(lane->copied / SECONDS, rate * 96 / 100, rate * 104 / 100);
    assert_int_equal(lane->overlap, overlap);
}

static uint64_t one_step_per(uint64_t ms)
{
    return THROTTLE_STEP_BYTES * 1000 / ms;
}

/* Each shard gives its own share, however slow another one is. */
static void test_shares(void **state)
{
    struct lane lanes[] = {{.restores = true, .step_ms = 2},
                           {.step_ms = 2},
                           {.step_ms = 20, .shard.quiet = true},
                           {.restores = true, .step_ms = 2000}};
    (void)state;
    run(lanes, KHO_COUNT_OF(lanes), UINT64_C(1000) * MIB);
    expect(&lanes[0], one_step_per(3), 1);
    expect(&lanes[1], one_step_per(8), 1);
    expect(&lanes[2], one_step_per(20) * THROTTLE_STEPS_MAX, THROTTLE_STEPS_MAX);
    expect(&lanes[3], one_step_per(2000) * THROTTLE_STEPS_MAX, THROTTLE_STEPS_MAX);
}

/* Slow shards give the reserved rate, whatever the size of the steps. */
static void test_reservation(void **state)
{
    struct lane lanes[] = {{.restores = true, .step_ms = 24},
                           {.restores = true, .step_ms = 80},
                           {.step_ms = 80},
                           {.restores = true, .step_ms = 200, .step_bytes = MIB},
                           {.step_ms = 40, .step_bytes = MIB / 64}};
    (void)state;
    run(lanes, KHO_COUNT_OF(lanes), KHO_RATE_DEFAULT);
    expect(&lanes[0], KHO_RATE_RESTORE, 1);
    expect(&lanes[1], KHO_RATE_RESTORE, 3);
    expect(&lanes[2], KHO_RATE_MOVE, 1);
    expect(&lanes[3], KHO_RATE_RESTORE, 1);
    expect(&lanes[4], KHO_RATE_MOVE, 3);
}

/* The limit comes before the reservation. Without a limit, no rule applies. */
static void test_limit(void **state)
{
    struct lane limited = {.restores = true, .step_ms = 2}, unlimited = limited;
    (void)state;
    run(&limited, 1, MIB / 4);
    expect(&limited, MIB / 4, 1);
    run(&unlimited, 1, 0);
    expect(&unlimited, one_step_per(2) * STEPS, STEPS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shares),
        cmocka_unit_test(test_reservation),
        cmocka_unit_test(test_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
