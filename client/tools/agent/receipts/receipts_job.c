/* receipts_job.c: at an interval, verifies the receipts in a directory, advances the open ones, and
 * reports the result for `kho status`. A receipt that fails does not stop the others.
 *
 * The directory only grows, so a round reads the new, the open and the invalid receipts, and the
 * others in rotation (selection.h). It holds one at a time, and begins with the newest, so that the
 * open ones advance even if every round is interrupted. */
#include "client/tools/agent/receipts/receipts_job.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/agent/receipts/selection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/erasure/erase.h"
#include "client/tools/ops/health/directory_watch.h"
#include "client/tools/ops/health/job_record.h"

/* The nodes have 72 hours for an erasure, so a receipt should be complete a day after that. */
enum { EVERY_MS = 3600 * 1000, RETRY_MS = 60000, OVERDUE_MS = 96 * 3600 * 1000 };
/* A receipt of 24 nodes takes 0.1 s to verify, so the old ones take 1 % of a core. */
enum { OLD_RECEIPT_MS = 10000, OLD_RECEIPTS_MIN = 32 };

/* Returns true if a node has refused a new boundary or a deletion, which need the right `erase`. */
static bool needs_officer(const struct kho_receipt *receipt)
{
    for (size_t i = 0; i < receipt->node_count; i++)
        if (receipt->nodes[i].cause == KHO_EDENIED)
            return true;
    return false;
}

/* Tries to complete an open receipt. It fails if that attempt does, or if the receipt is invalid,
 * overdue or needs an officer. */
static int advance(struct connection *connection, const struct receipt_file *file,
                   struct ops_error *error)
{
    struct receipt_call call = {0};
    int rc = receipt_file_check(file, error);
    if (rc != 0 || file->receipt->state == KHO_RECEIPT_COMPLETE)
        return rc;

    rc = erase_advance(connection, file, 0, &call, error);
    if (call.updated && call.receipt->state == KHO_RECEIPT_COMPLETE)
        logger_event(LEVEL_INFO, "receipt_completed", 0, NULL, "%s is complete", file->path);
    else if (rc == 0 && call.updated && needs_officer(call.receipt))
        rc = ops_fail(error, KHO_EDENIED,
                      "%s waits for an officer with the right 'erase' to run 'kho receipt advance'",
                      file->path);
    else if (rc == 0 && file->receipt->time_ms + OVERDUE_MS < wall_clock_ms())
        rc = ops_fail(error, OPS_EOPEN, "%s is still open after 4 days; see 'kho receipt verify'",
                      file->path);

    receipt_call_fini(&call);
    return rc;
}

/* Verifies the selected receipts, tries to complete the open ones, and advances the rotation past
 * them. Returns 0, or the status of the last failure. */
static int advance_all(struct job *job, struct connection *connection,
                       const struct selection *selection, struct rotation *rotation,
                       struct ops_error *error)
{
    const char *ca = args_text(&job->started, args_flag(&job->started, "ca") ? "ca" : "certs");
    int status = 0;
    rotation->pending_count = 0;

    /* The files are sorted by name, and a generated name begins with the time. The newest come
     * first, because they are most likely open. */
    for (size_t i = selection->count; i-- > 0 && job_supervise(job);) {
        struct receipt_files one = {0};
        bool failed = receipt_files_require(&one, selection->files[i].path, ca, error) != 0 ||
                      advance(connection, one.files, error) != 0;
        if (failed) {
            status = error->status;
            logger_event(LEVEL_ERROR, "receipt_failed", status, NULL, "%s", error->message);
        }

        /* Each round reads the pending receipts, whereas a complete one waits for the rotation. */
        if (failed || one.files->receipt->state != KHO_RECEIPT_COMPLETE)
            rotation_add_pending(rotation, selection->files[i].unit);
        receipt_files_fini(&one);
    }

    /* A stopped job may have skipped receipts, so it must not store the new position. */
    rotation->mark = selection->mark;
    rotation->cursor = selection->cursor;
    if (job_supervise(job))
        rotation_store(rotation);
    return status;
}

