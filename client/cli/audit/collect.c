/* collect.c: the command `kho audit collect`. It owns the lock, the certificate and the connection,
 * and runs collector.c until it is stopped.
 *
 * Without --once, it waits for a cluster that is down. After an error of the archive, such as a
 * full disk, it opens the archive again and so resumes from the last commit. It ends only if the
 * options are wrong, if the archive cannot be continued, or if the certificate is replaced by that
 * of another auditor. */
#include <errno.h>
#include <inttypes.h>
#include <unistd.h>

#include <internal/base/notify.h>
#include <internal/program/logger.h>
#include <internal/proto/map_signature.h>
#include <internal/security/credentials.h>

#include "client/cli/audit/commands.h"
#include "client/cli/audit/report.h"
#include "client/cli/util/daemon_config.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/audit/collector.h"

enum { RETRY_MS = 1000, EXPIRE_S = 60, REMIND_S = 3600, SKIP_AFTER_S = 600 };

struct session {
    const struct args *args;
    const char *certs;
    bool once;
    uint32_t retention_s, skip_after_s, deadline_ms;
    struct credentials *credentials;
    uint64_t certs_stamp;
    bool other_auditor; /* the files now have another auditor's certificate */
    struct connection *connection;
    struct kho_id cluster;
    struct writer writer;
    int failure; /* the latest error that was logged, until collection works again */
    double remind_s;
    uint64_t blocks, bytes, breaks;
    int shard_error;
};

/* --- The certificate and the cluster ---------------------------------------------------------- */

/* Loads the certificate, unless its files are unchanged. After an error, which `ret_error`
 * describes, any earlier certificate stays in use. */
static int certs_load(struct session *session, char ret_error[CREDENTIALS_ERROR_SIZE])
{
    struct credentials *loaded;
    uint64_t stamp = credentials_files_stamp(session->certs);
    if (session->credentials != NULL && stamp == session->certs_stamp)
        return 0;
    int status =
        credentials_load(session->certs, NULL, collector_now_ms() / 1000, &loaded, ret_error);
    if (status != 0)
        return status;
    const struct principal *self = &credentials_crypto(loaded)->self;
    if (self->role != KHO_ROLE_AUDITOR) {
        snprintf(
            ret_error, CREDENTIALS_ERROR_SIZE,
            "only an auditor may read the audit log, but this is the certificate of the %s %s; "
            "see 'kho help cert issue'",
            kho_role_name(self->role), self->name);
        credentials_unref(loaded);
        return KHO_EDENIED;
    }
    if (session->credentials != NULL &&
        strcmp(self->name, session->writer.crypto->self.name) != 0) {
        snprintf(ret_error, CREDENTIALS_ERROR_SIZE, "the archive belongs to the auditor %s",
                 session->writer.crypto->self.name);
        credentials_unref(loaded);
        session->other_auditor = true;
        return KHO_ECERTNAME;
    }
    credentials_unref(session->credentials);
    session->credentials = loaded;
    session->certs_stamp = stamp;
    session->writer.crypto = credentials_crypto(loaded);
    return 0;
}

/* Returns false if the command must end, because the files have another auditor's certificate. The
 * client watches the same files, and would acknowledge blocks in that auditor's name. It also logs
 * why files are invalid, so other errors are ignored here. */
static bool certs_reload(struct session *session)
{
    char error[CREDENTIALS_ERROR_SIZE];
    (void)certs_load(session, error);
    return !session->other_auditor;
}

/* Logs a failure unless it repeats the last one, and waits before the next attempt. */
static void failure_log(struct session *session, int status, const char *problem)
{
    if (status != session->failure)
        logger_event(LEVEL_ERROR, "collection_failed", status, NULL,
                     "%s: %s: %s; retrying, and the nodes keep their blocks meanwhile",
                     session->writer.dir, problem, kho_strerror(status));
    session->failure = status;
    if (session->connection != NULL)
        connection_sleep(session->connection, RETRY_MS);
    else
        usleep(RETRY_MS * 1000);
}

/* Returns an exit code. The connection stays NULL if a signal has ended the wait. */
static int cluster_connect(struct session *session)
{
    const char *dir;
    int status = 0;
    char *addresses = cluster_addresses(session->args, &dir);
    if (addresses == NULL)
        return EXIT_USAGE;
    while (daemon_supervise()) {
        session->connection =
            connection_open_at(session->args, addresses, dir, session->deadline_ms, &status);
        if (session->connection != NULL || session->once || status == -EPERM)
            break;
        failure_log(session, status, "cannot connect to the cluster");
    }
    bool failed = session->connection == NULL && session->once && status != 0;
    if (failed && status != -EPERM)
        report_open_failure(addresses, dir != NULL, session->deadline_ms, status);
    free(addresses);
    return status == -EPERM ? EXIT_USAGE : failed ? exit_code_for_status(status) : EXIT_OK;
}

