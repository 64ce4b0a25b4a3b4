/* core.c: see core.h.
 *
 * A step first applies the event to the state. It then chooses the most urgent action: a write, an
 * interruption of the paused task, that task itself, or the next stage of the round.
 *
 * Failure: whatever fails is tried again after a pause, and holds up only what depends on it. A
 * restart loses this state, so the order in choose_write() decides what the next process knows. */
#include "client/tools/agent/backup/core/core.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/mutation.h>
#include <internal/base/quantities.h>

enum {
    ROUNDS_PER_INTERVAL = 5,
    ROUND_PAUSE_MIN_MS = 100,
    RETRY_MIN_MS = 5 * SECOND_MS,
    RETRY_MAX_MS = 30 * MINUTE_MS,
    RECURRENCE_MS = RETRY_MAX_MS + 10 * MINUTE_MS, /* a lasting fault fails again within this */
    CHANCE_FAILURES_MAX = 2, /* so many separate outages may well hit one long task */
    SEARCH_PAUSE_MAX_MS = 5 * MINUTE_MS,
    CHECK_RETRY_INTERVALS = 12,
    CHAIN_PAUSE_MAX_MS = 24 * HOUR_MS,
    ROOM_PAUSE_MAX_MS = 24 * HOUR_MS,
    POSTPONED_MAX_MS = 72 * HOUR_MS, /* a longer restore has probably been forgotten */
};

static const struct backup_finding incomplete_check = {.kind = BACKUP_INCOMPLETE,
                                                       .subject = "check"};

/* --- Pauses ----------------------------------------------------------------------------------- */

/* A changed policy or ledger must be saved within a minute, whatever the interval is. */
static uint64_t round_pause_ms(const struct backup_core *core)
{
    return kho_min(kho_max(core->every_ms / ROUNDS_PER_INTERVAL, ROUND_PAUSE_MIN_MS), MINUTE_MS);
}

/* Returns how long a task may work between two interruptions. */
static uint64_t interim_pause_ms(const struct backup_core *core)
{
    return kho_max(round_pause_ms(core), SECOND_MS);
}

/* Returns the pause that follows `previous_ms`, which is 0 at first, in an exponential backoff. */
static uint64_t back_off(uint64_t previous_ms, unsigned factor, uint64_t max_ms)
{
    return kho_min(kho_max(previous_ms * factor, RETRY_MIN_MS), max_ms);
}

/* --- Failures --------------------------------------------------------------------------------- */

static void note_failure(struct backup_core *core)
{
    core->round.failed = true;
    core->round.current = false;
    core->round.failed_ms = core->now_ms;
}

/* An interim task omits work, so normally only the next round can tell that a failure is over. But
 * that round may be days away, and a short outage must not make the job seem stalled until then. */
static bool failures_have_ceased(const struct backup_core *core)
{
    return core->now_ms - core->round.failed_ms > RECURRENCE_MS;
}

/* Returns the failures of the work that a task attempts, or NULL if they are not counted. */
static struct backup_failures *failures_of(struct backup_core *core,
                                           const struct backup_action *task)
{
    if (task->interim)
        return NULL;
    if (task->kind == TASK_BACKUP)
        return &core->backup_failures;
    return task->kind == TASK_LOSS_CHECK ? &core->loss_check_failures : NULL;
}

static void count_failure(struct backup_core *core, const struct backup_action *task)
{
    struct backup_failures *failures = failures_of(core, task);
    if (failures == NULL)
        return;

    if (failures->count == 0 || core->now_ms - failures->latest_ms > RECURRENCE_MS)
        failures->count++;
    failures->latest_ms = core->now_ms;
}

/* Each attempt at a full point may run for hours before it fails. The calm in between then proves
 * nothing, and only the success of that work does. */
static bool failures_recur(const struct backup_core *core)
{
    return core->backup_failures.count > CHANCE_FAILURES_MAX ||
           core->loss_check_failures.count > CHANCE_FAILURES_MAX;
}

