/* task.c: see task.h.
 *
 * Failure: a failure is normally logged here, and becomes an event. If a verification or a search
 * cannot reach the cluster, it is only skipped, because the backups report the outage. The core
 * decides when to retry. */
#include "client/tools/agent/backup/task.h"

#include <errno.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/agent/backup/backup_log.h"
#include "client/tools/agent/backup/check_mark.h"
#include "client/tools/ops/backup/check/check.h"
#include "client/tools/ops/backup/check/loss_check.h"
#include "client/tools/ops/backup/repository/point_check.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/program/jobs/backup_common.h"
#include "client/tools/program/jobs/threshold_option.h"
#include "client/tools/program/key_options.h"

#define JOURNAL_FILE "checking" /* the journal of an unfinished check (check.h) */

uint64_t task_clock_ms(void)
{
    return clock_read_ns(CLOCK_BOOTTIME) / 1000000;
}

/* --- Events ----------------------------------------------------------------------------------- */

static void pause_with(struct task *task, struct backup_event event)
{
    task->event = event;
    coroutine_pause(&task->coroutine);
}

static bool proceed_cb(void *arg)
{
    struct task *task = arg;
    if (task_clock_ms() >= task->action.until_ms)
        pause_with(task, (struct backup_event){.kind = EVENT_TIMER});
    return job_supervise(task->context->job);
}

static void done_cb(void *task, const struct point *point)
{
    (void)task;
    backup_log_point(point);
}

static void reviewed_cb(void *task, const char *name)
{
    (void)task;
    logger_event(LEVEL_INFO, "chain_continued", 0, json_pack("{ss}", "collection", name),
                 "%s still has every record of its chain, so it needs no full point", name);
}

static void removed_cb(void *task, const char *path)
{
    (void)task;
    logger_event(LEVEL_INFO, "backup_removed", 0, NULL, "removed the old point %s", path);
}

static void fail(struct task *task, int status)
{
    task->failed = true;
    pause_with(task, (struct backup_event){.kind = EVENT_FAILED, .status = status});
}

static void failed_cb(void *task, const struct ops_error *failure)
{
    backup_log_failure(failure, NULL);
    fail(task, failure->status);
}

/* The next round renews the reports. Otherwise the status would be wrong until the next point. */
static void unreported_cb(void *task)
{
    fail(task, KHO_EUNAVAILABLE);
}

/* Returns the outcome of an operation, after reporting any failure. */
static enum backup_outcome conclude(struct task *task, int rc, const struct ops_error *error)
{
    if (rc == KHO_ECANCELED)
        return OUTCOME_SKIPPED;
    if (rc == -EBUSY)
        return OUTCOME_BUSY;

    if (rc != 0)
        failed_cb(task, error);
    return OUTCOME_DONE;
}

/* --- Findings --------------------------------------------------------------------------------- */

/* Returns a copy of the open findings of one kind. The caller frees the items. */
static struct backup_findings open_findings(const struct task *task, enum backup_finding_kind kind)
{
    const struct finding_set *set = task->context->findings;
    struct backup_findings copy = {0};
    for (size_t i = 0; i < set->count; i++)
        if (set->entries[i].open && set->entries[i].finding.kind == kind)
            *ARRAY_PUSH(copy.items, copy.count) = set->entries[i].finding;
    return copy;
}

/* Returns an open finding that covers the point, or NULL. It is valid until the task pauses. */
static const struct finding_entry *finding_of(const struct task *task,
                                              const struct catalog *catalog,
                                              const struct catalog_entry *entry)
{
    const struct finding_set *set = task->context->findings;
    for (size_t i = 0; i < set->count; i++)
        if (set->entries[i].open && backup_finding_covers(&set->entries[i].finding, catalog, entry))
            return &set->entries[i];
    return NULL;
}

static bool is_damaged_cb(void *task, const struct catalog *catalog,
                          const struct catalog_entry *entry)
{
    return finding_of(task, catalog, entry) != NULL;
}

