/* backup_job.c: the options of the backup job, and the loop that drives its core (core/core.h).
 *
 * The backups use the times in their files, so a restart causes no extra backup and skips none. A
 * restarted job continues an interrupted point, verification or rotation.
 *
 * Failure: the job does not start without its keys and its directory. A later failure is logged,
 * and the core decides when to retry. */
#include "client/tools/agent/backup/backup_job.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/agent/backup/backup_log.h"
#include "client/tools/agent/backup/backup_metrics.h"
#include "client/tools/agent/backup/check_mark.h"
#include "client/tools/agent/backup/task.h"
#include "client/tools/ops/backup/create/backup_report.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/program/jobs/backup_common.h"
#include "client/tools/program/jobs/threshold_option.h"

enum { EVERY_MS = 5 * 60 * 1000, WEEK_MS = 7 * DAY_S * 1000, KEEP_S = 30 * DAY_S };
enum { SLEEP_MAX_MS = 1000 }; /* job_sleep() does not notice that the machine was suspended */

struct driver {
    struct backup_core core;
    struct task_context context;
    struct task tasks[BACKUP_TASKS_MAX]; /* those that have not ended, the oldest first */
    unsigned task_count;
    unsigned reloads; /* how many of the job's reloads the core has been told of */
    bool denied;      /* the cluster has denied the last report */
    struct backup_metrics metrics;
};

/* --- Actions ---------------------------------------------------------------------------------- */

static struct backup_event run_task(struct driver *driver, const struct backup_action *action)
{
    struct backup_event event;
    if (action->kind == ACTION_RESUME) {
        KHO_ASSERT(driver->task_count > 0);
        event = task_resume(&driver->tasks[driver->task_count - 1], action->until_ms);
    } else {
        KHO_ASSERT(driver->task_count < BACKUP_TASKS_MAX);
        event = task_start(&driver->tasks[driver->task_count++], &driver->context, action);
    }

    if (event.kind == EVENT_ENDED)
        driver->task_count--;
    return event;
}

static struct backup_event wait_until(struct driver *driver, uint64_t until_ms)
{
    struct job *job = driver->context.job;
    https_reload(driver->metrics.http.listener.https);

    while (driver->reloads == job->reloads) {
        uint64_t now_ms = task_clock_ms();
        if (now_ms >= until_ms || !job_sleep(job, kho_min(until_ms - now_ms, SLEEP_MAX_MS)))
            return (struct backup_event){.kind = EVENT_TIMER};
    }

    driver->reloads = job->reloads;
    return (struct backup_event){.kind = EVENT_RELOADED};
}

static int report(struct driver *driver, const struct backup_action *action,
                  struct ops_error *error)
{
    const struct task_context *context = &driver->context;
    struct backup_check_result result = {.finding = action->finding,
                                         .finding_count = action->open_count,
                                         .ends_check = action->ends_check,
                                         .every_ms = driver->core.check_every_ms};

    /* The next rotation waits for a check. */
    if (context->ledgers.rotation_ms != 0)
        result.rotation_ms = (context->ledgers.rotation_ms / result.every_ms + 1) * result.every_ms;

    int rc = backup_report_check(&context->target, context->options.dir, &result, error);
    if (rc == KHO_EDENIED && !driver->denied)
        ops_warn(&backup_log_observer, "%s", error->message);
    driver->denied = rc == KHO_EDENIED;
    return rc;
}

/* Performs a write, or logs the end of a check or a round. Returns 0, or a negative status with
 * `error` filled in. */
static int perform_short(struct driver *driver, const struct backup_action *action,
                         struct ops_error *error)
{
    struct job *job = driver->context.job;
    const char *dir = driver->context.options.dir;

    switch (action->kind) {
    case WRITE_FINDING:
        /* The core opens this kind itself, so no task has logged it. */
        if (action->finding.kind == BACKUP_INCOMPLETE) {
            ops_fail(error, action->finding.status,
                     "the check of %s could not be completed, so old points stay: %s", dir,
                     kho_strerror(action->finding.status));
            backup_log_failure(error, &action->finding);
        }
        return backup_finding_save(dir, &action->finding, error);
    case WRITE_REPORT:
        return report(driver, action, error);
    case WRITE_REMOVAL:
        return backup_finding_remove(dir, &action->finding, error);
    case WRITE_POSITION:
        return ledger_watch_save(&driver->context.ledgers, dir, error);
    case WRITE_MARK:
        return check_mark_write(dir, error);

    case LOG_CHECKED:
        logger_event(LEVEL_INFO, "backups_checked", 0, NULL, "read all points in %s", dir);
        return 0;
    case LOG_BEHIND:
        job_report(job, LEVEL_WARNING, "backups_behind", OPS_EFAILED, NULL,
                   "a backup, its report or the check of the directory has failed; the job will "
                   "try again");
        return 0;
    default:
        KHO_ASSERT(action->kind == LOG_CURRENT);
        job_report(job, LEVEL_INFO, "backups_current", 0, NULL, "the backups are up to date");
        return 0;
    }
}

static struct backup_event perform(struct driver *driver, const struct backup_action *action)
{
    if (action->kind == ACTION_WAIT)
        return wait_until(driver, action->until_ms);
    if (action->kind == ACTION_RESUME || backup_action_is_task(action->kind))
        return run_task(driver, action);

    struct ops_error error;
    int rc = perform_short(driver, action, &error);
    if (rc == 0)
        return (struct backup_event){.kind = EVENT_ENDED, .outcome = OUTCOME_DONE};
    if (rc == KHO_EDENIED)
        return (struct backup_event){.kind = EVENT_ENDED, .outcome = OUTCOME_DENIED};

