/* The backup job's core keeps the guarantees of core.h over years, whatever fails and whenever it
 * restarts. job_sim.c checks them in every step. */
#include <errno.h>

#include <internal/base/base.h>

#include "tests/lib/unit.h"
#include "tests/mutation/backup_bugs.h"
#include "tests/unit/client/tools/agent/backup/job_sim.h"

enum backup_bug backup_bug;

static const struct disturbance {
    unsigned outage;
    uint64_t duration_ms;                 /* 1 fails a single action */
    void (*restart)(struct job_sim *sim); /* is called at the outage's end; may be NULL */
} disturbances[] = {
    {0, 0, job_sim_kill},
    {0, 0, job_sim_stop},
    {CLUSTER_DOWN | DISK_GONE, 1, NULL},
    {CLUSTER_DOWN | DISK_GONE | WRITES_IN_DOUBT, 1, NULL},
    {CLUSTER_DOWN, 12 * MINUTE_MS, NULL},
    {DISK_GONE, 12 * MINUTE_MS, job_sim_stop},
    {DISK_FULL | 1 << WRITE_REPORT, 12 * MINUTE_MS, job_sim_kill},
    {REPORTS_DENIED | PRUNING_LOCKED, 12 * MINUTE_MS, NULL},
};

static void disturb(struct job_sim *sim, const struct disturbance *disturbance)
{
    sim->outage = disturbance->outage;
    job_sim_run(sim, disturbance->duration_ms);
    if (disturbance->restart != NULL)
        disturbance->restart(sim);
    sim->outage = 0;
}

/* Tries each disturbance on a copy of the job, and lets that recover. */
static enum violation try_disturbances(const struct job_sim *sim)
{
    enum violation violation = sim->violation;
    for (size_t i = 0; violation == NO_VIOLATION && i < KHO_COUNT_OF(disturbances); i++) {
        struct job_sim copy;
        job_sim_copy(&copy, sim);
        disturb(&copy, &disturbances[i]);
        job_sim_run(&copy, job_sim_recovery_ms(&copy) + MINUTE_MS);
        violation = copy.violation;
        job_sim_fini(&copy);
    }
    return violation;
}

/* Runs the job until a check and its rotation have ended, and disturbs it after every event. */
static void disturb_one_check(struct job_sim *sim)
{
    const uint64_t previous_ms = sim->disk.mark_ms;
    while (sim->violation == NO_VIOLATION &&
           (sim->disk.mark_ms == previous_ms || sim->disk.steps_left > 0)) {
        job_sim_step(sim);
        sim->violation = try_disturbances(sim);
    }
}

/* One check finds each kind of fault, and the next finds that two have been repaired. The idle
 * rounds are all alike, so only the last ones before each check are disturbed. */
static enum violation disturb_every_event(void)
{
    const uint64_t every_ms = 3 * HOUR_MS, idle_ms = every_ms - 2 * MINUTE_MS;
    struct job_sim sim;
    job_sim_init(&sim, every_ms);
    job_sim_run(&sim, HOUR_MS);

    job_sim_run(&sim, sim.disk.mark_ms + idle_ms - sim.now_ms);
    for (enum subject subject = 0; subject < THE_CHECK; subject++)
        job_sim_set_fault(&sim, subject, true);
    disturb_one_check(&sim);
    assert_true(sim.violation != NO_VIOLATION || sim.reported == 5);

    job_sim_run(&sim, sim.disk.mark_ms + idle_ms - sim.now_ms);
    job_sim_set_fault(&sim, OLD_POINT, false);
    job_sim_set_fault(&sim, FIRST_LEDGER, false);
    disturb_one_check(&sim);
    assert_true(sim.violation != NO_VIOLATION || sim.reported == 3);

    job_sim_fini(&sim);
    return sim.violation;
}

static void test_a_failure_or_a_restart_after_every_event(void **state)
{
    (void)state;
    assert_int_equal(disturb_every_event(), NO_VIOLATION);
}