static void report_damage(struct task *task, const struct catalog *catalog,
                          const struct catalog_entry *entry, const struct ops_error *failure)
{
    struct backup_event event = {.kind = EVENT_FOUND,
                                 .finding = backup_finding_of_point(entry, failure->status)};
    event.in_latest_chain =
        backup_finding_covers(&event.finding, catalog, catalog_find(catalog, entry->collection, 0));

    backup_log_failure(failure, &event.finding);
    pause_with(task, event);
}

static bool damaged_cb(void *arg, const struct catalog *catalog, const struct catalog_entry *entry,
                       const struct ops_error *failure)
{
    struct task *task = arg;

    /* A lost key makes thousands of points unreadable, so one finding stands for the rest of its
     * chain. The verification still logs every file. */
    if (finding_of(task, catalog, entry) == NULL)
        report_damage(task, catalog, entry, failure);
    else if (task->action.kind == TASK_VERIFY)
        backup_log_failure(failure, NULL);

    const struct finding_entry *known = finding_of(task, catalog, entry);
    KHO_ASSERT(known != NULL);
    return known->saved;
}

static void forged_cb(void *task, const struct backup_finding *finding,
                      const struct ops_error *failure)
{
    backup_log_failure(failure, finding);
    pause_with(task, (struct backup_event){.kind = EVENT_FOUND, .finding = *finding});
}

static void passed_cb(void *task, const struct backup_finding *finding)
{
    logger_event(LEVEL_INFO, "finding_closed", 0, backup_finding_json(finding),
                 "%s has passed its check, or no longer exists", finding->subject);
    pause_with(task, (struct backup_event){.kind = EVENT_PASSED, .finding = *finding});
}

/* Tells the core of the saved findings that it does not know. */
static int load_findings(struct task *task, struct ops_error *error)
{
    struct backup_findings saved = {0};
    int rc = backup_findings_list(task->options.dir, &saved, error);
    for (size_t i = 0; i < saved.count; i++)
        if (finding_set_find(task->context->findings, &saved.items[i]) == NULL)
            pause_with(task,
                       (struct backup_event){.kind = EVENT_LOADED, .finding = saved.items[i]});

    free(saved.items);
    return rc;
}

/* --- The tasks -------------------------------------------------------------------------------- */

/* Each round reads all this again, because keys may change, and a volume may be mounted late. */
static enum backup_outcome load(struct task *task, uint64_t *ret_check_age_ms)
{
    struct task_context *context = task->context;
    const char *dir = task->options.dir;
    struct ops_error error;

    /* If the keys cannot be read, the job goes on with the previous ones. */
    struct keyring keyring = {0};
    if (key_options_load(&context->job->started, &keyring, &error) == 0)
        context->options.keyring = keyring;
    else
        failed_cb(task, &error);

    if (threshold_option_apply(context->job->args, dir, &error) != 0)
        failed_cb(task, &error);

    /* The core may rely on the findings and on the mark's age only if the task ends as done. */
    int rc = load_findings(task, &error);
    if (rc == 0)
        rc = check_mark_read(dir, ret_check_age_ms, &error);
    if (rc != 0)
        failed_cb(task, &error);
    return rc == 0 ? OUTCOME_DONE : OUTCOME_SKIPPED;
}

static enum backup_outcome back_up(struct task *task)
{
    task->options.done = done_cb;
    task->options.reviewed = reviewed_cb;
    task->options.renew_reports = task->action.renews_reports;

    /* Without this callback, the backup knows of no damage, and so replaces no chain for it. */
    if (!task->action.replaces_chains)
        task->options.is_damaged = NULL;

    /* A command may have found damage, and during long work the next round can be days away. */
    struct ops_error error;
    if (task->action.interim && load_findings(task, &error) != 0)
        failed_cb(task, &error);

    const uint64_t began_ms = wall_clock_ms();
    int rc = backup_run(&task->context->target, &task->options, &error);
    const bool succeeded = rc == 0 && !task->failed;

    /* An unchanged collection normally gets no point. This time keeps later backups from looking
     * for its changes again before its next interval. */
    if (succeeded)
        task->context->options.checked_ms = began_ms;

