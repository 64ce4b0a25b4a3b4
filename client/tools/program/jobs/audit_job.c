/* audit_job.c: runs ops/audit/collector.h until it is stopped, and logs its events.
 *
 * As a daemon, it waits for a cluster that is down. After an error of the archive, such as a
 * full disk, it opens the archive again and so resumes from the last commit. It gives up if the
 * options are wrong, if the archive cannot be continued, or if the certificate is replaced by that
 * of another auditor.
 *
 * As a daemon, it also verifies the new volumes and some old ones (rotation.h), when it starts and
 * then at an interval. Every minute it reports that result, and that it is collecting, for
 * `kho status`. The rotation's position is kept in the archive, where admins cannot forge it. */
#include "client/tools/program/jobs/audit_job.h"

#include <internal/base/clock.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/audit/archive/verification.h"
#include "client/tools/ops/audit/continuity.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/rotation.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/policy.h"

enum { RETRY_MS = 1000, SKIP_AFTER_S = 600, VERIFY_EVERY_MS = 7 * DAY_S * 1000 };
/* Verifying a full volume takes over a second, so the old ones take at most half a core. */
enum { OLD_VOLUME_MS = 4000, OLD_VOLUMES_MIN = 4 };
enum { LOGGED_FLAWS_MAX = 3 };
enum { POSITION_REPORT_MS = 1000 };
enum { PROVISIONAL_REPORT_MS = 5000 }; /* so that a waiver takes effect soon */

json_t *gap_json(const struct gap *gap)
{
    struct gap_text message;
    return abort_if_null(json_pack(
        "{s:s, s:s, s:i, s:I, s:I, s:I, s:I, s:s}", "kind", gap_kind(gap), "node", gap->node,
        "shard", gap->shard, "block", (json_int_t)gap->sequence, "expected_block",
        (json_int_t)gap->expected, "from_ms", (json_int_t)gap->from_ms, "until_ms",
        (json_int_t)gap->until_ms, "description", gap_describe(gap, &message)));
}

static void event_cb(const struct collector_event *event, const char *message)
{
    static const enum log_level levels[] = {[COLLECTOR_INFO] = LEVEL_INFO,
                                            [COLLECTOR_WARNING] = LEVEL_WARNING,
                                            [COLLECTOR_ERROR] = LEVEL_ERROR};
    json_t *facts = NULL;
    if (event->gap != NULL)
        facts = gap_json(event->gap);
    else if (event->chain != NULL)
        facts = json_pack("{s:s, s:i}", "node", event->chain->node, "shard", event->chain->shard);
    else if (event->expired_volumes > 0)
        facts = json_pack("{s:I}", "volumes", (json_int_t)event->expired_volumes);
    logger_event(levels[event->severity], event->name, event->status, facts, "%s", message);
}

/* Returns 0 if a verification has found no flaw, and otherwise describes the first ones. */
static int describe_flaws(const struct verification *result, struct ops_error *error)
{
    if (result->change_count == 0 && archive_breaks(&result->head) == 0)
        return 0;
    if (result->change_count == 0)
        return ops_fail(error, KHO_ECHECKSUM, "a node's chain is broken");

    ops_fail(error, KHO_ECHECKSUM, "the archive has %zu flaw%s", result->change_count,
             plural(result->change_count));
    for (size_t i = 0; i < kho_min(result->change_count, LOGGED_FLAWS_MAX); i++)
        ops_fail(error, KHO_ECHECKSUM, "%s; %s/%s: %s", error->message, result->dir,
                 result->changes[i].file, result->changes[i].message.text);
    return KHO_ECHECKSUM;
}

/* Verifies the archive's new volumes, and some old ones in rotation. It runs on the check's
 * thread. */