/* Counts a backup with its loss check, unless something still fails. */
static void count_success(struct backup_core *core, bool interim)
{
    const bool clean = !core->round.failed && (core->round.retry_ms == 0 || !interim);
    if (clean || (failures_have_ceased(core) && !failures_recur(core)))
        core->successes++;
}

/* --- Findings --------------------------------------------------------------------------------- */

/* Returns true if the finding was not open before. */
static bool open_finding(struct backup_core *core, const struct backup_finding *finding)
{
    struct finding_entry *entry = finding_set_find(&core->findings, finding);
    if (entry == NULL)
        entry = finding_set_add(&core->findings, finding);
    if (entry->open)
        return false;

    /* If the finding was closed, a removal that has failed may yet have taken its file. */
    entry->open = true;
    entry->saved = false;
    core->report.news = true;
    return true;
}

static void close_finding(struct backup_core *core, const struct backup_finding *finding)
{
    struct finding_entry *entry = finding_set_find(&core->findings, finding);
    if (entry == NULL || !entry->open)
        return;

    /* Otherwise the report could give the all-clear in spite of a saved finding. */
    KHO_ASSERT(core->loaded);
    entry->open = false;
    core->report.news = true;
}

static void on_found(struct backup_core *core, const struct backup_event *event)
{
    if (!open_finding(core, &event->finding) || event->finding.kind != BACKUP_DAMAGE)
        return;

    core->damage.chain_wanted |= event->in_latest_chain && !KHO_MUTATION(job_keeps_chain);

    /* The cause may be an outage of the storage, so look again soon. */
    core->damage.recheck_pause_ms = core->every_ms;
    core->damage.recheck_due_ms = core->now_ms + round_pause_ms(core);
}

/* Takes a finding of an earlier process, or of a command such as `kho backup verify`. */
static void on_finding_loaded(struct backup_core *core, const struct backup_finding *finding)
{
    if (finding_set_find(&core->findings, finding) != NULL)
        return;

    /* It is saved again, because its process may have ended before the file was durable. */
    (void)open_finding(core, finding);

    /* This process has not seen the damage itself, and it may have been repaired since. */
    if (finding->kind == BACKUP_DAMAGE)
        core->damage.recheck_pause_ms = core->damage.recheck_due_ms = 0;
}

/* --- The regular check ------------------------------------------------------------------------ */

static void on_loaded(struct backup_core *core, uint64_t mark_age_ms)
{
    KHO_ASSERT(core->check.progress == CHECK_IDLE);
    core->loaded = true;

    uint64_t age_ms = core->check.unmarked ? core->now_ms - core->check.ended_ms : mark_age_ms;
    bool incomplete =
        core->check.retry_ms != 0 || finding_set_count_open(&core->findings, BACKUP_INCOMPLETE) > 0;
    if ((age_ms > core->check_every_ms || incomplete) && core->now_ms >= core->check.retry_due_ms)
        core->check.progress = CHECK_DUE;
}

/* Starts a check ahead of its time if the volume is full, because only a check prunes. An attempt
 * that has failed or was postponed keeps its own pause. */
static void check_if_full(struct backup_core *core)
{
    if (core->round.lacks_room && core->loaded && core->check.progress == CHECK_IDLE &&
        core->now_ms >= kho_max(core->room.due_ms, core->check.retry_due_ms))
        core->check.progress = CHECK_DUE;
}

/* A check reads all points. If the volume stays full, the checks therefore become rarer, but they
 * go on, because a chain may expire at any time. */
static void pause_room_checks(struct backup_core *core)
{
    bool recurs = core->now_ms < core->room.due_ms + ROOM_PAUSE_MAX_MS;
    uint64_t pause_ms =
        kho_max(recurs ? 2 * core->room.pause_ms : 0, CHECK_RETRY_INTERVALS * core->every_ms);
    core->room.pause_ms = kho_min(pause_ms, ROOM_PAUSE_MAX_MS);
    core->room.due_ms = core->now_ms + core->room.pause_ms;
}