static void test_deliberate_bugs_are_found(void **state)
{
    static const enum violation expected[] = {
        [BUG_job_marks_unreported] = RESULT_LOST,    [BUG_job_passes_forgery] = FINDING_LOST,
        [BUG_job_skips_rotation] = ROTATION_SKIPPED, [BUG_job_check_clears_all] = FINDING_LOST,
        [BUG_job_accepts_denial] = FINDING_LOST,     [BUG_job_prunes_unchecked] = PRUNED_UNCHECKED,
        [BUG_job_never_interrupts] = POINT_LATE,     [BUG_job_keeps_chain] = CHAIN_KEPT,
    };
    (void)state;

    for (enum backup_bug bug = BUG_none + 1; bug < KHO_COUNT_OF(expected); bug++) {
        backup_bug = bug;
        const enum violation found = disturb_every_event();
        backup_bug = BUG_none;
        if (found != expected[bug])
            fail_msg("bug %d has caused violation %d instead of %d", bug, found, expected[bug]);
    }
}

/* Returns a time of up to two weeks. Each order of magnitude is about equally likely. */
static uint64_t random_duration_ms(struct kho_random *random)
{
    return kho_random_below(random, 2 * WEEK_MS >> kho_random_below(random, 24));
}

static void test_four_years_of_faults_outages_and_restarts(void **state)
{
    struct kho_random random;
    struct job_sim sim;
    (void)state;
    kho_random_init(&random, 1);
    job_sim_init(&sim, WEEK_MS);

    for (const uint64_t end_ms = sim.now_ms + 208 * WEEK_MS; sim.now_ms < end_ms;) {
        /* Each damage stands for another file, so the previous finding must have ended. */
        const enum subject subject = (enum subject)kho_random_below(&random, THE_CHECK);
        if (sim.faults[subject].exists || !sim.disk.findings[subject])
            job_sim_set_fault(&sim, subject, !sim.faults[subject].exists);
        job_sim_run(&sim, random_duration_ms(&random));

        struct disturbance one =
            disturbances[kho_random_below(&random, KHO_COUNT_OF(disturbances))];
        one.outage |= 1u << kho_random_below(&random, LOG_CHECKED);
        one.duration_ms = random_duration_ms(&random) / 4;
        disturb(&sim, &one);
        assert_int_equal(sim.violation, NO_VIOLATION);
    }

    assert_in_range(sim.checks, 160, 208);
    job_sim_fini(&sim);
}

/* A week begins at the end of a check, which takes a day. */
static void test_daily_restarts_cause_no_extra_work(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);

    for (unsigned day = 0; day < 365; day++) {
        job_sim_run(&sim, 24 * HOUR_MS);
        assert_int_equal(sim.reported, 0);
        job_sim_stop(&sim);
    }

    assert_int_equal(sim.violation, NO_VIOLATION);
    assert_in_range(sim.checks, 44, 52);
    assert_in_range(sim.chains, 44, 52);
    job_sim_fini(&sim);
}

static void test_a_forgotten_restore_is_a_finding_and_stops_no_rotation(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);
    sim.outage = PRUNING_LOCKED;

    job_sim_run(&sim, 72 * HOUR_MS);
    assert_int_equal(sim.reported, 0);
    job_sim_set_fault(&sim, LAST_LEDGER, true);
    job_sim_run(&sim, WEEK_MS);
    assert_true(sim.disk.findings[THE_CHECK] && sim.disk.findings[LAST_LEDGER]);

    sim.outage = 0;
    job_sim_run(&sim, 5 * HOUR_MS);
    assert_int_equal(sim.reported, 1);
    assert_int_equal(sim.violation, NO_VIOLATION);
    job_sim_fini(&sim);
}

/* Returns true if the job counts a success, and so does not seem stalled, within this time. */
static bool succeeds_within(struct job_sim *sim, uint64_t duration_ms)
{
    const uint64_t successes = sim->process.core.successes;
    job_sim_run(sim, duration_ms);
    assert_int_equal(sim->violation, NO_VIOLATION);
    return sim->process.core.successes > successes;
}

/* The outages hit the start, the first full point, and the day-long verification after it. */
static void test_the_job_seems_stalled_only_while_a_failure_lasts(void **state)
{
    static const unsigned outages[] = {CLUSTER_DOWN, DISK_GONE, 1 << TASK_LOSS_CHECK};
    (void)state;

    for (size_t i = 0; i < KHO_COUNT_OF(outages); i++) {
        for (unsigned hour = 0; hour < 10; hour++) {
            struct job_sim sim;
            job_sim_init(&sim, WEEK_MS);
            job_sim_run(&sim, hour * HOUR_MS);

            sim.outage = outages[i];
            job_sim_run(&sim, 3 * MINUTE_MS);
            assert_false(succeeds_within(&sim, HOUR_MS));

            sim.outage = 0;
            assert_true(succeeds_within(&sim, 45 * MINUTE_MS));
            job_sim_fini(&sim);
        }
    }
}