    /* Only after a whole backup does every collection have a point. */
    if (succeeded && !task->action.interim && !task->context->thresholds_reviewed) {
        threshold_option_review(task->context->job->args, task->options.dir, &backup_log_observer);
        task->context->thresholds_reviewed = true;
    }

    /* Only an interim backup expects to find the directory locked. */
    if (rc == -EBUSY && !task->action.interim)
        failed_cb(task, &error);
    return conclude(task, rc, &error);
}

static enum backup_outcome check_losses(struct task *task)
{
    struct task_context *context = task->context;
    struct ops_error error;
    int rc = loss_check_run(&task->options, context->target.lanes, &error);
    const enum backup_outcome outcome = conclude(task, rc, &error);

    /* Alarms are files, so those that were raised before a failure of the check are found too. */
    struct alarms alarms = {0};
    if (alarms_list(task->options.dir, &alarms, &error) != 0) {
        free(alarms.items);
        failed_cb(task, &error);
        return outcome;
    }

    const bool raised = backup_log_alarms(&alarms, &context->alarms);
    free(context->alarms.items);
    context->alarms = alarms;
    if (raised)
        pause_with(task, (struct backup_event){.kind = EVENT_ALARM});
    return outcome;
}

/* A journal that stayed would make the next check skip its files. */
static int remove_journal(const struct task *task, struct ops_error *error)
{
    char *path = ops_format("%s/" JOURNAL_FILE, task->options.dir);
    int rc = unlink(path) == 0 || errno == ENOENT ? 0 : -errno;
    if (rc != 0)
        ops_fail(error, rc, "cannot remove %s: %s", path, kho_strerror(rc));

    free(path);
    return rc;
}

/* Checks all points, even those of collections that the job no longer backs up. */
static int check_directory(struct task *task, uint32_t keep_s, struct ops_error *error)
{
    static const char *const all[] = {NULL};
    task->options.names = all;

    char *journal = ops_format("%s/" JOURNAL_FILE, task->options.dir);
    const struct check_options options = {.backup = &task->options,
                                          .lanes = task->context->target.lanes,
                                          .keep_s = keep_s,
                                          .now_ms = task->context->confirmed_ms,
                                          .journal = journal,
                                          .removed = removed_cb};
    int rc = check_backups(&options, error);
    free(journal);
    return rc;
}

static enum backup_outcome verify(struct task *task)
{
    struct ops_error error;
    int rc = task->action.afresh ? remove_journal(task, &error) : 0;
    if (rc != 0)
        return conclude(task, rc, &error);

    /* The check waits for the cluster, whose outage the backups report. If the nodes restart
     * whenever this job does, it could otherwise never remove a chain. */
    struct check_options confirmed = {.now_ms = 0};
    if (check_confirm_time(&confirmed, &task->context->target, &error) != 0)
        return OUTCOME_SKIPPED;
    task->context->confirmed_ms = confirmed.now_ms;

    rc = check_directory(task, 0, &error);
    return rc == KHO_ENOCOLLECTION ? OUTCOME_SKIPPED : conclude(task, rc, &error);
}

/* The journal spares this pass the files that the verification has found intact. */
static enum backup_outcome prune(struct task *task)
{
    struct ops_error error;
    KHO_ASSERT(task->context->confirmed_ms != 0);
    int rc = check_directory(task, task->context->keep_s, &error);

    if (rc == -EBUSY)
        logger_event(LEVEL_INFO, "pruning_postponed", 0, NULL, "%s", error.message);
    if (rc == 0 && !task->failed)
        rc = remove_journal(task, &error);
    return conclude(task, rc, &error);
}

/* Reads the points that a finding covers. If its own point has been repaired or removed, but a
 * later one is damaged, that gets a finding of its own. Unless its own point is still damaged, the
 * finding then passes. Returns 0, or the error that prevented a verdict. */