static void complete_check(struct backup_core *core)
{
    if (core->round.lacks_room)
        pause_room_checks(core);

    memset(&core->check, 0, sizeof core->check);
    core->check.progress = CHECK_PRUNED;
    core->check.unmarked = true;
    core->check.ended_ms = core->now_ms;
    close_finding(core, &incomplete_check);

    core->damage.recheck_due_ms = 0; /* the damaged points may have been pruned */
    core->search.must_begin = true;
    core->report.result = true;

    for (size_t i = 0; KHO_MUTATION(job_check_clears_all) && i < core->findings.count; i++)
        close_finding(core, &core->findings.entries[i].finding);
}

/* Ends an attempt that has failed with `failure`, or that a lock has stopped if that is 0. */
static void postpone_check(struct backup_core *core, int failure)
{
    /* The time that a lock may last counts from the first of the incomplete attempts. */
    if (core->check.retry_ms == 0)
        core->check.overdue_ms = core->now_ms + POSTPONED_MAX_MS;

    /* An obstacle to pruning must not stop the regular verification and rotation. */
    if (core->check.afresh_due_ms == 0) {
        core->check.afresh_due_ms = core->now_ms + core->check_every_ms;
        core->search.must_begin = true;
        core->report.result = true;
    }

    /* A failure may pass soon, so its pauses start short. A lock gets the longest pause at once. */
    uint64_t max_ms = kho_min(CHECK_RETRY_INTERVALS * core->every_ms, core->check_every_ms);
    core->check.retry_ms = failure != 0 ? back_off(core->check.retry_ms, 2, max_ms) : max_ms;
    core->check.retry_due_ms = core->now_ms + core->check.retry_ms;
    core->check.progress = CHECK_IDLE;

    /* An earlier check that still lacks its mark must not be marked now, because the mark would
     * make this attempt look complete. */
    core->check.unmarked = false;

    /* A lock is normal for a while, and becomes a finding only if it lasts. */
    if (failure != 0 || core->now_ms > core->check.overdue_ms) {
        struct backup_finding finding = incomplete_check;
        finding.status = failure != 0 ? failure : -EBUSY;
        (void)open_finding(core, &finding);
        note_failure(core);
    }
}

/* Applies the end of the verification, the loss check or the pruning. */
static void advance_check(struct backup_core *core, int failure, enum backup_outcome outcome)
{
    KHO_ASSERT(core->check.progress >= CHECK_DUE && core->check.progress <= CHECK_COMPARED);

    if (outcome == OUTCOME_SKIPPED)
        core->check.progress = CHECK_IDLE;
    else if ((failure != 0 && !KHO_MUTATION(job_prunes_unchecked)) || outcome == OUTCOME_BUSY)
        postpone_check(core, failure);
    else if (core->check.progress == CHECK_COMPARED)
        complete_check(core);
    else
        core->check.progress++;
}

/* --- Events ----------------------------------------------------------------------------------- */

/* Returns how many tasks of this kind have not ended. */
static unsigned count_tasks(const struct backup_core *core, enum backup_action_kind kind,
                            bool only_interim)
{
    unsigned count = 0;
    for (unsigned i = 0; i < core->task_count; i++) {
        const struct backup_action *action = &core->tasks[i].action;
        count += action->kind == kind && (action->interim || !only_interim);
    }
    return count;
}

static void on_whole_backup_ended(struct backup_core *core, bool failed)
{
    const bool was_interruption = core->task_count > 0;
    core->whole.unchecked = was_interruption;

    /* Full points that take longer than their interval are always due. The interrupted task
     * therefore gets as much time as they have taken, or nothing would ever be pruned. */
    const uint64_t owed_ms = was_interruption && !failed ? core->now_ms - core->whole.began_ms : 0;
    core->whole.due_ms = core->now_ms + kho_max(owed_ms, RETRY_MAX_MS);
}