/* Lets `count` attempts at a full point fail after `work_ms` each. All interim backups succeed. */
static void fail_full_points(struct job_sim *sim, unsigned count, uint64_t work_ms)
{
    for (unsigned i = 0; i < count; i++) {
        while (sim->disk.dumped_ms < work_ms)
            job_sim_step(sim);

        sim->disk.dumped_ms = 0;
        sim->process.tasks[0].failed = true;
        sim->process.event = (struct backup_event){.kind = EVENT_FAILED, .status = -EIO};
    }
}

static void test_interim_backups_do_not_hide_a_failing_full_point(void **state)
{
    static const struct {
        uint64_t work_ms;
        unsigned failures; /* after so many, the job must seem stalled */
    } cases[] = {{10 * MINUTE_MS, 1}, {45 * MINUTE_MS, 3}, {3 * HOUR_MS, 3}};
    (void)state;

    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct job_sim sim;
        job_sim_init(&sim, WEEK_MS);
        sim.disk.mark_ms = sim.now_ms;

        fail_full_points(&sim, cases[i].failures, cases[i].work_ms);
        const uint64_t successes = sim.process.core.successes;
        fail_full_points(&sim, 20, cases[i].work_ms);
        assert_int_equal(sim.process.core.successes, successes);

        /* Once a full point is complete, its failures do not count against the next one. */
        assert_true(succeeds_within(&sim, 5 * HOUR_MS));
        sim.disk.chain_ms = 0;
        fail_full_points(&sim, 1, HOUR_MS);
        assert_true(succeeds_within(&sim, 45 * MINUTE_MS));
        job_sim_fini(&sim);
    }
}

/* The job's own verification has passed the point before the damage. */
static void test_the_finding_of_a_command_is_taken_up_during_a_verification(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);
    job_sim_run(&sim, 6 * HOUR_MS);

    job_sim_set_fault(&sim, LATEST_POINT, true);
    sim.disk.findings[LATEST_POINT] = true;
    job_sim_run(&sim, 3 * MINUTE_MS);
    assert_int_equal(sim.reported, 1);

    job_sim_run(&sim, 5 * HOUR_MS);
    assert_int_equal(sim.chains, 2);
    assert_false(sim.process.verified);
    job_sim_fini(&sim);
}

static void test_a_failed_full_point_is_retried_during_a_verification(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);

    sim.outage = FULL_POINTS_FAIL;
    assert_false(succeeds_within(&sim, 6 * HOUR_MS));

    sim.outage = 0;
    assert_true(succeeds_within(&sim, 5 * HOUR_MS));
    assert_int_equal(sim.chains, 1);
    assert_false(sim.process.verified);
    job_sim_fini(&sim);
}

/* A new collection makes a full point due, which takes four hours. */
static void test_a_new_chain_is_written_and_read_during_a_verification(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);
    job_sim_run(&sim, 6 * HOUR_MS);

    sim.disk.chain_ms = 0;
    job_sim_run(&sim, 5 * HOUR_MS);
    assert_int_equal(sim.chains, 2);
    assert_false(sim.disk.chain_unread);
    assert_false(sim.process.verified);
    job_sim_fini(&sim);
}

static void test_full_points_that_are_always_due_let_the_check_end(void **state)
{
    struct job_sim sim;
    (void)state;
    job_sim_init(&sim, WEEK_MS);

    for (const uint64_t end_ms = sim.now_ms + 50 * HOUR_MS; sim.now_ms < end_ms;) {
        sim.disk.chain_ms = 0;
        job_sim_step(&sim);
    }

    assert_int_equal(sim.checks, 1);
    job_sim_fini(&sim);
}

