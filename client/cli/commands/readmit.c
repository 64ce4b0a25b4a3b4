/* readmit.c: `kho node readmit` accepts a node whose data directory was reinitialised. */
#include <errno.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/commands/commands.h"
#include "client/cli/util/print.h"

static int readmit_run(const struct args *args)
{
    const char *name = args->words[0];
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct waited_status waited = {.done = false};
    int rc = kho_node_readmit(connection->client, name, connection->deadline_ms, waited_status_cb,
                              &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_final_status(connection, waited.status);
    }
    connection_close(connection);
    if (rc == -ENOENT)
        return report_no_node(name);
    if (rc == -EALREADY) {
        report_message(
            "node %s already has the data directory that the map names; there is nothing to "
            "readmit",
            name);
        if (args_flag(args, "json"))
            print_json_result(json_pack("{s:s}", "node", name), false);
        return EXIT_OK;
    }
    if (rc == -EEXIST)
        report_error(
            rc,
            "another node of the map responds at the address of %s; do not reinitialise it, "
            "but record the address of each node with 'kho node set-address NAME HOST:PORT'",
            name);
    else if (rc == KHO_EINCARNATION)
        report_error(
            rc,
            "node %s runs on a data directory that has held records, which may have been "
            "deleted since; stop it, create a new directory with 'kho-node init', start it "
            "there, and readmit it again",
            name);
    else if (rc == KHO_EUNAVAILABLE)
        report_error(
            rc,
            "node %s or a majority of the nodes is unreachable; start them, or run 'kho "
            "node replace %s %s HOST:PORT' if the new data directory is at another address",
            name, name, name);
    else if (rc != 0)
        report_error(rc, "node %s: %s", name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s}", "node", name), false);
    else
        printf("node %s is readmitted and empty; run 'kho repair' now\n", name);
    return exit_code_for_status(rc);
}

const struct command command_node_readmit = {
    .words = "node readmit",
    .arguments = "NAME",
    .summary = "Accept a node whose data directory was reinitialised.",
    .details =
        "The map then names the node's new incarnation, which is the id of its data directory. All "
        "its partitions count as damaged until 'kho repair' has copied them from the other "
        "replicas.",
    .examples = "kho node readmit b\n"
                "kho repair",
    .words_min = 1,
    .words_max = 1,
    .run = readmit_run,
};