static void on_task_ended(struct backup_core *core, const struct backup_event *event)
{
    KHO_ASSERT(event->outcome <= OUTCOME_BUSY);
    const struct backup_task_state *task = &core->tasks[--core->task_count];
    const bool done = event->outcome == OUTCOME_DONE;

    struct backup_failures *failures = failures_of(core, &task->action);
    if (failures != NULL && done && task->failure == 0)
        failures->count = 0;

    switch (task->action.kind) {
    case TASK_LOAD:
        if (done)
            on_loaded(core, event->check_age_ms);
        break;

    case TASK_BACKUP:
        /* A slow backup must leave time for the work that it has interrupted. */
        core->interim.due_ms = core->now_ms + interim_pause_ms(core);

        /* A loss check must follow. After an interim backup, no stage of the round provides it. */
        core->interim.unchecked = task->action.interim;
        if (!task->action.interim)
            on_whole_backup_ended(core, task->failure != 0);
        break;

    case TASK_LOSS_CHECK:
        count_success(core, task->action.interim);

        /* An interim loss check stops before a full point, so it must not permit the pruning. */
        if (!task->action.interim && core->check.progress == CHECK_VERIFIED)
            advance_check(core, task->failure, event->outcome);
        break;

    case TASK_VERIFY:
    case TASK_PRUNE:
        advance_check(core, task->failure, event->outcome);
        break;

    case TASK_RECHECK:
        /* A damaged point may be large, and is rarely repaired. */
        core->damage.recheck_pause_ms = back_off(
            kho_max(core->damage.recheck_pause_ms, core->every_ms), 4, core->check_every_ms);
        core->damage.recheck_due_ms = core->now_ms + core->damage.recheck_pause_ms;
        break;

    default:
        KHO_ASSERT(task->action.kind == TASK_SEARCH);
        core->search.unsaved = true;

        /* A search that was skipped may not have begun the rotation, so the next one tries
         * again. */
        if (task->action.begins_rotation && (done || KHO_MUTATION(job_skips_rotation)))
            core->search.must_begin = false;
    }
}

static void on_task_event(struct backup_core *core, const struct backup_event *event)
{
    KHO_ASSERT(core->task_count > 0);
    struct backup_task_state *task = &core->tasks[core->task_count - 1];

    /* The task has had its turn, so another one may interrupt it again. */
    task->interrupted = false;

    switch (event->kind) {
    case EVENT_LOADED:
        KHO_ASSERT(task->action.kind == TASK_LOAD || task->action.kind == TASK_BACKUP);
        on_finding_loaded(core, &event->finding);
        break;

    case EVENT_FOUND:
        on_found(core, event);
        break;

    case EVENT_PASSED:
        /* The other tasks rely on earlier progress, and so may have skipped the fault. */
        KHO_ASSERT(event->finding.kind == BACKUP_DAMAGE ? task->action.kind == TASK_RECHECK
                                                        : task->action.kind == TASK_SEARCH);
        close_finding(core, &event->finding);
        break;

    case EVENT_ALARM:
        core->interim.alarmed = true;
        break;

    case EVENT_FAILED:
        KHO_ASSERT(event->status < 0);
        task->failure = event->status;
        core->round.lacks_room |= task->action.kind == TASK_BACKUP &&
                                  (event->status == -ENOSPC || event->status == -EDQUOT);
        count_failure(core, &task->action);
        note_failure(core);
        break;

    case EVENT_ENDED:
        on_task_ended(core, event);
        break;

    default:
        KHO_ASSERT(event->kind == EVENT_TIMER);
    }
}