/* Returns 0, or the status of the last failure. Sets *ret_total to the number of receipts. */
static int run_round(struct job *job, struct connection *connection, struct rotation *rotation,
                     uint64_t *ret_total)
{
    struct selection selection;
    struct ops_error error;
    uint64_t now_ms = wall_clock_ms();
    connection_refresh(connection);
    int status = selection_init(&selection, rotation, rotation_begin(rotation, now_ms), &error);
    rotation->time_ms = now_ms;

    /* A missing directory counts as empty, so that the loss of its receipts is noticed. */
    if (status == 0 || status == -ENOENT)
        directory_watch_counted(connection, rotation->dir, selection.total);

    if (status == 0)
        status = advance_all(job, connection, &selection, rotation, &error);

    /* A success is logged only if the previous report, whose status is job->failure, was a
     * failure. */
    if (status != 0)
        job_report(job, LEVEL_WARNING, "receipts_behind", status, NULL, "%s", error.message);
    else if (job->failure != 0)
        job_report(job, LEVEL_INFO, "receipts_current", 0, NULL, "no receipt is overdue");

    *ret_total = selection.total;
    selection_fini(&selection);
    return status;
}

static int run(struct job *job, struct ops_error *error)
{
    const uint64_t *every_ms = job->state;
    struct rotation rotation = {
        .dir = job->started.words[0], .unit_ms = OLD_RECEIPT_MS, .quota_min = OLD_RECEIPTS_MIN};
    struct connection *connection = NULL;
    rotation_load(&rotation);

    job_ready(job);
    job_report(job, LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
               "completing the receipts in %s", job->started.words[0]);

    int rc = job_connect(job, &connection, error);

    /* The time of the last success survives a restart in the job's previous report. */
    uint64_t worked_ms =
        rc == 0 ? job_last_report(connection, HEALTH_KEY_RECEIPTS).started_at_ms : 0;
    while (rc == 0 && job_supervise(job)) {
        uint64_t total;
        rotation.interval_ms = *every_ms;
        int status = run_round(job, connection, &rotation, &total);
        if (!job_supervise(job))
            break; /* an interrupted round is not a success */

        /* The report stays valid if one round is missed. A failure keeps the time of the last
         * success, or the waiver of an earlier failure would apply to it. */
        struct run_record record = run_record_of(status, 2 * *every_ms + HEALTH_JOB_SILENT_MS);
        if (status == 0)
            worked_ms = record.started_at_ms;
        record.started_at_ms = worked_ms;
        record.rotation_ms = rotation_duration_ms(&rotation, total);
        record.certificate = job_certificate_read(target_certs(&connection->target));
        char *text = run_record_encode(&record);
        int reported = reserved_store(connection, HEALTH_KEY_RECEIPTS, text);
        free(text);
        if (reported != 0)
            logger_event(LEVEL_WARNING, "report_failed", reported, NULL,
                         "cannot write %s, so 'kho status' does not cover this job: %s",
                         HEALTH_COLLECTION,
                         reported == KHO_EDENIED ? "ask an admin for the right 'write' on it"
                                                 : kho_strerror(reported));

        /* An overdue receipt or a missing right is not a transient failure, so it gets no early
         * retry. */
        bool retries = status != 0 && status != OPS_EOPEN && status != KHO_EDENIED;
        job_sleep(job, retries ? kho_min(*every_ms, RETRY_MS) : *every_ms);
    }
    rotation_fini(&rotation);
    connection_close(connection);
    return rc == KHO_ECANCELED ? 0 : rc;
}

static bool configure(struct job *job, const struct args *args)
{
    uint64_t *every_ms = job->state;
    *every_ms = EVERY_MS;
    return args_long_duration(args, "interval", every_ms) &&
           (args_flag(args, "certs") ||
            args_fail(args, "give the certificate of the job's service with --certs"));
}

static const struct option_spec job_options[] = {
    {"interval", "TIME", "Ask the nodes this often (default: 1h)."},
    {"ca", "FILE", "The trusted CA certificates (default: ca.pem and ca.old.pem of --certs)."},
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type receipts_job = {
    .command = {.words = "receipts",
                .arguments = "DIR",
                .summary = "Complete the open receipts of erasures in a directory.",
                .details = "Does what 'kho receipt advance DIR' does, but verifies complete and "
                           "unchanged receipts only in rotation. It needs the right "
                           "'write' on kho.health for the purpose 'receipts', and no other. 'kho "
                           "status' shows if a receipt is invalid, is still open after 4 days, or "
                           "waits for an officer with the right 'erase'.",
                .examples = "kho-agent receipts /var/lib/kho-receipts --certs pki/service/receipts",
                .options = job_options},
    .state_size = sizeof(uint64_t),
    .configure = configure,
    .run = run,
};