/* Each loss check finds the chain damaged that the backup before it has started. */
static void test_storage_that_damages_every_chain_is_not_filled(void **state)
{
    struct backup_core core = {.every_ms = 5 * MINUTE_MS, .check_every_ms = WEEK_MS};
    struct backup_event event = {.kind = EVENT_TIMER};
    struct backup_finding damage = {.kind = BACKUP_DAMAGE, .status = -EIO};
    (void)state;

    for (uint64_t now_ms = 1; now_ms < WEEK_MS && damage.id < 100; now_ms++) {
        const struct backup_action action = backup_core_step(&core, &event, now_ms);
        event = (struct backup_event){.kind = EVENT_ENDED};
        if (action.kind == ACTION_WAIT) {
            now_ms = action.until_ms;
            event.kind = EVENT_TIMER;
        } else if (action.kind == TASK_LOSS_CHECK) {
            event = (struct backup_event){
                .kind = EVENT_FOUND, .finding = damage, .in_latest_chain = true};
        } else if (action.replaces_chains && !action.interim) {
            damage.id++;
        }
    }

    assert_in_range(damage.id, 7, 16);
    backup_core_fini(&core);
}

/* Runs a job whose last check has just ended for `hours`, while each backup fails with `status`.
 * Returns how often it prunes. */
static unsigned count_prunings(int status, uint64_t hours)
{
    struct backup_core core = {.every_ms = 5 * MINUTE_MS, .check_every_ms = WEEK_MS};
    struct backup_event event = {.kind = EVENT_TIMER};
    unsigned verifications = 0, prunings = 0;

    for (uint64_t now_ms = 1; now_ms < hours * HOUR_MS; now_ms++) {
        const struct backup_action action = backup_core_step(&core, &event, now_ms);
        event = (struct backup_event){.kind = EVENT_ENDED};
        if (action.kind == ACTION_WAIT) {
            now_ms = action.until_ms;
            event.kind = EVENT_TIMER;
        } else if (action.kind == TASK_BACKUP) {
            event = (struct backup_event){.kind = EVENT_FAILED, .status = status};
        }

        verifications += action.kind == TASK_VERIFY;
        prunings += action.kind == TASK_PRUNE;
    }

    assert_int_equal(verifications, prunings);
    backup_core_fini(&core);
    return prunings;
}

/* A full volume is checked at once, and then after 1, 2, 4, 8 and 16 hours, and after each day. */
static void test_a_full_volume_is_pruned_before_the_weekly_check(void **state)
{
    (void)state;
    assert_int_equal(count_prunings(-ENOSPC, 1), 1);
    assert_int_equal(count_prunings(-EDQUOT, 32), 6);
    assert_int_equal(count_prunings(-ENOSPC, 32 + 2 * 24), 8);
    assert_int_equal(count_prunings(-EIO, 32), 0);
}

/* No backup ever ends, as under a rate limit that is far too low. */
static void test_interruptions_nest_only_twice(void **state)
{
    struct backup_core core = {.every_ms = 5 * MINUTE_MS, .check_every_ms = WEEK_MS};
    struct backup_event event = {.kind = EVENT_TIMER};
    unsigned interim = 0;
    (void)state;

    for (uint64_t now_ms = 1; now_ms < HOUR_MS; now_ms += MINUTE_MS) {
        const struct backup_action action = backup_core_step(&core, &event, now_ms);
        event.kind = action.kind == TASK_LOAD ? EVENT_ENDED : EVENT_TIMER;
        interim += action.interim;
    }

    assert_int_equal(interim, 2);
    backup_core_fini(&core);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_failure_or_a_restart_after_every_event),
        cmocka_unit_test(test_deliberate_bugs_are_found),
        cmocka_unit_test(test_four_years_of_faults_outages_and_restarts),
        cmocka_unit_test(test_daily_restarts_cause_no_extra_work),
        cmocka_unit_test(test_a_forgotten_restore_is_a_finding_and_stops_no_rotation),
        cmocka_unit_test(test_the_job_seems_stalled_only_while_a_failure_lasts),
        cmocka_unit_test(test_interim_backups_do_not_hide_a_failing_full_point),
        cmocka_unit_test(test_the_finding_of_a_command_is_taken_up_during_a_verification),
        cmocka_unit_test(test_a_failed_full_point_is_retried_during_a_verification),
        cmocka_unit_test(test_a_new_chain_is_written_and_read_during_a_verification),
        cmocka_unit_test(test_full_points_that_are_always_due_let_the_check_end),
        cmocka_unit_test(test_storage_that_damages_every_chain_is_not_filled),
        cmocka_unit_test(test_a_full_volume_is_pruned_before_the_weekly_check),
        cmocka_unit_test(test_interruptions_nest_only_twice),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
