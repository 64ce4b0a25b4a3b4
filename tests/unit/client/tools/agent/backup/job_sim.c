/* job_sim.c: see job_sim.h. */
#include "tests/unit/client/tools/agent/backup/job_sim.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/base.h>

enum { ROTATION_STEPS = 4, ACTION_MS = 50, TIMEOUT_MS = 5000 };

static const struct backup_finding findings[SUBJECTS] = {
    [OLD_POINT] = {BACKUP_DAMAGE, -EIO, 1, "a.000001.full"},
    [LATEST_POINT] = {BACKUP_DAMAGE, -EIO, 2, "a.000002.full"},
    [NEW_POINT] = {BACKUP_DAMAGE, -EIO, 3, "b.000003.incremental"},
    [FIRST_LEDGER] = {BACKUP_FORGERY, -EIO, 4, "a"},
    [LAST_LEDGER] = {BACKUP_FORGERY, -EIO, 5, "b"},
    [THE_CHECK] = {BACKUP_INCOMPLETE, -EIO, 0, "check"},
};

static enum subject subject_of(const struct backup_finding *finding)
{
    return finding->id == 0 ? THE_CHECK : (enum subject)(finding->id - 1);
}

static void require(struct job_sim *sim, bool holds, enum violation violation)
{
    if (!holds && sim->violation == NO_VIOLATION)
        sim->violation = violation;
}

static const struct finding_entry *open_entry(const struct job_sim *sim, enum subject subject)
{
    const struct finding_entry *entry =
        finding_set_find(&sim->process.core.findings, &findings[subject]);
    return entry != NULL && entry->open ? entry : NULL;
}

/* With weekly checks, this is four hours. A verification takes five times as long. */
static uint64_t full_point_ms(const struct job_sim *sim)
{
    return sim->process.core.check_every_ms / 42;
}

uint64_t job_sim_recovery_ms(const struct job_sim *sim)
{
    return HOUR_MS + 15 * full_point_ms(sim);
}

static struct backup_event ended(enum backup_outcome outcome)
{
    return (struct backup_event){.kind = EVENT_ENDED, .outcome = outcome};
}

/* --- Tasks ------------------------------------------------------------------------------------ */

static void start_task(struct job_sim *sim, const struct backup_action *action)
{
    struct job_process *process = &sim->process;
    KHO_ASSERT(process->task_count < BACKUP_TASKS_MAX);
    struct sim_task *task = &process->tasks[process->task_count++];
    *task = (struct sim_task){.action = *action};

    if (action->kind == TASK_LOAD)
        process->verified = process->compared = false;
    if (action->kind == TASK_PRUNE)
        require(sim, process->verified && process->compared, PRUNED_UNCHECKED);
    if (action->afresh)
        sim->disk.verified_ms = 0;
    if (action->begins_rotation && process->steps_left == 0 &&
        (sim->outage & 1 << TASK_SEARCH) == 0)
        process->steps_left = ROTATION_STEPS;
    if (action->kind != TASK_BACKUP)
        return;

    process->backed_up_ms = sim->now_ms;
    task->full = sim->now_ms - sim->disk.chain_ms > process->core.check_every_ms;
    for (enum subject one = LATEST_POINT; action->replaces_chains && one <= NEW_POINT; one++)
        task->full |= sim->faults[one].in_latest_chain && open_entry(sim, one) != NULL;
    task->full &= !action->interim;
}

/* Returns the event that the task has for a subject, or EVENT_TIMER for none. */
static enum backup_event_kind examine(const struct job_sim *sim, const struct sim_task *task,
                                      enum subject subject)
{
    const struct fault *fault = &sim->faults[subject];
    const enum backup_event_kind glance = fault->exists ? EVENT_FOUND : EVENT_TIMER;
    const enum backup_event_kind verdict = fault->exists ? EVENT_FOUND : EVENT_PASSED;