static int check_run(struct archive_check *check, struct ops_error *error)
{
    char cause[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials;
    int status = credentials_load_cas(check->ca, &credentials, cause);
    if (status != 0)
        return ops_fail(error, status, "cannot verify the archive: %s", cause);

    /* An archive outlasts the CAs under which it was signed. */
    credentials_trust_retired(credentials, check->ca);

    /* The position is read for each round, because the previous one may have run in a directory
     * over which the real archive has since been mounted. */
    struct rotation rotation = {.dir = check->dir,
                                .interval_ms = check->every_ms,
                                .unit_ms = OLD_VOLUME_MS,
                                .quota_min = OLD_VOLUMES_MIN};
    rotation_load(&rotation);

    struct verification result = {.dir = check->dir,
                                  .crypto = credentials_crypto(credentials),
                                  .stop = &check->stop,
                                  .rotation = &rotation};
    status = verification_run(&result);
    if (status == 0)
        status = describe_flaws(&result, error);
    else
        ops_fail(error, status, "cannot verify %s/head: %s", check->dir, kho_strerror(status));

    check->flaws = result.change_count + archive_breaks(&result.head);
    check->rotation_ms =
        rotation_duration_ms(&rotation, result.head.volume + 1 - result.head.first_volume);
    verification_fini(&result);
    rotation_fini(&rotation);
    credentials_unref(credentials);
    return status;
}

static void check_thread(void *arg)
{
    struct archive_check *check = arg;
    check->status = check_run(check, &check->failure);
    check->done = true;
}

static uint64_t check_valid_ms(const struct archive_check *check)
{
    return 2 * check->every_ms + HEALTH_JOB_SILENT_MS;
}

/* Starts a verification that is due, or takes the result of one that has ended. */
static void check_step(struct audit_state *state)
{
    struct archive_check *check = &state->check;

    /* The result for another directory would replace the report of damage in the real archive. */
    bool is_due = clock_ms() >= check->due_ms && state->directory != DIRECTORY_REPLACED;
    if (!check->running && is_due) {
        check->done = false;
        check->running = uv_thread_create(&check->thread, check_thread, check) == 0;
        check->due_ms = clock_ms() + (check->running ? check->every_ms : RETRY_MS);
    } else if (check->running && check->done) {
        uv_thread_join(&check->thread);
        check->running = false;

        /* A failure keeps the time of the last success. Otherwise the waiver of an earlier failure
         * would apply to it. */
        uint64_t intact_ms = state->verified.started_at_ms;
        state->verified = run_record_of(check->status, check_valid_ms(check));
        if (check->status != 0)
            state->verified.started_at_ms = intact_ms;

        /* In an archive's report, `point` holds the number of flaws. The new result is reported at
         * once. */
        state->verified.point = check->flaws;
        state->verified.rotation_ms = check->rotation_ms;
        state->report_due_ms = 0;

        if (check->status == 0)
            logger_event(LEVEL_INFO, "archive_verified", 0, NULL,
                         "the checked volumes of %s are intact", check->dir);
        else
            logger_event(LEVEL_ERROR, "verification_failed", check->status, NULL,
                         "%s; see 'kho audit verify %s'", check->failure.message,
                         shell_path(check->dir).text);
    }
}

/* Returns true if the nodes keep their blocks until this collector has acknowledged them. */
static bool is_listed(const struct audit_state *state, struct connection *connection)
{
    struct kho_map map = policy_map(connection);
    return rules_has_auditor(&map, credentials_crypto(state->collector.credentials)->self.name);
}

static bool has_changed(const struct audit_state *state)
{
    return state->directory == DIRECTORY_REPLACED || state->directory == DIRECTORY_INCOMPLETE;
}

/* Warns once if the nodes wait for acknowledgements because the directory cannot be compared. */
static void warn_if_unconfirmed(struct audit_state *state, struct connection *connection)
{
    if (state->unconfirmed || !state->collector.provisional || !is_listed(state, connection))
        return;

    state->unconfirmed = true;
    logger_event(LEVEL_WARNING, "directory_unconfirmed", 0, NULL,
                 "cannot confirm that %s is the expected archive, because %s, so the nodes keep "
                 "their blocks for as long as they have room; check that the archive's volume is "
                 "mounted, and then ask an admin to run 'kho status'",
                 state->collector.dir,
                 connection_has_collection(connection, HEALTH_COLLECTION)
                     ? "it or its record in " HEALTH_COLLECTION " is not accessible"
                     : HEALTH_COLLECTION " does not exist yet");
}

/* Compares the directory with its last report, and tells the collector whether it is the real
 * archive. If that is unknown, the collector goes on as before. */
static void watch_archive(struct audit_state *state, struct connection *connection)
{
    struct collector *collector = &state->collector;
    const char *auditor = credentials_crypto(collector->credentials)->self.name;
    uint64_t position;
    int count = archive_count_volumes(collector->dir, &position);
    if (count < 0)
        return;

    /* An outdated copy may have caught up while it could not be compared, so its first position
     * counts until then. */
    state->volumes.files = (uint64_t)count;
    state->volumes.position = kho_min(position, state->uncompared_position);

    enum directory_state found =
        directory_watch_archive(connection, auditor, collector->dir, &state->volumes);
    state->uncompared_position =
        found == DIRECTORY_UNKNOWN && collector->provisional ? state->volumes.position : UINT64_MAX;
    if (found == DIRECTORY_UNKNOWN) {
        warn_if_unconfirmed(state, connection);
        return;
    }

    bool was_changed = has_changed(state);
    if (found != DIRECTORY_EXPECTED && !was_changed)
        logger_event(LEVEL_WARNING, "directory_changed", 0, NULL,
                     "%s is not the archive that was last used, is an outdated copy of it, or has "
                     "lost files, so the nodes keep their blocks for as long as they have room; "
                     "mount the archive's volume, "
                     "or ask an admin to accept the directory with 'kho waiver add %s%s'",
                     collector->dir, HEALTH_PREFIX_VOLUMES, auditor);
    if (found == DIRECTORY_EXPECTED && (was_changed || state->unconfirmed)) {
        logger_event(LEVEL_INFO, "directory_accepted", 0, NULL,
                     "%s is the expected archive, so the nodes may free their blocks again",
                     collector->dir);
        state->check.due_ms = 0; /* The last verification may have read another directory. */
    }

    state->directory = found;
    state->unconfirmed = state->volumes.lacks_acknowledged = false;
    collector->provisional = found != DIRECTORY_EXPECTED;
}

/* Compares the directory before anything is collected into it. */
static void watch_first(struct audit_state *state, struct connection *connection)
{
    const char *dir = state->collector.dir;
    const struct crypto *crypto = credentials_crypto(state->collector.credentials);

    /* The collector is going to refuse such an archive, so the cluster must not remember it. */
    if (archive_is_foreign(connection, dir, crypto))
        return;

    /* If the report is lost or has no position, only the nodes know how far the real
     * archive has come. */
    state->volumes.lacks_acknowledged =
        is_listed(state, connection) &&
        !directory_watch_has_position(connection, crypto->self.name) &&
        archive_lacks_acknowledged(connection, dir);
    watch_archive(state, connection);
}

static int collect(struct audit_state *state, struct connection *connection,
                   struct ops_error *error)
{
    /* Each run opens the directory again, and may find another one. It is compared first, or a new
     * volume could hide a lost one. */
    state->collector.provisional = true;
    state->collector.position = 0;
    state->uncompared_position = UINT64_MAX;
    watch_first(state, connection);
    if (state->collector.provisional)
        state->report_due_ms = 0;

    return collector_run(&state->collector, connection, error);
}

/* Starts to write the reports if they are due. A collector that keeps failing becomes overdue. */
static void report_step(struct audit_state *state)
{
    struct connection *connection = state->collector.connection;
    const char *name = credentials_crypto(state->collector.credentials)->self.name;
    char key[HEALTH_KEY_SIZE];
    if (state->failing || clock_ms() < state->report_due_ms)
        return;

    struct run_record alive = run_record_of(0, HEALTH_JOB_SILENT_MS);
    alive.certificate = job_certificate_read(target_certs(&connection->target));
    int rc = reserved_put(connection, health_key(HEALTH_PREFIX_AUDIT, name, key),
                          run_record_encode(&alive));

    /* There is nothing to report about the archive before its first verification. */
    if (state->verified.valid_ms != 0)
        (void)reserved_put(connection, health_key(HEALTH_PREFIX_ARCHIVE, name, key),
                           run_record_encode(&state->verified));

    watch_archive(state, connection);

    uint64_t every_ms =
        state->collector.provisional ? PROVISIONAL_REPORT_MS : HEALTH_JOB_REFRESH_MS;
    state->report_due_ms = clock_ms() + (rc == 0 ? every_ms : RETRY_MS);
}

/* Tells the cluster how far the archive has come, so that no earlier copy of it passes for it. */
static void advance_position(struct audit_state *state)
{
    const struct collector *collector = &state->collector;
    if (collector->provisional || clock_ms() < state->position_due_ms ||
        collector->position <= state->volumes.report.position)
        return;

    state->position_due_ms = clock_ms() + POSITION_REPORT_MS;
    directory_watch_advance(collector->connection,
                            credentials_crypto(collector->credentials)->self.name, &state->volumes,
                            collector->position);
}

static bool may_continue(void *arg)
{
    struct job *job = arg;
    struct audit_state *state = job->state;
    if (state->failing && collector_has_committed(&state->collector)) {
        job_report(job, LEVEL_INFO, "collection_recovered", 0, NULL, "collecting again");
        state->failing = false;
    }

    if (!state->collector.once) {
        check_step(state);
        report_step(state);
    }

    advance_position(state);
    return job_supervise(job);
}

static int collect_once(struct job *job, struct connection **ret_connection,
                        struct ops_error *error)
{
    struct audit_state *state = job->state;
    struct collector *collector = &state->collector;
    struct target target;
    if (job_target(job, &target, error) != 0)
        return error->status;
    int status = connection_create(&target, ret_connection, error);
    target_fini(&target);

    if (status == 0)
        status = collect(state, *ret_connection, error);
    if (status != 0)
        return status;

    /* A single run sends no periodic reports. Record the volumes that it has added, so that the
     * next run notices if they are lost. */
    watch_archive(state, *ret_connection);
    state->has_result = true;

    if (collector->damaged)
        return ops_fail(error, KHO_ECHECKSUM,
                        "the archive has lost blocks; see 'kho audit verify %s'",
                        shell_path(collector->dir).text);
    if (collector->shard_error != 0)
        return ops_fail(error, collector->shard_error, "not every shard was collected: %s",
                        collector_strerror(collector->shard_error));
    if (!job_supervise(job))
        return ops_fail(error, KHO_ECANCELED, "stopped before every shard was collected");
    if (has_changed(state) && is_listed(state, *ret_connection))
        return ops_fail(error, OPS_EUNHEALTHY,
                        "%s is not the auditor's current archive, or has lost files; name that "
                        "archive, or ask an admin to accept this one with 'kho waiver add %s%s', "
                        "and then collect again",
                        collector->dir, HEALTH_PREFIX_VOLUMES,
                        credentials_crypto(collector->credentials)->self.name);

    /* A cluster of an early release may lack the collection. Only its nodes can then tell that
     * another archive has blocks which this one lacks. */
    if (state->volumes.lacks_acknowledged &&
        !connection_has_collection(*ret_connection, HEALTH_COLLECTION))
        return ops_fail(error, OPS_EUNHEALTHY,
                        "%s is not the auditor's current archive, because it lacks blocks that the "
                        "auditor has acknowledged; name that archive, or ask an admin to run 'kho "
                        "status', and then collect again",
                        collector->dir);

    if (collector->provisional && is_listed(state, *ret_connection) &&
        connection_has_collection(*ret_connection, HEALTH_COLLECTION))
        return ops_fail(error, OPS_EUNHEALTHY,
                        "%s cannot be compared with the auditor's record in %s, so the nodes keep "
                        "their blocks while they have room; check the directory's file 'tally', or "
                        "ask an admin to run 'kho status', and then collect again",
                        collector->dir, HEALTH_COLLECTION);

    if (collector->breaks > 0)
        return ops_fail(error, OPS_EUNHEALTHY,
                        "a node's chain is broken; see 'kho audit verify %s'",
                        shell_path(collector->dir).text);
    return 0;
}

static int collect_until_stopped(struct job *job, struct connection **ret_connection,
                                 struct ops_error *error)
{
    struct audit_state *state = job->state;
    struct collector *collector = &state->collector;
    job_report(job, LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
               "collecting the audit logs into %s", collector->dir);

    int status = job_connect(job, ret_connection, error);

    /* After a cancellation, job_supervise() skips the loop below, and the job stops normally. */
    if (status != 0 && status != KHO_ECANCELED)
        return status;

    /* The previous process's result stands until this one has verified the archive. */
    char key[HEALTH_KEY_SIZE];
    health_key(HEALTH_PREFIX_ARCHIVE, credentials_crypto(collector->credentials)->self.name, key);
    if (status == 0)
        state->verified = job_last_report(*ret_connection, key);

    while (job_supervise(job) && (status = collect(state, *ret_connection, error)) != 0) {
        if (!collector->retryable)
            return status;
        job_report(job, LEVEL_ERROR, "collection_failed", status, NULL,
                   "%s; retrying, and the nodes keep their blocks meanwhile", error->message);
        state->failing = true;
        job_sleep(job, RETRY_MS);
    }

    logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    return 0;
}

/* Fails unless the cluster remembers an archive of this auditor, with which the job will compare
 * its empty directory. Otherwise an unmounted volume's mount point would become the archive. */
static int require_earlier_archive(struct job *job, struct ops_error *error)
{
    const struct collector *collector = &((struct audit_state *)job->state)->collector;
    char cause[CREDENTIALS_ERROR_SIZE];
    struct credentials *credentials;
    struct connection *connection = NULL;
    int status =
        credentials_load(collector->certs, NULL, wall_clock_ms() / 1000, &credentials, cause);
    if (status != 0)
        return ops_fail(error, status, "%s", cause);

    status = job_connect(job, &connection, error);
    if (status == 0 &&
        !directory_watch_has_position(connection, credentials_crypto(credentials)->self.name))
        status = ops_fail(
            error, OPS_EUSAGE,
            "%s has no archive, and may be on a volume that is not mounted; mount "
            "it, and create the archive with 'kho audit collect %s' or with --accept-empty",
            collector->dir, shell_word(collector->dir).text);
    job->connections[0] = NULL;
    connection_close(connection);
    credentials_unref(credentials);
    return status;
}

static int audit_run(struct job *job, struct ops_error *error)
{
    struct audit_state *state = job->state;
    struct connection *connection = NULL;

    /* The check may wait for the cluster, and must precede the lock, which is a file. */
    bool is_suspect = !state->may_create && directory_is_vacant(state->collector.dir);
    if (is_suspect)
        job_ready(job);
    int status = is_suspect ? require_earlier_archive(job, error) : 0;
    if (status == 0)
        status = collector_init(&state->collector, error);
    if (status != 0)
        return status == KHO_ECANCELED ? 0 : status;
    if (!is_suspect)
        job_ready(job);

    status = state->collector.once ? collect_once(job, &connection, error)
                                   : collect_until_stopped(job, &connection, error);

    state->check.stop = true;
    if (state->check.running)
        uv_thread_join(&state->check.thread);
    connection_close(connection);
    collector_fini(&state->collector);
    return status;
}

static bool audit_configure(struct job *job, const struct args *args)
{
    struct audit_state *state = job->state;
    struct collector *collector = &state->collector;
    state->check.dir = args->words[0];
    state->check.ca = args_text(args, args_flag(args, "ca") ? "ca" : "certs");
    state->check.every_ms = VERIFY_EVERY_MS;

    /* `kho audit collect` has already set `once` and `observer`, so they are kept. */
    *collector = (struct collector){.dir = args->words[0],
                                    .certs = args_text(args, "certs"),
                                    .once = collector->once,
                                    .skip_after_s = SKIP_AFTER_S,
                                    .observer = collector->observer,
                                    .on_event = event_cb,
                                    .may_continue = may_continue,
                                    .arg = job};

    state->may_create = collector->once || args_flag(args, "accept-empty");
    if (!args_long_duration(args, "verify-every", &state->check.every_ms) ||
        !args_period(args, "retention", DAY_S, &collector->retention_s) ||
        !args_period(args, "skip-after", 0, &collector->skip_after_s))
        return false;

    if (collector->once && args_given(args, "skip-after") && collector->skip_after_s != 0)
        return args_fail(args, "a single run does not wait for an unreadable block; give "
                               "'--skip-after 0s' to skip it now, or run 'kho-agent audit'");
    return collector->certs != NULL ||
           args_fail(args, "collecting the audit logs needs an auditor's certificate; give "
                           "--certs, and see 'kho help cert issue'");
}

static const struct option_spec audit_options[] = {
    AUDIT_OPTIONS,
    {"accept-empty", NULL,
     "Begin the auditor's first archive even in or below an empty directory."},
    {"verify-every", "TIME", "Verify new and some old volumes this often (default: 7d)."},
    {"ca", "FILE", "The CAs for that, including retired ones (default: those of --certs)."},
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

static const char audit_details[] =
    "Follows the audit log of every shard until SIGTERM, checks each block's signature and "
    "chain, and stores it in the directory DIR, which it creates. It needs an auditor's "
    "certificate. Run it on a machine that the cluster's admins do not control.\n\n"
    "Once 'kho auditor add' has listed the auditor, a node keeps each block until it is "
    "durable in this archive, and refuses audited requests if its log fills up. The job "
    "may be killed at any time. It waits for nodes that are down, and for space on a full "
    "disk. A broken chain is logged and stays on record, and collection goes on.\n\n"
    "If DIR is not the archive that was last used, or is an outdated copy of it, the nodes keep "
    "their blocks until an admin accepts it with 'kho waiver add volumes/AUDITOR', or until their "
    "logs are 60 % full.";

const struct job_type audit_job = {
    .command = {.words = "audit",
                .arguments = "DIR",
                .summary = "Copy the audit logs of all nodes into an archive.",
                .details = audit_details,
                .examples = "kho-agent audit /var/lib/kho-audit --certs pki/auditor/main",
                .options = audit_options},
    .state_size = sizeof(struct audit_state),
    .configure = audit_configure,
    .run = audit_run,
};
