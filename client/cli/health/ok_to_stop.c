/* ok_to_stop.c: `kho node ok-to-stop` says whether every partition would still have its quorums if
 * the named nodes stopped. */
#include <stdlib.h>
#include <string.h>

#include "client/cli/common/commands.h"
#include "client/cli/common/connect.h"
#include "client/cli/output/print.h"
#include "client/ops/membership/stop_check.h"

/* Returns the arguments joined by `separator`, for the caller to free. */
static char *join_names(const struct args *args, const char *separator)
{
    size_t size = 1;
    for (size_t i = 0; i < args->word_count; i++)
        size += strlen(args->words[i]) + strlen(separator);
    char *names = abort_if_null(calloc(1, size)), *end = names;
    for (size_t i = 0; i < args->word_count; i++)
        end = stpcpy(stpcpy(end, i > 0 ? separator : ""), args->words[i]);
    return names;
}

static json_t *answer_json(const struct args *args, const struct stop_check *check)
{
    const struct kho_health_report *report = &check->snapshot->availability;
    json_t *nodes = json_array();
    for (size_t i = 0; i < args->word_count; i++)
        json_array_append_new(nodes, json_string(args->words[i]));
    return json_pack(
        "{s:b, s:o, s:b, s:i, s:i, s:i, s:i, s:b, s:s?}", "ok_to_stop", check->ok, "nodes", nodes,
        "includes_authority", stop_check_names(check, check->snapshot->authority), "partitions",
        (int)report->partitions, "partitions_lost", (int)report->partitions_lost_if_stopped,
        "partitions_unavailable", (int)report->partitions_unavailable, "partitions_single_copy",
        (int)report->partitions_single_if_stopped, "probed", check->probed, "not_committing",
        check->unproven);
}

static int report_answer(const struct args *args, const struct stop_check *check)
{
    const struct kho_health_report *report = &check->snapshot->availability;
    bool ok = check->ok;
    char *names = join_names(args, ", ");
    struct small_text count, total;
    human_count(report->partitions, &total);
    if (report->partitions_unavailable > 0)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions are already unavailable; see 'kho status'", names,
            human_count(report->partitions_unavailable, &count), total.text);
    else if (check->unproven != NULL)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: a test write was not committed by %s; check the disk and the "
                     "log there",
                     names, check->unproven);
    else if (check->probe_failed)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: a test write or read failed; see 'kho status'", names);
    else if (!ok)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions would lose their quorum or their last intact "
            "copy; see 'kho status'",
            names, human_count(report->partitions_lost_if_stopped, &count), total.text);
    if (args_flag(args, "json")) {
        print_json_result(answer_json(args, check), false);
    } else if (ok) {
        print_wrapped(stdout, 0, 0, "It is safe to stop %s: every partition keeps its quorums.",
                      names);
        if (report->partitions_single_if_stopped > 0)
            print_wrapped(stdout, 0, 0,
                          "Warning: %s of %s partitions would have only one intact copy left.",
                          human_count(report->partitions_single_if_stopped, &count), total.text);
        if (!check->probed)
            puts("No test write was made, so an idle disk that hangs would go unnoticed.");
        if (stop_check_names(check, check->snapshot->authority))
            print_wrapped(
                stdout, 0, 0,
                "Node %s is the map authority, so the map cannot change while it is down.",
                check->snapshot->authority->name);
    }
    free(names);
    return ok ? EXIT_OK : EXIT_UNAVAILABLE;
}

static int ok_to_stop_run(const struct args *args)
{
    int code;
    if (!certs_role_check(args, "certs", ROLES_OBSERVING))
        return EXIT_DENIED;
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    struct stop_check check;
    struct ops_error error;
    int rc = stop_check_run(&check, connection, args->words, args->word_count,
                            !args_flag(args, "no-probe"), &error);
    code = rc == 0 ? report_answer(args, &check) : report_failure(&error);
    connection_close(connection);
    stop_check_fini(&check);
    return code;
}

static const struct option_spec ok_to_stop_options[] = {
    {"no-probe", NULL, "Do not write test records; rely on what the nodes report."},
    {NULL, NULL, NULL},
};

const struct command command_node_ok_to_stop = {
    .words = "node ok-to-stop",
    .arguments = "NAME...",
    .summary = "Check that the cluster can do without these nodes.",
    .details = "The exit code is 0 if all records would remain readable and writable with all the "
               "named nodes stopped, and 3 otherwise. Nodes that are already down, damaged or full "
               "are taken into account. The remaining nodes must also commit a test write before "
               "the deadline.\n\n"
               "The answer describes this moment and reserves nothing, so two admins who ask at "
               "the same time can both get a yes.",
    .examples = "kho node ok-to-stop b && sudo systemctl restart kho-node@b\n"
                "kho node ok-to-stop hn1 hn2 --json",
    .options = ok_to_stop_options,
    .words_min = 1,
    .words_max = -1,
    .run = ok_to_stop_run,
};
