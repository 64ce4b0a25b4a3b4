/* ok_to_stop.c: `kho node ok-to-stop` says whether every partition would still have its quorums if
 * the named nodes stopped. */
#include <stdlib.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/membership/stop_check.h"

/* Returns the names of the checked nodes as "a, b", for the caller to free. */
static char *join_names(const struct stop_check *check)
{
    char *names = ops_format("%s", check->names[0]);
    for (size_t i = 1; i < check->count; i++) {
        char *longer = ops_format("%s, %s", names, check->names[i]);
        free(names);
        names = longer;
    }
    return names;
}

static json_t *answer_json(const struct stop_check *check)
{
    const struct kho_health_report *report = &check->snapshot->availability;
    json_t *nodes = json_array();
    for (size_t i = 0; i < check->count; i++)
        json_array_append_new(nodes, json_string(check->names[i]));
    return json_pack("{s:b, s:o, s:b, s:i, s:i, s:i, s:i, s:b, s:s?, s:s?, s:s?, s:s?}",
                     "ok_to_stop", check->ok, "nodes", nodes, "includes_authority",
                     stop_check_names(check, check->snapshot->authority), "partitions",
                     (int)report->partitions, "partitions_lost",
                     (int)report->partitions_lost_if_stopped, "partitions_unavailable",
                     (int)report->partitions_unavailable, "partitions_single_copy",
                     (int)report->partitions_single_if_stopped, "probed", check->probed,
                     "not_committing", check->unproven, "files_lost", check->files_lost,
                     "slow_disks", check->slow, "handshakes_behind", check->connecting);
}

/* Prints that the nodes may stop, or the first reason why they must not. Returns an exit code. */
static int report_answer(const struct args *args, const struct stop_check *check)
{
    const struct kho_health_report *report = &check->snapshot->availability;
    bool ok = check->ok;
    char *names = join_names(check);
    struct small_text count, total;
    human_count(report->partitions, &total);

    if (report->partitions_unavailable > 0)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: %s of %s partitions are already unavailable; see 'kho status'", names,
            human_count(report->partitions_unavailable, &count), total.text);
    else if (check->files_lost != NULL)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: node %s has lost files, and has not saved their records yet; "
                     "wait, or move the files back; to give up its copy, run 'kho repair' and add "
                     "--accept-lost-files",
                     names, check->files_lost);
    else if (check->connecting != NULL)
        report_error(
            KHO_EUNAVAILABLE,
            "do not stop %s: clients are still connecting to %s, so their calls could fail; "
            "repeat the check, or add --no-probe to accept that",
            names, check->connecting);
    else if (check->unproven != NULL)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: a test write was not committed by %s; check the disk and the "
                     "log there",
                     names, check->unproven);
    else if (check->slow != NULL)
        report_error(KHO_EUNAVAILABLE,
                     "do not stop %s: writes would wait for the slow disk of %s; check or replace "
                     "that disk first, or add --no-probe to accept slow writes",
                     names, check->slow);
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
        print_json_result(answer_json(check), false);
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
    bool machines = args_flag(args, "machine");
    if (machines)
        connection_refresh(connection); /* an outdated map could lack some nodes of a machine */
    struct node_names names =
        topology_select(connection->client, args->words, args->word_count, machines);

    const struct stop_check_options options = {.probe = !args_flag(args, "no-probe"),
                                               .accept_lost_files =
                                                   args_flag(args, "accept-lost-files")};
    int rc = stop_check_run(&check, connection, (const char *const *)names.items, names.count,
                            options, &error);
    code = rc == 0 ? report_answer(args, &check) : report_failure(&error);

    connection_close(connection);
    stop_check_fini(&check);
    node_names_fini(&names);
    return code;
}

static const struct option_spec ok_to_stop_options[] = {
    MACHINE_OPTION,
    {"no-probe", NULL, "Do not write test records, or wait for clients to reconnect."},
    {"accept-lost-files", NULL, "Allow a node that has lost files, and may not start again."},
    {NULL, NULL, NULL},
};

const struct command command_node_ok_to_stop = {
    .words = "node ok-to-stop",
    .arguments = "NAME...",
    .summary = "Check that the cluster can do without these nodes.",
    .details = "The exit code is 0 if all records would remain readable and writable with all the "
               "named nodes stopped, and 3 otherwise. Nodes that are already down, damaged or full "
               "are taken into account. The remaining nodes must also commit a test write before "
               "the deadline. A node whose disk is far slower than the others does not count. "
               "After a restart of one of them, the check waits for its clients to reconnect.\n\n"
               "The answer describes this moment and reserves nothing, so two admins who ask at "
               "the same time can both get a yes.",
    .examples = "kho node ok-to-stop b && sudo systemctl restart kho-node@b\n"
                "kho node ok-to-stop --machine 10.0.0.2 --json",
    .options = ok_to_stop_options,
    .run = ok_to_stop_run,
    .needs_all_nodes = true,
};