static int cluster_identify(struct session *session)
{
    const void *bytes;
    size_t len;
    struct map map;
    if (kho_map_export(session->connection->client, &bytes, &len) != 0 ||
        map_decode(bytes, len, &map) != 0 || !map_is_signed(&map))
        return report_error(KHO_EUNSIGNED, "the cluster is not secured, so it has no audit log; "
                                           "see 'kho help cluster init'");
    session->cluster = map.cluster;
    return EXIT_OK;
}

/* --- Collecting ------------------------------------------------------------------------------- */

static void breaks_remind(struct session *session)
{
    const struct checkpoint *head = &session->writer.head;
    if (seconds_now() < session->remind_s)
        return;
    session->remind_s = seconds_now() + REMIND_S;
    for (uint32_t i = 0; i < head->chain_count; i++) {
        const struct chain *chain = &head->chains[i];
        if (chain->breaks > 0)
            logger_event(LEVEL_ERROR, "chain_was_broken", KHO_ECHECKSUM,
                         json_pack("{s:s, s:i}", "node", chain->node, "shard", chain->shard),
                         "the chain of node %s, shard %u has been broken %" PRIu32
                         " time%s; see 'kho audit verify'",
                         chain->node, chain->shard, chain->breaks, plural(chain->breaks));
    }
}

static int volumes_expire(struct session *session)
{
    struct writer *writer = &session->writer;
    struct utc_text time;
    uint32_t before = writer->head.first_volume;
    int status = writer_expire(writer, session->retention_s);
    uint32_t count = writer->head.first_volume - before;
    if (status == 0 && count > 0)
        logger_event(LEVEL_INFO, "expired", 0, json_pack("{s:I}", "volumes", (json_int_t)count),
                     "removed %" PRIu32 " volume%s with what was collected before %s UTC", count,
                     plural(count), utc_text(writer->head.expired_ms, &time));
    return status;
}

/* Collects into the open archive until the command must end, or the archive fails. */
static int archive_fill(struct session *session)
{
    struct collector collector = {.connection = session->connection,
                                  .writer = &session->writer,
                                  .once = session->once,
                                  .skip_after_s = session->skip_after_s};
    struct progress progress;
    double expire_s = 0, reload_s = 0;
    progress_init(&progress, "collect", 0);
    do {
        if (seconds_now() >= reload_s) {
            reload_s = seconds_now() + 1;
            if (!certs_reload(session))
                break;
            breaks_remind(session);
        }
        if (seconds_now() >= expire_s) {
            expire_s = seconds_now() + EXPIRE_S;
            collector.error = volumes_expire(session);
        }
        collector_step(&collector);
        if (session->once)
            progress_draw(&progress, collector.blocks, collector.bytes, 0);
        if (session->failure != 0 && collector.error == 0 && collector.blocks > 0 &&
            !session->writer.dirty) {
            logger_event(LEVEL_INFO, "collection_recovered", 0, NULL, "collecting again");
            session->failure = 0;
        }
    } while (collector.error == 0 && !collector_done(&collector) && daemon_supervise());
    progress_clear(&progress);
    int status = collector_finish(&collector);
    session->blocks = collector.blocks;
    session->bytes = collector.bytes;
    session->shard_error = collector.shard_error;
    session->breaks = archive_breaks(&session->writer.head);
    return status;
}

/* Returns true if an error of writer_open() is permanent, because the files have been changed or
 * belong to another cluster or release. */
static bool archive_is_unusable(int status)
{
    return status == KHO_ECHECKSUM || status == KHO_ESIGNATURE || status == KHO_ECLUSTER ||
           status == KHO_EVERSION || status == KHO_ECERTISSUER || status == KHO_ECERTNAME ||
           status == -ENOENT;
}

static int result_report(const struct session *session)
{
    struct small_text blocks, bytes;
    if (session->other_auditor)
        return report_error(KHO_ECERTNAME,
                            "%s now has another auditor's certificate, but the archive %s belongs "
                            "to the auditor %s; install that auditor's certificate again",
                            session->certs, session->writer.dir, session->writer.crypto->self.name);
    if (!session->once) {
        logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
        return EXIT_OK;
    }
    if (args_flag(session->args, "json"))
        print_json_result(json_pack("{s:I, s:I, s:I}", "blocks", (json_int_t)session->blocks,
                                    "bytes", (json_int_t)session->bytes, "breaks",
                                    (json_int_t)session->breaks),
                          false);
    else
        printf("collected %s block%s (%s)\n", human_count(session->blocks, &blocks),
               plural(session->blocks), human_bytes(session->bytes, &bytes));
    if (session->shard_error != 0)
        return report_error(session->shard_error, "not every shard was collected: %s",
                            collector_strerror(session->shard_error));
    if (!daemon_supervise())
        return report_error(KHO_ECANCELED, "stopped before every shard was collected");
    if (session->breaks > 0)
        return report_error(CLI_EUNHEALTHY, "a node's chain is broken; see 'kho audit verify %s'",
                            session->writer.dir);
    return EXIT_OK;
}