    switch (task->action.kind) {
    case TASK_LOAD:
        return sim->disk.findings[subject] ? EVENT_LOADED : EVENT_TIMER;
    case TASK_BACKUP:
        if (!task->action.interim || !sim->disk.findings[subject])
            return EVENT_TIMER;
        return open_entry(sim, subject) == NULL ? EVENT_LOADED : EVENT_TIMER;
    case TASK_VERIFY:
        return subject <= NEW_POINT ? glance : EVENT_TIMER;
    case TASK_LOSS_CHECK:
        return fault->unread ? glance : EVENT_TIMER;
    case TASK_RECHECK:
        return subject <= NEW_POINT && open_entry(sim, subject) != NULL ? verdict : EVENT_TIMER;
    case TASK_SEARCH:
        if (findings[subject].kind != BACKUP_FORGERY)
            return EVENT_TIMER;
        if (open_entry(sim, subject) != NULL)
            return task->action.begins_rotation ? verdict : EVENT_TIMER;
        return sim->process.steps_left == (subject == FIRST_LEDGER ? ROTATION_STEPS : 1)
                   ? glance
                   : EVENT_TIMER;
    default:
        return EVENT_TIMER;
    }
}

/* Lets time pass. Returns true if the task has done all its work, and false if it must pause. */
static bool work(struct job_sim *sim, struct sim_task *task, uint64_t until_ms)
{
    uint64_t *done_ms = &task->worked_ms, total_ms = 0;
    if (task->full) {
        done_ms = &sim->disk.dumped_ms;
        total_ms = full_point_ms(sim);
    } else if (task->action.kind == TASK_VERIFY) {
        done_ms = &sim->disk.verified_ms;
        total_ms = 5 * full_point_ms(sim);
    } else if (task->action.kind == TASK_PRUNE || task->action.kind == TASK_RECHECK ||
               task->action.begins_rotation ||
               (task->action.kind == TASK_LOSS_CHECK && !task->action.interim &&
                sim->process.verified && !sim->process.compared)) {
        total_ms = full_point_ms(sim) / 4;
    }

    uint64_t slice_ms = kho_min(total_ms - *done_ms, until_ms - sim->now_ms);
    sim->now_ms += slice_ms;
    *done_ms += slice_ms;
    return *done_ms == total_ms;
}

/* The regular full points are of all collections, and the others only of the damaged ones. */
static void complete_chain(struct job_sim *sim)
{
    const bool regular = sim->now_ms - sim->disk.chain_ms > sim->process.core.check_every_ms;
    for (enum subject one = LATEST_POINT; one <= NEW_POINT; one++)
        if (regular || open_entry(sim, one) != NULL)
            sim->faults[one].in_latest_chain = false;

    if (regular)
        sim->disk.chain_ms = sim->now_ms;
    sim->disk.dumped_ms = 0;
    sim->disk.chain_unread = true;
    sim->chains++;
}

static struct backup_event complete_task(struct job_sim *sim, const struct sim_task *task)
{
    struct job_process *process = &sim->process;
    struct backup_event event = ended(OUTCOME_DONE);

    if (task->action.kind == TASK_LOAD) {
        event.check_age_ms = sim->disk.mark_ms != 0 ? sim->now_ms - sim->disk.mark_ms : UINT64_MAX;
    } else if (task->full) {
        complete_chain(sim);
    } else if (task->action.kind == TASK_VERIFY) {
        process->verified = true;
    } else if (task->action.kind == TASK_LOSS_CHECK) {
        const struct finding_entry *entry = open_entry(sim, NEW_POINT);
        sim->faults[NEW_POINT].unread &= entry == NULL || !entry->saved;
        sim->disk.chain_unread &= task->action.interim;
        process->compared |= process->verified && !task->action.interim;
    } else if (task->action.kind == TASK_PRUNE) {
        sim->checks++;
        sim->disk.verified_ms = 0;
        process->rotated = process->sent = false;
    } else if (task->action.kind == TASK_SEARCH) {
        process->rotated |= task->action.begins_rotation;
        process->steps_left -= process->steps_left > 0;
    }
    return event;
}