/* A job may run without the right to report, so a denial holds up nothing. */
static void on_reported(struct backup_core *core, bool denied)
{
    core->report.news = false;
    if (core->action.ends_check)
        core->report.result = false;

    /* An admin may grant that right later, and another job or a thief may overwrite the report. */
    if (denied && !KHO_MUTATION(job_accepts_denial))
        core->report.repeat_ms = core->now_ms + kho_min(core->every_ms, HOUR_MS);
    else if (!denied && core->action.open_count > 0)
        core->report.repeat_ms = core->now_ms + HOUR_MS;
    else
        core->report.repeat_ms = 0;
}

/* Applies the end of a write. The end of a log entry arrives here too, and changes nothing. */
static void on_write_ended(struct backup_core *core, enum backup_outcome outcome)
{
    const struct backup_action *write = &core->action;

    /* The write stays due, but choose() refuses its kind for a while, so that other work goes
     * on. */
    if (outcome == OUTCOME_FAILED) {
        core->writes.failed |= 1u << write->kind;
        core->writes.retry_due_ms = core->now_ms + interim_pause_ms(core);
        note_failure(core);
        return;
    }

    KHO_ASSERT(outcome == OUTCOME_DONE ||
               (outcome == OUTCOME_DENIED && write->kind == WRITE_REPORT));
    if (write->kind == WRITE_FINDING)
        finding_set_find(&core->findings, &write->finding)->saved = true;
    else if (write->kind == WRITE_REPORT)
        on_reported(core, outcome == OUTCOME_DENIED);
    else if (write->kind == WRITE_REMOVAL)
        finding_set_remove(&core->findings, &write->finding);
    else if (write->kind == WRITE_POSITION)
        core->search.unsaved = false;
    else if (write->kind == WRITE_MARK)
        core->check.unmarked = false;
}

static void on_woken(struct backup_core *core, const struct backup_event *event)
{
    KHO_ASSERT(core->round.stage == STAGE_WAIT && core->task_count == 0);
    KHO_ASSERT(event->kind == EVENT_TIMER || event->kind == EVENT_RELOADED);
    if (event->kind == EVENT_TIMER)
        return;

    core->round.due_ms = 0;
    core->check.retry_due_ms = 0;
    core->room.due_ms = 0;
    core->damage.chain_due_ms = 0;
    core->damage.recheck_due_ms = 0;
    core->report.repeat_ms = kho_min(core->report.repeat_ms, core->now_ms);
}

static void apply_event(struct backup_core *core, const struct backup_event *event)
{
    /* The first event follows no action, so it is treated as the end of a wait. */
    const enum backup_action_kind cause = core->started ? core->action.kind : ACTION_WAIT;
    KHO_ASSERT(cause != ACTION_EXIT);

    /* The previous process may have failed just before this one started. */
    if (!core->started)
        core->round.failed_ms = core->now_ms;
    core->started = true;
    core->stopping |= event->stopping;

    if (cause == ACTION_WAIT) {
        on_woken(core, event);
    } else if (cause == ACTION_RESUME || backup_action_is_task(cause)) {
        on_task_event(core, event);
    } else {
        /* No retry follows a write directly, or slow failures could keep all tasks from running. */
        KHO_ASSERT(event->kind == EVENT_ENDED);
        on_write_ended(core, event->outcome);
        return;
    }

    /* Once their pause has ended, the writes that have failed may be tried again. A stopping job
     * retries none, so that it can exit. */
    if (core->now_ms >= core->writes.retry_due_ms && !core->stopping)
        core->writes.failed = 0;
}

/* --- Actions ---------------------------------------------------------------------------------- */

/* Each function whose name begins with `choose` returns true if it has set core->action. */
static bool choose(struct backup_core *core, struct backup_action action)
{
    if ((core->writes.failed & 1u << action.kind) != 0)
        return false;

    core->action = action;
    return true;
}