static int collect(struct session *session)
{
    struct writer *writer = &session->writer;
    for (;;) {
        if (!certs_reload(session))
            return result_report(session);
        writer->now_ms = collector_now_ms();
        int status = writer_open(writer, &session->cluster);
        bool unusable = archive_is_unusable(status);
        if (status == 0 && writer->truncated)
            logger_event(LEVEL_ERROR, "archive_damaged", KHO_ECHECKSUM, NULL,
                         "%s: the last volume has been truncated; see 'kho audit verify'",
                         writer->dir);
        if (status == 0)
            status = archive_fill(session);
        writer_close(writer);
        if (status == 0)
            return result_report(session);
        if (unusable)
            return report_error(status == KHO_ECLUSTER ? CLI_EUSAGE : KHO_ECHECKSUM,
                                "cannot continue the archive %s: %s (%s); keep it, and collect "
                                "into a new directory",
                                writer->dir, writer->problem, status_code_name(status));
        if (session->once)
            return report_error(status, "%s: %s: %s", writer->dir, writer->problem,
                                kho_strerror(status));
        failure_log(session, status, writer->problem);
        if (!daemon_supervise())
            return result_report(session);
    }
}

static int collect_locked(struct session *session)
{
    daemon_signals_watch();
    kho_notify("READY=1");
    if (!session->once)
        logger_event(LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
                     "collecting the audit logs into %s", session->writer.dir);
    int code = cluster_connect(session);
    if (session->connection == NULL)
        return code != EXIT_OK ? code : result_report(session);
    code = cluster_identify(session);
    if (code == EXIT_OK)
        code = collect(session);
    connection_close(session->connection);
    return code;
}

static int run_with(const struct args *args)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct session session = {.args = args,
                              .certs = args_text(args, "certs"),
                              .once = args_flag(args, "once"),
                              .skip_after_s = SKIP_AFTER_S,
                              .deadline_ms = CONNECT_DEADLINE_MS,
                              .writer = {.volume_max = VOLUME_MAX}};
    if (args->word_count == 0)
        return report_error(CLI_EUSAGE, "too few arguments: kho audit collect DIR");
    if (!args_period(args, "retention", DAY_S, &session.retention_s) ||
        !args_period(args, "skip-after", 0, &session.skip_after_s) ||
        !args_duration(args, "deadline", &session.deadline_ms) || !logger_start(args))
        return EXIT_USAGE;
    if (session.certs == NULL)
        return report_error(CLI_EUSAGE, "'kho audit collect' needs an auditor's certificate; give "
                                        "--certs, and see 'kho help cert issue'");
    int status = certs_load(&session, error);
    if (status != 0)
        return report_error(status, "%s: %s", args_source(args, "certs"), error);
    const char *dir = session.writer.dir = args->words[0];
    int lock = writer_lock(dir), code;
    if (lock == -EWOULDBLOCK)
        code = report_error(-EBUSY, "another 'kho audit collect' is writing to %s", dir);
    else if (lock < 0)
        code = report_error(lock, "cannot use the directory %s: %s", dir, kho_strerror(lock));
    else
        code = collect_locked(&session);
    if (lock >= 0)
        close(lock);
    credentials_unref(session.credentials);
    return code;
}

static int collect_run(const struct args *command_line)
{
    struct daemon_config config;
    int code = daemon_config_read(command_line, &config) ? run_with(&config.args) : EXIT_USAGE;
    daemon_config_fini(&config);
    return code;
}

static const struct option_spec collect_options[] = {
    {"once", NULL, "Exit when the archive has everything from before this command."},
    {"retention", "TIME", "Remove what was collected longer ago than this (default: keep all)."},
    {"skip-after", "TIME",
     "Skip a block that a node cannot read for this long (default 10m); --once skips only with "
     "0s."},
    {"config", "FILE",
     "Read KHO_CLUSTER, KHO_CERTS and KHO_AUDIT_COLLECT (DIR and further options) from FILE."},
    LOG_LEVEL_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_audit_collect = {
    .words = "audit collect",
    .arguments = "DIR",
    .summary = "Copy the audit logs of all nodes into an archive.",
    .details =
        "Follows the audit log of every shard until SIGTERM, checks each block's signature and "
        "chain, and stores it in the directory DIR, which it creates. It needs an auditor's "
        "certificate. Run it on a machine that the cluster's admins do not control.\n\n"
        "Once 'kho auditor add' has listed the auditor, a node keeps each block until it is "
        "durable in this archive, and refuses audited requests if its log fills up. The command "
        "may be killed at any time. It waits for nodes that are down, and for space on a full "
        "disk. A broken chain is logged and stays on record, and collection goes on.\n\n"
        "With --once, the exit code is 3 if a node is unreachable, and 8 if a chain has ever been "
        "broken.",
    .examples = "kho audit collect /var/lib/kho-audit --certs pki/auditor/main --retention 5y\n"
                "kho audit collect audit --once --certs pki/auditor/main",
    .options = collect_options,
    .words_min = 0,
    .words_max = 1,
    .run = collect_run,
};
