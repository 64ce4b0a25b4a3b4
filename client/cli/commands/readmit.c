/* cmd_node.c: node readmit: takes a node back whose data folder was made anew. */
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
        rc = connection_verdict(connection, waited.status);
    }
    connection_close(connection);
    if (rc == -ENOENT) {
        say("the map has no node %s; 'kho status' shows the names", name);
        return EXIT_NOT_FOUND;
    }
    if (rc == -EALREADY) {
        say("node %s is the one that the map names; there is nothing to readmit", name);
        if (args_flag(args, "json"))
            print_json(json_pack("{s:s, s:s}", "node", name, "status", "ok"), false);
        return EXIT_DONE;
    }
    if (rc == -EEXIST)
        say("another node of the map answers where %s should: leave its folder as it is; 'kho node "
            "move NAME HOST:PORT' says where each of the two answers",
            name);
    else if (rc == KHO_EINCARNATION)
        say("node %s runs on a folder that has held records, which may have been deleted since: "
            "stop it, make a new one ('kho-node init'), start it there, and readmit that",
            name);
    else if (rc != 0)
        say("node %s: %s", name, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json(json_pack("{s:s, s:s}", "node", name, "status", "ok"), false);
    else
        printf("node %s is readmitted, empty; run 'kho repair' now\n", name);
    return exit_of(rc);
}

const struct command command_node_readmit = {
    .words = "node readmit",
    .arguments = "NAME",
    .summary = "take a node back whose data folder was made anew",
    .details =
        "  The map then names its new incarnation, with every partition of it as damaged until\n"
        "  'kho repair' has brought back what it lost.",
    .words_min = 1,
    .words_max = 1,
    .run = readmit_run,
};
