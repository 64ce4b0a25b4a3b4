/* backup_job.c: backs up each collection when its latest backup point reaches a given age.
 *
 * The job checks several times per interval which collections are due. It uses the times in the
 * backup files, so a restart causes no extra backup and skips none.
 *
 * Failure: the job does not start without its keys and its directory. A later failure is logged,
 * and the job retries after a short pause. The pause doubles while the failures last. */
#include "client/agent/backup/backup_job.h"

#include <errno.h>

#include <internal/base/base.h>

#include "client/ops/base/memory.h"
#include "client/ops/base/text.h"

/* An incremental backup must follow the previous backup within the collection's --keep-deletes
 * period. That is one day by default, so the default interval is well below a day. */
enum { EVERY_MS = 6 * 3600 * 1000, ROUNDS_PER_INTERVAL = 12, PAUSE_MIN_MS = 100, RETRY_MS = 5000 };

struct schedule {
    uint64_t every_ms, full_every_ms;
    uint64_t retry_ms; /* the pause after the previous round if it failed, else 0 */
    unsigned failures; /* the number of failures in the current round */
};

json_t *backup_point_json(const struct point *point)
{
    return abort_if_null(
        json_pack("{s:s, s:b, s:I, s:I, s:I, s:I, s:o}", "collection", point->collection, "full",
                  point->parent == 0, "point", (json_int_t)point->number, "started_at_ms",
                  (json_int_t)point->started_ms, "records", (json_int_t)point->records, "bytes",
                  (json_int_t)point->size, "key",
                  point->encrypted ? json_sprintf("%08x", point->key_id) : json_null()));
}

static void done_cb(void *job, const struct point *point)
{
    struct small_text records;
    (void)job;
    logger_event(LEVEL_INFO, "backed_up", 0, backup_point_json(point),
                 "wrote the %s point %u of %s, with %s record%s",
                 point->parent == 0 ? "full" : "incremental", point->number, point->collection,
                 human_count(point->records, &records), plural(point->records));
}

static void failed_cb(void *arg, const struct ops_error *failure)
{
    struct schedule *schedule = ((struct job *)arg)->state;
    int detail_len = (int)strcspn(failure->details, "\n");
    schedule->failures++;
    logger_event(LEVEL_ERROR, "backup_failed", failure->status, NULL, "%s%s%.*s", failure->message,
                 detail_len > 0 ? "; " : "", detail_len, failure->details);
}

static void warning_cb(void *arg, const char *message)
{
    (void)arg;
    logger_event(LEVEL_WARNING, "backup_warning", 0, NULL, "%s", message);
}

static bool proceed_cb(void *job)
{
    return job_supervise(job);
}

/* Backs up the due collections. It rereads the master keys, so changing them needs no restart. */
static void run_round(struct job *job, const struct target *target)
{
    const struct args *args = &job->started;
    struct schedule *schedule = job->state;
    struct backup_options options = {.dir = args->words[0],
                                     .names = args->words + 1,
                                     .name_count = args->word_count - 1,
                                     .full_every_ms = schedule->full_every_ms,
                                     .every_ms = schedule->every_ms,
                                     .done = done_cb,
                                     .failed = failed_cb,
                                     .proceed = proceed_cb,
                                     .arg = job,
                                     .observer = &(struct ops_observer){.warning = warning_cb}};
    struct ops_error error;
    schedule->failures = 0;
    int rc = key_options_load(args, &options.keyring, &error);
    if (rc == 0)
        rc = backup_run(target, &options, &error);
    if (rc != 0 && rc != KHO_ECANCELED)
        failed_cb(job, &error);
    if (schedule->failures > 0)
        job_report(job, LEVEL_WARNING, "backups_behind", OPS_EFAILED, NULL,
                   "not every collection could be backed up; the job will try again");
    else if (rc == 0)
        job_report(job, LEVEL_INFO, "backups_current", 0, NULL, "the backups are up to date");
}

static bool configure(struct job *job, const struct args *args)
{
    struct schedule *schedule = job->state;
    uint64_t every_ms = EVERY_MS, full_every_ms = 0;
    if (!args_long_duration(args, "every", &every_ms) ||
        !args_long_duration(args, "full-every", &full_every_ms))
        return false;
    schedule->every_ms = every_ms;
    schedule->full_every_ms = full_every_ms;
    return true;
}

static int check_keys_and_directory(const struct args *args, struct ops_error *error)
{
    struct keyring keyring;
    struct catalog catalog;
    int rc = key_options_load(args, &keyring, error);
    if (rc != 0)
        return rc;
    rc = catalog_init_locked(&catalog, args->words[0], &keyring, error);
    catalog_fini(&catalog);
    return rc == -EBUSY ? 0 : rc; /* -EBUSY: another backup is using the directory for now */
}

static uint64_t next_pause_ms(struct schedule *schedule)
{
    uint64_t pause_ms = kho_max(schedule->every_ms / ROUNDS_PER_INTERVAL, PAUSE_MIN_MS);
    if (schedule->failures > 0)
        pause_ms = kho_min(pause_ms, kho_max(2 * schedule->retry_ms, RETRY_MS));
    schedule->retry_ms = schedule->failures > 0 ? pause_ms : 0;
    return pause_ms;
}

static int run(struct job *job, struct ops_error *error)
{
    struct target target;
    if (check_keys_and_directory(&job->started, error) != 0 || job_target(job, &target, error) != 0)
        return error->status;
    job_ready(job);
    job_report(job, LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
               "backing up %s to %s", target.seeds, job->started.words[0]);
    do
        run_round(job, &target);
    while (job_sleep(job, next_pause_ms(job->state)));
    logger_event(LEVEL_INFO, "stopped", 0, NULL, "the backup job has stopped");
    target_fini(&target);
    return 0;
}

static const struct option_spec job_options[] = {
    {"every", "TIME", "Back up a collection when its latest point is this old (default: 6h)."},
    BACKUP_OPTIONS,
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type backup_job = {
    .command = {.words = "backup",
                .arguments = "DIR [NAME...]",
                .summary = "Back up collections to a directory at an interval.",
                .details = "Adds points to DIR as 'kho backup' does. The job looks for collections "
                           "that are due when it starts, after SIGHUP, and twelve times per "
                           "interval. It retries a failure after 5s, and then with growing pauses.",
                .examples = "kho-agent backup /srv/backup --every 1h --full-every 7d",
                .options = job_options,
                .words_min = 1,
                .words_max = -1},
    .state_size = sizeof(struct schedule),
    .reloadable = (const char *const[]){"every", "full-every", NULL},
    .configure = configure,
    .run = run,
};
