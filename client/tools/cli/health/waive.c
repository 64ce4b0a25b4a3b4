/* waive.c: the commands that store and delete the waivers of ops/health/protection.h. */
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/health/snapshot_take.h"

/* Returns true if `word` is the protection's key, or the part before the slash of one that is in
 * use or waived. */
static bool names(const char *word, const struct protection *protection)
{
    const char *key = protection->key;
    bool is_current = protection_in_use(protection) || protection->waived;
    return strcmp(word, key) == 0 ||
           (is_current && strcmp(word, strndupa(key, strcspn(key, "/"))) == 0);
}

/* Adds or removes the waivers that the argument names, and lists them in `done`. Returns an exit
 * code. */
static int waive(const struct args *args, struct connection *connection,
                 const struct snapshot *snapshot, json_t *done)
{
    bool undo = args->command == &command_waiver_rm;
    if (!snapshot->has_reports)
        return report_error(KHO_EUNAVAILABLE, "cannot read the jobs' reports; see 'kho status'");

    LIST_EACH (one, snapshot->protections) {
        char key[HEALTH_KEY_SIZE];
        struct small_text stamp;
        if (!names(args->words[0], one))
            continue;

        /* The stamp changes with the job's next success, which thereby ends the waiver. An empty
         * value removes it. */
        int rc = reserved_store(connection, health_key(HEALTH_PREFIX_WAIVER, one->key, key),
                                undo ? "" : run_record_stamp(&one->report, &stamp));
        if (rc != 0)
            return report_error(rc, "cannot store the waiver of %s: %s", one->key,
                                kho_strerror(rc));

        json_array_append_new(done, json_string(one->key));
        if (!args_flag(args, "json"))
            printf("%s is %s\n", one->key, undo ? "watched again" : "waived");
    }

    if (json_array_size(done) == 0)
        return report_error(OPS_EUSAGE, "there is no protection '%s'; see 'kho help waiver add'",
                            args->words[0]);
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:O}", "protections", done), false);
    return EXIT_OK;
}

static int waive_run(const struct args *args)
{
    const struct snapshot_options options = {.probe = true};
    int code;
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct snapshot *snapshot =
        collect_snapshot(&connection->target, &connection, &options, NULL, NULL);
    json_t *done = abort_if_null(json_array());
    code = waive(args, connection, snapshot, done);
    json_decref(done);
    snapshot_destroy(snapshot);
    connection_close(connection);
    return code;
}

const struct command command_waiver_add = {
    .words = "waiver add",
    .arguments = "PROTECTION",
    .summary = "Declare that a backup or another job is not wanted.",
    .details = "'kho status' and the alerts then ignore that the protection has lapsed. The waiver "
               "ends when its job next succeeds.\n\n"
               "A protection is backup/COLLECTION, mirror/COLLECTION, audit/AUDITOR, "
               "archive/AUDITOR, job/ledgers, job/holds, job/check, job/repair, job/receipts or "
               "job/scrub. 'kho status' also names those of single targets, such as backup/to:2, "
               "and of directories, such as directory/1. "
               "The part before the slash names all of that kind that are in use.",
    .examples = "kho waiver add backup/sessions\n"
                "kho waiver add mirror",
    .run = waive_run,
};

const struct command command_waiver_rm = {
    .words = "waiver rm",
    .arguments = "PROTECTION",
    .summary = "End a waiver.",
    .examples = "kho waiver rm backup/sessions",
    .run = waive_run,
};