    backup_log_failure(&error, NULL);
    return (struct backup_event){.kind = EVENT_ENDED, .outcome = OUTCOME_FAILED};
}

static void drive(struct driver *driver)
{
    struct backup_core *core = &driver->core;
    struct backup_event event = {.kind = EVENT_TIMER};
    for (;;) {
        const uint64_t successes = core->successes;
        event.stopping = !job_supervise(driver->context.job);
        const struct backup_action action = backup_core_step(core, &event, task_clock_ms());
        if (action.kind == ACTION_EXIT)
            break;

        if (core->successes != successes)
            driver->metrics.success_s = wall_clock_ms() / 1000;
        event = perform(driver, &action);
    }
    KHO_ASSERT(driver->task_count == 0);
}

/* --- Starting --------------------------------------------------------------------------------- */

static bool configure(struct job *job, const struct args *args)
{
    struct driver *driver = job->state;
    uint64_t every_ms = EVERY_MS, full_every_ms = WEEK_MS, check_every_ms = WEEK_MS;
    uint32_t keep_s = KEEP_S;
    if (!args_long_duration(args, "interval", &every_ms) ||
        !args_long_duration(args, "full-every", &full_every_ms) ||
        !args_long_duration(args, "verify-every", &check_every_ms) ||
        !args_period(args, "retention", DAY_S, &keep_s) || !threshold_option_check(args))
        return false;

    driver->core.every_ms = every_ms;
    driver->core.check_every_ms = check_every_ms;
    driver->context.options.every_ms = every_ms;
    driver->context.options.full_every_ms = full_every_ms;
    driver->context.keep_s = keep_s;
    driver->context.thresholds_reviewed = false;
    return true;
}

static int check_directory(const struct backup_options *options, struct ops_error *error)
{
    struct catalog catalog;
    int rc = catalog_init_locked(&catalog, options->dir, &options->keyring, CATALOG_RECORDS, error);
    catalog_fini(&catalog);
    return rc == -EBUSY ? 0 : rc; /* -EBUSY: another backup is using the directory for now */
}

static int run(struct job *job, struct ops_error *error)
{
    struct driver *driver = job->state;
    struct task_context *context = &driver->context;
    struct backup_options *options = &context->options;
    const struct args *args = &job->started;

    context->job = job;
    context->findings = &driver->core.findings;
    options->dir = args->words[0];
    options->names = args->words + 1;
    options->unencrypted = args_flag(args, "unencrypted");
    driver->metrics.dir = options->dir;
    if (key_options_load(args, &options->keyring, error) != 0 ||
        check_directory(options, error) != 0 || job_target(job, &context->target, error) != 0)
        return error->status;

    const bool listens = args_flag(args, "listen");

    /* The backup of a secured cluster needs a key, unless the admin has allowed readable files. */
    int rc = backup_check_encryption(&context->target, options, error);
    if (rc == 0 && listens)
        rc = backup_metrics_start(&driver->metrics, args, error);

    if (rc == 0) {
        job_ready(job);
        job_report(job, LEVEL_INFO, "started", 0,
                   json_pack("{s:s}", "version", kho_version_string()), "backing up %s to %s",
                   context->target.seeds, options->dir);
        drive(driver);
        if (listens)
            listener_close(&driver->metrics.http.listener);
        logger_event(LEVEL_INFO, "stopped", 0, NULL, "the backup job has stopped");
    }

    free(context->alarms.items);
    backup_core_fini(&driver->core);
    target_fini(&context->target);
    return rc;
}

static const struct option_spec job_options[] = {
    {"interval", "TIME", "Back up the changes of each collection this often (default: 5m)."},
    {"full-every", "TIME",
     "Start a new chain this often, unless no record was replaced or removed (default: 7d)."},
    {"verify-every", "TIME", "Verify all files and remove old chains this often (default: 7d)."},
    {"retention", "TIME",
     "Keep the points that a restore to any time this long ago needs (default: 30d)."},
    {"alarm-threshold", "NAME=N%",
     "Raise an alarm if this collection shrinks by N % (default: 20%). NAME=exempt suits a queue. "
     "NAME may end with *. Repeat the option, or use commas."},
    BACKUP_OPTIONS,
    LISTENER_OPTIONS("none"),
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type backup_job = {
    .command =
        {.words = "backup",
         .arguments = "DIR [COLLECTION...]",
         .summary = "Back up collections to a directory at an interval.",
         .details =
             "Adds points to DIR as 'kho backup create' does. Every minute, when it starts and "
             "after "
             "SIGHUP, the job copies a changed policy or erasure ledger, and looks for collections "
             "that are due. One without changes gets a point only every 6 hours. The job retries a "
             "failure after 5s, and then with growing pauses. If it "
             "finds a collection's latest chain damaged, it starts a new one.\n\n"
             "If records vanish, a collection shrinks sharply, or a collection or hold is gone, "
             "the job raises an alarm, and keeps the chains from before until 'kho backup "
             "release'. With --listen, it serves its alarms to Prometheus at /metrics.",
         .examples = "kho-agent backup /srv/backup --key-file backup.keys --interval 1h",
         .options = job_options,
         .rules = OPTION_RULES({"https-cert", OPTION_REQUIRES, "listen"},
                               {"https-key", OPTION_REQUIRES, "listen"})},
    .state_size = sizeof(struct driver),
    .reloadable = (const char *const[]){"interval", "full-every", "verify-every", "retention",
                                        "alarm-threshold", NULL},
    .configure = configure,
    .run = run,
};