static int recheck_finding(struct task *task, const struct catalog *catalog,
                           const struct backup_finding *finding, struct ops_error *error)
{
    for (size_t i = 0; i < catalog->count; i++) {
        const struct point_check check = {.entry = &catalog->entries[i],
                                          .lanes = task->context->target.lanes,
                                          .proceed = proceed_cb,
                                          .arg = task};
        if (!backup_finding_covers(finding, catalog, check.entry))
            continue;

        int rc = point_check_linked(check, catalog, error);
        if (rc == 0)
            continue;

        /* An error that is not the file's fault says nothing about the damage, so the finding
         * stays. */
        if (!point_check_blames_file(rc))
            return rc;

        report_damage(task, catalog, check.entry, error);
        if (check.entry->number == finding->id)
            return 0;
        break;
    }

    passed_cb(task, finding);
    return 0;
}

static enum backup_outcome recheck(struct task *task)
{
    struct backup_findings damage = open_findings(task, BACKUP_DAMAGE);
    struct catalog catalog;
    struct ops_error error;
    int rc = catalog_init(&catalog, task->options.dir, &task->options.keyring, &error);
    for (size_t i = 0; rc == 0 && i < damage.count; i++)
        rc = recheck_finding(task, &catalog, &damage.items[i], &error);

    catalog_fini(&catalog);
    free(damage.items);
    return conclude(task, rc, &error);
}

static enum backup_outcome search(struct task *task)
{
    const struct ledger_watch_request request = {.job = task->context->job,
                                                 .target = &task->context->target,
                                                 .options = &task->options,
                                                 .begin = task->action.begins_rotation,
                                                 .known = open_findings(task, BACKUP_FORGERY),
                                                 .found = forged_cb,
                                                 .passed = passed_cb};
    const bool stepped = ledger_watch_step(&task->context->ledgers, &request);
    free(request.known.items);
    return stepped ? OUTCOME_DONE : OUTCOME_SKIPPED;
}

static void task_main(void *arg)
{
    struct task *task = arg;
    struct backup_event end = {.kind = EVENT_ENDED};

    switch (task->action.kind) {
    case TASK_LOAD:
        end.outcome = load(task, &end.check_age_ms);
        break;
    case TASK_BACKUP:
        end.outcome = back_up(task);
        break;
    case TASK_VERIFY:
        end.outcome = verify(task);
        break;
    case TASK_LOSS_CHECK:
        end.outcome = check_losses(task);
        break;
    case TASK_PRUNE:
        end.outcome = prune(task);
        break;
    case TASK_RECHECK:
        end.outcome = recheck(task);
        break;
    default:
        KHO_ASSERT(task->action.kind == TASK_SEARCH);
        end.outcome = search(task);
    }
    task->event = end;
}

struct backup_event task_start(struct task *task, struct task_context *context,
                               const struct backup_action *action)
{
    *task = (struct task){.context = context, .action = *action, .options = context->options};
    task->options.interim = action->interim;
    task->options.failed = failed_cb;
    task->options.unreported = unreported_cb;
    task->options.damaged = damaged_cb;
    task->options.is_damaged = is_damaged_cb;
    task->options.proceed = proceed_cb;
    task->options.arg = task;
    task->options.observer = &backup_log_observer;

    int rc = coroutine_init(&task->coroutine, task_main, task);
    task->started = rc == 0;
    if (task->started)
        return task_resume(task, action->until_ms);

    /* The core resumes a task after EVENT_FAILED, and task_resume() then ends this one. */
    struct ops_error error;
    ops_fail(&error, rc, "cannot start a thread: %s; raise the job's limits on tasks and memory",
             kho_strerror(rc));
    backup_log_failure(&error, NULL);
    return (struct backup_event){.kind = EVENT_FAILED, .status = rc};
}

struct backup_event task_resume(struct task *task, uint64_t until_ms)
{
    if (!task->started)
        return (struct backup_event){.kind = EVENT_ENDED, .outcome = OUTCOME_SKIPPED};

    task->action.until_ms = until_ms;
    const bool paused = coroutine_resume(&task->coroutine);
    KHO_ASSERT(paused == (task->event.kind != EVENT_ENDED));
    return task->event;
}