static bool choose_report(struct backup_core *core)
{
    struct backup_action report = {.kind = WRITE_REPORT,
                                   .ends_check = core->report.result && !core->search.must_begin};
    bool repeats = core->report.repeat_ms != 0 && core->now_ms >= core->report.repeat_ms;
    if (!core->report.news && !report.ends_check && !repeats)
        return false;

    /* A report of only some of the saved findings would look like news, and end a waiver. */
    if (count_tasks(core, TASK_LOAD, false) > 0)
        return false;

    const struct backup_finding *first = finding_set_first_open(&core->findings);
    KHO_ASSERT(first != NULL || core->loaded);
    if (first != NULL)
        report.finding = *first;
    for (enum backup_finding_kind kind = 0; kind < BACKUP_FINDING_KINDS; kind++)
        report.open_count += finding_set_count_open(&core->findings, kind);
    return choose(core, report);
}

static bool choose_write(struct backup_core *core)
{
    const struct backup_finding *unsaved = finding_set_first_unsaved(&core->findings);
    if (unsaved != NULL &&
        choose(core, (struct backup_action){.kind = WRITE_FINDING, .finding = *unsaved}))
        return true;

    /* A full disk must not keep a finding from the cluster. */
    if (choose_report(core))
        return true;

    /* Each write below makes the next process skip some work. That process needs the findings. */
    const bool settled = unsaved == NULL;

    const struct backup_finding *closed = finding_set_first_closed(&core->findings);
    if (closed != NULL && settled &&
        choose(core, (struct backup_action){.kind = WRITE_REMOVAL, .finding = *closed}))
        return true;

    /* A running search may have passed a forgery that it has yet to confirm. */
    if (core->search.unsaved && count_tasks(core, TASK_SEARCH, false) == 0 &&
        (settled || KHO_MUTATION(job_passes_forgery)) &&
        choose(core, (struct backup_action){.kind = WRITE_POSITION}))
        return true;

    /* The mark keeps a restarted job from repeating the check. So the start of the check's rotation
     * must be saved first, and its result must have been sent. */
    const bool rotating = !core->search.must_begin && !core->search.unsaved;
    const bool reported = (settled && !core->report.result) || KHO_MUTATION(job_marks_unreported);
    return core->check.unmarked && rotating && reported &&
           choose(core, (struct backup_action){.kind = WRITE_MARK});
}

static bool choose_task(struct backup_core *core, struct backup_action action)
{
    KHO_ASSERT(backup_action_is_task(action.kind) && !core->stopping);
    KHO_ASSERT(core->task_count < BACKUP_TASKS_MAX);

    if (core->task_count > 0)
        core->tasks[core->task_count - 1].interrupted = true;
    core->tasks[core->task_count++] = (struct backup_task_state){.action = action};
    return choose(core, action);
}

static bool new_chain_is_due(const struct backup_core *core)
{
    return core->damage.chain_wanted && core->now_ms >= core->damage.chain_due_ms;
}

static bool choose_backup(struct backup_core *core, bool interim)
{
    KHO_ASSERT(interim || count_tasks(core, TASK_BACKUP, false) == 0);

    /* Storage that damages every new chain must not be filled with them. */
    if (!interim && new_chain_is_due(core)) {
        bool recurs = core->now_ms < core->damage.chain_due_ms + CHAIN_PAUSE_MAX_MS;
        core->damage.chain_pause_ms =
            back_off(recurs ? core->damage.chain_pause_ms : 0, 4, CHAIN_PAUSE_MAX_MS);
        core->damage.chain_due_ms = core->now_ms + core->damage.chain_pause_ms;
        core->damage.chain_wanted = false;
    }

    /* Any backup does the work of an interim one, and reports the new alarms. */
    core->interim.due_ms = core->now_ms + interim_pause_ms(core);
    core->interim.alarmed = false;
    if (!interim)
        core->whole.began_ms = core->now_ms;

    /* After a failure, the cluster may still show it, so the backup must renew its reports. If a
     * chain is still wanted here, it must wait for its pause to end and for a whole backup. */
    const bool current = core->round.current || (interim && failures_have_ceased(core));
    return choose_task(core, (struct backup_action){.kind = TASK_BACKUP,
                                                    .interim = interim,
                                                    .renews_reports = !current,
                                                    .replaces_chains = !core->damage.chain_wanted});
}

