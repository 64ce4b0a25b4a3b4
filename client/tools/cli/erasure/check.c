/* check.c: `kho receipt verify`, and `kho receipt advance`, which also advances the open ones.
 *
 * Every file is verified before anything else is done with it. A receipt that is invalid or cannot
 * be advanced does not stop the others, and the exit code is the most serious one. */

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/erasure/receipt_report.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/erasure/erase.h"

struct check {
    const struct args *args;
    bool online;                   /* receipts are advanced, and connecting has not failed */
    struct connection *connection; /* NULL until a valid receipt needs the cluster */
    bool denied_by_drop;           /* the latest KHO_EDENIED was for a dropped collection */
    struct receipt_report report;
};

/* Advances one receipt, stores it and reports it. Returns an exit code. */
static int advance(struct check *check, const struct receipt_file *file)
{
    struct receipt_call call = {0};
    unsigned flags = args_flag(check->args, "now") ? KHO_ERASE_NOW : 0;
    struct ops_error error;
    int status = erase_advance(check->connection, file, flags, &call, &error);
    int code = status != 0 ? report_failure(&error) : EXIT_OK;
    if (status == KHO_EDENIED)
        check->denied_by_drop = receipt_collection_is_dropped(call.receipt);
    receipt_report_add(&check->report, file->path, call.updated ? call.receipt : file->receipt);
    receipt_call_fini(&call);
    return code;
}

/* Only the reopening confirms that distrusted erasures were repeated. Returns an exit code. */
static int check_quarantine(const struct connection *connection, const struct receipt_file *file)
{
    const struct kho_collection_info *now =
        connection_collection(connection, file->receipt->current_name);
    if (now == NULL || !now->quarantined)
        return EXIT_OK;
    report_error(
        OPS_EOPEN,
        "a restore may have undone the erasure of %s; check again once an admin has reopened '%s'",
        file->path, now->name);
    return EXIT_OPEN;
}

/* Verifies a receipt. If the check is online, it advances an open one, and fails if the collection
 * is in quarantine. Returns an exit code. */
static int check_file(struct check *check, const struct receipt_file *file)
{
    int code = EXIT_OK;
    struct ops_error error;
    if (receipt_file_check(file, &error) != 0) {
        receipt_report_invalid(&check->report, file->path, file->error);
        return report_failure(&error);
    }

    bool open = file->receipt->state != KHO_RECEIPT_COMPLETE;

    /* The first valid receipt connects. If that fails, all are reported in their stored state. */
    if (check->online && check->connection == NULL) {
        check->connection = connection_open(check->args, &code);
        check->online = check->connection != NULL;

        /* connection_open() leaves an error's exit code in `code` even if it succeeds. */
        if (check->online)
            code = EXIT_OK;
    }

    if (open && check->online)
        code = advance(check, file);
    else
        receipt_report_add(&check->report, file->path, file->receipt);
    return code == EXIT_OK && check->online ? check_quarantine(check->connection, file) : code;
}

/* Reports the nodes on which erased values may have returned. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    int result = status;
    if (status != 0)
        report_error(status, "cannot ask the nodes about snapshots: %s", kho_strerror(status));

    for (size_t i = 0; status == 0 && i < count; i++) {
        const struct kho_node_status *node = &nodes[i];
        if (node->status == KHO_EROLLEDBACK) {
            result = KHO_EROLLEDBACK;
            report_error(result,
                         "node %s runs on a snapshot or an outdated copy, which may hold erased "
                         "values; ask an admin to run 'kho repair'",
                         node->name);
        } else if (node->status == KHO_ENOTDELETED) {
            /* This state passes, so it counts like an open receipt, and must not hide another
             * node's rollback. */
            result = result != 0 ? result : OPS_EOPEN;
            report_error(result,
                         "node %s has returned to a snapshot or has lost deletions, and may hold "
                         "erased values until it has been repaired and has recompacted its files; "
                         "check again later",
                         node->name);
        } else if (node->status != 0) {
            report_message("node %s has not confirmed that it runs on no snapshot (%s)", node->name,
                           status_code_name(node->status));
        }
    }

    waited_status_cb(client, result, arg);
}

/* A node's statement says nothing about the files of an earlier snapshot (R16). Returns an exit
 * code. */
static int check_rollbacks(struct connection *connection)
{
    struct waited_status waited = {0};
    int rc = kho_rollback_status(connection->client, connection->deadline_ms, on_status, &waited);
    rc = connection_await(connection, rc, &waited);
    return rc == OPS_EOPEN ? EXIT_OPEN : exit_code_for_status(rc);
}

static int check_files(const struct args *args, const struct receipt_files *files)
{
    struct check check = {.args = args, .online = args->command == &command_receipt_advance};
    int code = EXIT_OK;
    receipt_report_init(&check.report, args);
    for (size_t i = 0; i < files->count; i++)
        code = more_serious_exit_code(code, check_file(&check, &files->files[i]));
    if (check.connection != NULL)
        code = more_serious_exit_code(code, check_rollbacks(check.connection));

    connection_close(check.connection);
    if (check.denied_by_drop)
        print_set_denial(""); /* omit the advice to add a grant: the collection is dropped */
    receipt_report_fini(&check.report);

    /* An open receipt determines the exit code only if nothing has failed. */
    if (code != EXIT_OK || check.report.open == 0)
        return code;
    if (!check.online)
        report_message("this is the stored state; 'kho receipt advance' asks the nodes again");
    print_set_error(OPS_EOPEN, "a receipt is still open");
    return EXIT_OPEN;
}

static int check_run(const struct args *args)
{
    struct receipt_files files = {0};
    struct ops_error error;
    const char *ca = receipt_ca(args);
    int code = ca != NULL ? EXIT_OK : EXIT_USAGE;
    for (size_t i = 0; i < args->word_count && code == EXIT_OK; i++)
        if (receipt_files_require(&files, args->words[i], ca, &error) != 0)
            code = report_failure(&error);
    if (code == EXIT_OK)
        code = check_files(args, &files);
    receipt_files_fini(&files);
    return code;
}

static const struct option_spec verify_options[] = {
    RECEIPT_CA_OPTION,
    {"show-keys", NULL, "List the erased keys and groups."},
    {NULL, NULL, NULL},
};

const struct command command_receipt_verify = {
    .words = "receipt verify",
    .arguments = "DIR...",
    .summary = "Verify receipts, and show what open ones wait for.",
    .details = "Each argument is a directory of receipts, or one receipt. The command needs only "
               "the certificate of the cluster's CA, and changes nothing.\n\n"
               "A receipt is complete when every node has signed that none of its files holds an "
               "erased value. The exit code is 0 if all receipts are complete, 11 if one is open, "
               "and 5 if one is invalid.",
    .examples = "kho receipt verify receipts --ca ca.pem --show-keys",
    .options = verify_options,
    .run = check_run,
};

static const struct option_spec advance_options[] = {
    {"now", NULL, "Start the nodes' recompactions at once (admins only)."},
    RECEIPT_CA_OPTION,
    {"show-keys", NULL, "List the erased keys and groups."},
    {NULL, NULL, NULL},
};

const struct command command_receipt_advance = {
    .words = "receipt advance",
    .arguments = "DIR...",
    .summary = "Ask the nodes for what open receipts lack.",
    .details = "The command stores the new receipts, and reports them as 'kho receipt verify' "
               "does. It needs the right 'erase', and may be repeated at any time.",
    .examples = "kho receipt advance receipts",
    .options = advance_options,
    .run = check_run,
    .needs_all_nodes = true,
};