static struct backup_event continue_task(struct job_sim *sim, struct sim_task *task,
                                         uint64_t until_ms)
{
    const enum backup_action_kind kind = task->action.kind;
    if (sim->process.stopping)
        return ended(OUTCOME_SKIPPED);
    if (task->failed)
        return ended(kind == TASK_LOAD ? OUTCOME_SKIPPED : OUTCOME_DONE);
    if (kind == TASK_PRUNE && (sim->outage & PRUNING_LOCKED) != 0)
        return ended(OUTCOME_BUSY);

    if ((sim->outage & 1u << kind) != 0 || (task->full && (sim->outage & FULL_POINTS_FAIL) != 0)) {
        sim->now_ms += TIMEOUT_MS;
        task->failed = true;
        return kind == TASK_SEARCH ? ended(OUTCOME_SKIPPED)
                                   : (struct backup_event){.kind = EVENT_FAILED, .status = -EIO};
    }

    while (task->next < SUBJECTS) {
        const enum subject subject = task->next++;
        const enum backup_event_kind result = examine(sim, task, subject);
        struct fault *fault = &sim->faults[subject];
        if (result == EVENT_FOUND && fault->seen_ms == 0)
            fault->seen_ms = sim->now_ms;
        if (result != EVENT_TIMER)
            return (struct backup_event){.kind = result,
                                         .finding = findings[subject],
                                         .in_latest_chain = fault->in_latest_chain};
    }

    return work(sim, task, until_ms) ? complete_task(sim, task)
                                     : (struct backup_event){.kind = EVENT_TIMER};
}

/* --- Writes ----------------------------------------------------------------------------------- */

static void apply_write(struct job_sim *sim, const struct backup_action *action)
{
    const enum subject subject = subject_of(&action->finding);
    switch (action->kind) {
    case WRITE_FINDING:
        sim->disk.findings[subject] = true;
        break;
    case WRITE_REMOVAL:
        require(sim, sim->faults[subject].seen_ms == 0, FINDING_LOST);
        sim->disk.findings[subject] = false;
        break;
    case WRITE_REPORT:
        for (enum subject one = 0; action->open_count == 0 && one < SUBJECTS; one++)
            require(sim, sim->faults[one].seen_ms == 0 || !sim->disk.findings[one], FINDING_LOST);
        sim->process.sent |= action->ends_check;
        if ((sim->outage & REPORTS_DENIED) == 0)
            sim->reported = action->open_count;
        break;
    case WRITE_POSITION:
        sim->disk.steps_left = sim->process.steps_left;
        break;
    case WRITE_MARK:
        require(sim, sim->process.rotated, ROTATION_SKIPPED);
        require(sim, sim->process.sent, RESULT_LOST);
        sim->disk.mark_ms = sim->now_ms;
        break;
    default:
        break;
    }
}

static struct backup_event perform_write(struct job_sim *sim, const struct backup_action *action)
{
    const bool fails = (sim->outage & 1u << action->kind) != 0;
    if (!fails || (sim->outage & WRITES_IN_DOUBT) != 0)
        apply_write(sim, action);

    if (fails) {
        sim->now_ms += TIMEOUT_MS;
        return ended(OUTCOME_FAILED);
    }
    const bool denied = action->kind == WRITE_REPORT && (sim->outage & REPORTS_DENIED) != 0;
    return ended(denied ? OUTCOME_DENIED : OUTCOME_DONE);
}

/* --- Steps ------------------------------------------------------------------------------------ */

/* Checks what must hold once the job has had time to recover. That time is much shorter than the
 * interval of the checks, so the next check cannot hide that a finding was lost. */
static void check_progress(struct job_sim *sim)
{
    const uint64_t recovery_ms = job_sim_recovery_ms(sim);
    const uint64_t cycle_ms = sim->process.core.check_every_ms + recovery_ms;
    if (sim->now_ms - sim->disturbed_ms < recovery_ms)
        return;

    size_t at_least = 0, at_most = 0;
    for (enum subject subject = 0; subject < SUBJECTS; subject++) {
        const struct fault *fault = &sim->faults[subject];
        const uint64_t known_ms = fault->seen_ms != 0 ? sim->now_ms - fault->seen_ms : 0;
        const bool recent = sim->now_ms - kho_max(fault->changed_ms, sim->disturbed_ms) < cycle_ms;
        const bool due = known_ms > 1000 || (fault->exists && !recent);
        at_least += due;
        at_most += fault->exists || recent;

        require(sim, !due || sim->disk.findings[subject], FINDING_LOST);
        require(sim, fault->exists || recent || !sim->disk.findings[subject], FINDING_STALE);
        require(sim, !fault->in_latest_chain || known_ms < 4 * full_point_ms(sim), CHAIN_KEPT);
    }

    require(sim, sim->reported >= at_least, FINDING_LOST);
    require(sim, sim->reported <= at_most, FINDING_STALE);
    require(sim, sim->now_ms - sim->disk.mark_ms < cycle_ms, CHECK_OVERDUE);
}