/* Lets the loss check follow an interim backup. */
static bool choose_interim_loss_check(struct backup_core *core)
{
    if (!core->interim.unchecked)
        return false;
    core->interim.unchecked = false;

    if (count_tasks(core, TASK_LOSS_CHECK, false) == 0)
        return choose_task(core, (struct backup_action){.kind = TASK_LOSS_CHECK, .interim = true});

    /* The paused loss check holds the lock. The job is at work, and must not seem stalled. */
    count_success(core, true);
    return false;
}

/* An interim loss check stops at a new full point, and so would miss every loss after it. */
static bool choose_whole_loss_check(struct backup_core *core)
{
    if (!core->whole.unchecked)
        return false;
    core->whole.unchecked = false;

    /* It must not be mistaken for the loss check that permits the pruning. */
    KHO_ASSERT(core->task_count == 1 && core->check.progress != CHECK_VERIFIED);
    return choose_task(core, (struct backup_action){.kind = TASK_LOSS_CHECK});
}

static bool choose_interruption(struct backup_core *core)
{
    const struct backup_task_state *paused = &core->tasks[core->task_count - 1];
    const enum backup_action_kind kind = paused->action.kind;
    if (paused->interrupted || kind == TASK_LOAD || KHO_MUTATION(job_never_interrupts))
        return false;

    /* Only a task that holds no lock can wait for a full point. */
    if ((new_chain_is_due(core) || core->now_ms >= core->whole.due_ms) &&
        (kind == TASK_VERIFY || kind == TASK_RECHECK || kind == TASK_SEARCH))
        return choose_backup(core, false);

    /* If an interim backup is long itself, a second one still saves the policy and the ledgers. */
    return core->now_ms >= core->interim.due_ms && count_tasks(core, TASK_BACKUP, true) < 2 &&
           choose_backup(core, true);
}

static bool choose_verification(struct backup_core *core)
{
    if (core->check.progress != CHECK_DUE)
        return false;

    bool afresh = core->check.afresh_due_ms != 0 && core->now_ms >= core->check.afresh_due_ms;
    if (afresh)
        core->check.afresh_due_ms = 0;
    return choose_task(core, (struct backup_action){.kind = TASK_VERIFY, .afresh = afresh});
}

static bool choose_search(struct backup_core *core)
{
    if (!core->loaded || (!core->search.must_begin && core->now_ms < core->search.due_ms))
        return false;

    core->search.due_ms = core->now_ms + kho_min(core->every_ms, SEARCH_PAUSE_MAX_MS);
    return choose_task(core, (struct backup_action){.kind = TASK_SEARCH,
                                                    .begins_rotation = core->search.must_begin});
}

static bool choose_end_of_round(struct backup_core *core)
{
    KHO_ASSERT(core->check.progress == CHECK_IDLE || core->check.progress == CHECK_PRUNED);
    core->check.progress = CHECK_IDLE;
    core->round.stage = STAGE_WAIT;

    if (core->round.failed || core->damage.chain_wanted) {
        uint64_t max_ms = kho_min(kho_max(core->every_ms, ROUND_PAUSE_MIN_MS), RETRY_MAX_MS);
        core->round.retry_ms = back_off(core->round.retry_ms, 2, max_ms);
        core->round.due_ms = core->now_ms + core->round.retry_ms;
        core->round.current = false;
        return choose(core, (struct backup_action){.kind = LOG_BEHIND});
    }

    const bool was_current = core->round.current;
    core->round.retry_ms = 0;
    core->round.due_ms = core->now_ms + round_pause_ms(core);
    core->round.current = true;
    return !was_current && choose(core, (struct backup_action){.kind = LOG_CURRENT});
}

