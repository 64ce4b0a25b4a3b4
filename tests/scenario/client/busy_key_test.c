/* busy_key_test.c: one key keeps serving in a surge, and recovers, however many clients write it
 * (R18). All times are virtual. */
#include "tests/scenario/lib/overload.h"

enum { KEY_CAPACITY = 50, SETTLING_S = 5, MEASURED_S = 15 };

/* Each put gets a ballot of its own, as conditional writes and deletes do. */
static struct trial *begin_one_key(enum bottleneck bottleneck, uint32_t clients,
                                   uint32_t deadline_ms, uint32_t cancel_ms)
{
    const struct trial_options options = {bottleneck,  LOAD_PUT,     clients,
                                          deadline_ms, KEY_CAPACITY, 1};
    struct trial *t = trial_create_shaped(
        &options, (struct trial_shape){.keys = 1, .cancel_ms = cancel_ms, .flushes = true});
    if (t->sim.failed)
        fail_msg("%s", t->sim.failure);
    return t;
}

/* The capacity is what one writer gets if it has the key to itself, and never pauses. */
static void test_capacity_is_that_of_one_writer(void **state)
{
    (void)state;
    for (enum bottleneck bottleneck = 0; bottleneck <= BOTTLENECK_CPU; bottleneck++) {
        struct trial *t = begin_one_key(bottleneck, 1, LONG_MS, 0);
        load_set_workers(&t->load, 1);
        trial_offer(t, 0, SETTLING_S);
        assert_in_range(trial_offer(t, 0, MEASURED_S), 90, 102);
        end(t);
    }
}

static void expect_surge(struct trial *t, uint32_t offered_percent, uint32_t least_percent)
{
    trial_offer(t, offered_percent, SETTLING_S);
    assert_in_range(trial_offer(t, offered_percent, MEASURED_S), least_percent, 110);
}

/* Offers two and five times the capacity, and expects a recovery within `recovery_s` of each. Each
 * surge gets a new cluster, because an older log has spells without compaction, in which the disk
 * allows more than the capacity. */
static void expect_surges(enum bottleneck bottleneck, uint32_t clients, uint32_t cancel_ms,
                          uint32_t recovery_s)
{
    for (uint32_t percent = 200; percent <= 500; percent += 300) {
        struct trial *t =
            begin_one_key(bottleneck, clients, cancel_ms != 0 ? LONG_MS : SHORT_MS, cancel_ms);
        expect_surge(t, percent, 60);
        assert_in_range(trial_recover(t, recovery_s + 1), 0, recovery_s);
        end(t);
    }
}

static void test_under_a_rate_limit(void **state)
{
    (void)state;
    expect_surges(BOTTLENECK_LIMIT, 1, 0, RECOVERY_S);
    expect_surges(BOTTLENECK_LIMIT, 4, 0, RECOVERY_S);
    expect_surges(BOTTLENECK_LIMIT, 20, 0, RECOVERY_S);
}

/* Most writes collide on a slow disk even at a normal load, so the last failures can come late. */
static void test_on_a_slow_disk(void **state)
{
    (void)state;
    expect_surges(BOTTLENECK_DISK, 1, 0, RECOVERY_S);
    expect_surges(BOTTLENECK_DISK, 4, 0, 3 * RECOVERY_S);
    expect_surges(BOTTLENECK_DISK, 20, 0, 3 * RECOVERY_S);
}

static void test_callers_cancel(void **state)
{
    (void)state;
    expect_surges(BOTTLENECK_LIMIT, 1, SHORT_MS, RECOVERY_S);
}

/* This CPU needs as long for a refusal as for a write. Twenty clients therefore get less than one,
 * even without a surge. They keep that share in a surge, and a lower load then fails no call. */
static void test_on_a_slow_cpu(void **state)
{
    (void)state;
    expect_surges(BOTTLENECK_CPU, 1, 0, RECOVERY_S);

    struct trial *t = begin_one_key(BOTTLENECK_CPU, 20, SHORT_MS, 0);
    expect_surge(t, 200, 30);
    expect_surge(t, 500, 30);
    trial_offer(t, 30, RECOVERY_S);
    trial_offer(t, 30, SETTLING_S);
    assert_int_equal(t->load.counts.failed, 0);
    end(t);
}

/* Plain puts form runs (R8.12), so a surge gets more through than one ballot per put would allow.
 */
static void test_runs_exceed_the_capacity(void **state)
{
    (void)state;
    for (enum bottleneck bottleneck = 0; bottleneck <= BOTTLENECK_CPU; bottleneck++) {
        for (uint32_t clients = 1; clients <= 4; clients += 3) {
            const struct trial_options options = {bottleneck, LOAD_PUT,     clients,
                                                  SHORT_MS,   KEY_CAPACITY, 1};
            struct trial *t = trial_create_shaped(&options, (struct trial_shape){.keys = 1});
            trial_offer(t, 500, SETTLING_S);
            assert_in_range(trial_offer(t, 500, SETTLING_S), 120, 550);

            /* On this CPU, the normal load is already too much for several writers of one key. */
            if (bottleneck != BOTTLENECK_CPU || clients == 1)
                assert_in_range(trial_recover(t, RECOVERY_S + 1), 0, RECOVERY_S);
            end(t);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_capacity_is_that_of_one_writer),
        cmocka_unit_test(test_under_a_rate_limit),
        cmocka_unit_test(test_on_a_slow_disk),
        cmocka_unit_test(test_callers_cancel),
        cmocka_unit_test(test_on_a_slow_cpu),
        cmocka_unit_test(test_runs_exceed_the_capacity),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