void job_sim_step(struct job_sim *sim)
{
    struct job_process *process = &sim->process;
    process->event.stopping = process->stopping;
    const struct backup_action action =
        backup_core_step(&process->core, &process->event, sim->now_ms);
    sim->now_ms += ACTION_MS;

    if (action.kind == ACTION_EXIT) {
        KHO_ASSERT(process->stopping && process->task_count == 0);
        job_sim_kill(sim);
    } else if (action.kind == ACTION_WAIT) {
        sim->now_ms = kho_max(sim->now_ms, action.until_ms);
        process->event = (struct backup_event){.kind = EVENT_TIMER};
    } else if (action.kind == ACTION_RESUME || backup_action_is_task(action.kind)) {
        if (action.kind != ACTION_RESUME)
            start_task(sim, &action);
        process->event =
            continue_task(sim, &process->tasks[process->task_count - 1], action.until_ms);
        process->task_count -= process->event.kind == EVENT_ENDED;
    } else {
        process->event = perform_write(sim, &action);
    }

    /* This holds during outages too. A backup is due every minute, and timeouts can delay it. */
    require(sim, sim->now_ms - process->backed_up_ms < 3 * MINUTE_MS, POINT_LATE);
    if (sim->outage != 0)
        sim->disturbed_ms = sim->now_ms;
    check_progress(sim);
}

void job_sim_run(struct job_sim *sim, uint64_t duration_ms)
{
    const uint64_t end_ms = sim->now_ms + duration_ms;
    while (sim->now_ms < end_ms && sim->violation == NO_VIOLATION)
        job_sim_step(sim);
}

void job_sim_set_fault(struct job_sim *sim, enum subject subject, bool exists)
{
    KHO_ASSERT(subject < THE_CHECK);
    sim->faults[subject] = (struct fault){
        .exists = exists,
        .changed_ms = sim->now_ms,
        .unread = exists && subject == NEW_POINT,
        .in_latest_chain = exists && (subject == LATEST_POINT || subject == NEW_POINT)};
}

void job_sim_kill(struct job_sim *sim)
{
    const uint64_t check_every_ms = sim->process.core.check_every_ms;
    backup_core_fini(&sim->process.core);
    sim->process =
        (struct job_process){.core = {.every_ms = 5 * MINUTE_MS, .check_every_ms = check_every_ms},
                             .event.kind = EVENT_TIMER,
                             .steps_left = sim->disk.steps_left,
                             .backed_up_ms = sim->now_ms};
    sim->disturbed_ms = sim->now_ms;
}

void job_sim_stop(struct job_sim *sim)
{
    sim->process.stopping = true;
    sim->disturbed_ms = sim->now_ms;
    for (unsigned steps = 0; sim->process.stopping; steps++) {
        KHO_ASSERT(steps < 50);
        job_sim_step(sim);
    }
}

void job_sim_init(struct job_sim *sim, uint64_t check_every_ms)
{
    *sim = (struct job_sim){.now_ms = 10 * WEEK_MS, .process.core.check_every_ms = check_every_ms};
    job_sim_kill(sim);
}

void job_sim_copy(struct job_sim *copy, const struct job_sim *sim)
{
    const struct finding_set *set = &sim->process.core.findings;
    *copy = *sim;
    copy->process.core.findings = (struct finding_set){0};
    for (size_t i = 0; i < set->count; i++)
        *finding_set_add(&copy->process.core.findings, &set->entries[i].finding) = set->entries[i];
}

void job_sim_fini(struct job_sim *sim)
{
    backup_core_fini(&sim->process.core);
}