static bool choose_wait(struct backup_core *core)
{
    uint64_t until_ms = core->round.due_ms;
    if (core->now_ms >= until_ms || new_chain_is_due(core))
        return false;

    /* What fails may be a full point or a check, which must not delay the other points. */
    if (core->round.retry_ms != 0) {
        if (core->now_ms >= core->interim.due_ms)
            return choose_backup(core, true);
        until_ms = kho_min(until_ms, core->interim.due_ms);
    }
    return choose(core, (struct backup_action){.kind = ACTION_WAIT, .until_ms = until_ms});
}

/* Enters the next stage of the round, unless the pause between two rounds continues. Returns false
 * if the new stage has nothing to do. */
static bool choose_next_stage(struct backup_core *core)
{
    KHO_ASSERT(core->task_count == 0);
    if (core->round.stage == STAGE_WAIT && choose_wait(core))
        return true;

    switch (++core->round.stage) {
    case STAGE_LOAD:
        /* A new round starts without failures, and retries the writes that have failed. */
        core->round.failed = core->round.lacks_room = false;
        core->writes.failed = 0;
        return choose_task(core, (struct backup_action){.kind = TASK_LOAD});

    case STAGE_BACKUP:
        return choose_backup(core, false);

    case STAGE_VERIFY: /* It follows a failed backup too, because pruning may end the failure. */
        check_if_full(core);
        return choose_verification(core);

    case STAGE_LOSS_CHECK:
        return choose_task(core, (struct backup_action){.kind = TASK_LOSS_CHECK});

    case STAGE_PRUNE:
        return core->check.progress == CHECK_COMPARED &&
               choose_task(core, (struct backup_action){.kind = TASK_PRUNE});

    case STAGE_RECHECK: /* A new chain is more urgent. */
        return core->loaded && finding_set_count_open(&core->findings, BACKUP_DAMAGE) > 0 &&
               core->now_ms >= core->damage.recheck_due_ms && !new_chain_is_due(core) &&
               choose_task(core, (struct backup_action){.kind = TASK_RECHECK});

    case STAGE_SEARCH:
        return choose_search(core);

    case STAGE_LOG_CHECK:
        return core->check.progress == CHECK_PRUNED &&
               choose(core, (struct backup_action){.kind = LOG_CHECKED});

    case STAGE_ALARM:
        /* Only a backup reports a new alarm, so one runs now instead of in the next round. */
        return core->interim.alarmed && choose_backup(core, true);

    default:
        KHO_ASSERT(core->round.stage == STAGE_END);
        return choose_end_of_round(core);
    }
}

static bool choose_action(struct backup_core *core)
{
    const struct backup_action resume = {.kind = ACTION_RESUME};
    if (choose_write(core))
        return true;

    if (core->stopping)
        return choose(core,
                      core->task_count > 0 ? resume : (struct backup_action){.kind = ACTION_EXIT});

    if (choose_interim_loss_check(core) || choose_whole_loss_check(core))
        return true;
    if (core->task_count > 0)
        return choose_interruption(core) || choose(core, resume);
    return choose_next_stage(core);
}

struct backup_action backup_core_step(struct backup_core *core, const struct backup_event *event,
                                      uint64_t now_ms)
{
    KHO_ASSERT(core->every_ms > 0 && core->check_every_ms > 0);
    core->now_ms = now_ms;
    apply_event(core, event);

    for (unsigned skipped = 0; !choose_action(core); skipped++)
        KHO_ASSERT(skipped <= STAGE_END);

    /* A task gets some time even if an interim backup is overdue, so that it ends eventually. */
    if (core->action.kind != ACTION_WAIT)
        core->action.until_ms = kho_max(core->interim.due_ms, now_ms + ROUND_PAUSE_MIN_MS);
    return core->action;
}

void backup_core_fini(struct backup_core *core)
{
    finding_set_fini(&core->findings);
}
