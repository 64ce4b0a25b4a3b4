/* authority.c: `kho cluster set-authority` chooses the node, or etcd, that commits map changes. */
#include <stdlib.h>
#include <string.h>

#include "client/tools/cli/cluster/node_change.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/membership/authority.h"

/* Moves the map authority from etcd to `node`, or to etcd if `node` is NULL. Returns an exit code.
 */
static int set_authority_with_etcd(const struct args *args, struct connection *connection,
                                   const char *node)
{
    const struct kho_set_authority move = {.node = node, .force = args_flag(args, "force")};
    if (move.force && node == NULL)
        report_message(
            "--force: the data of the previous etcd must be permanently lost; if any client still "
            "uses it, the two authorities can commit different maps, and their nodes will reject "
            "each other");

    /* The epoch shows afterwards whether the move has changed anything. */
    struct kho_cluster_info info = {0};
    uint64_t epoch_before = kho_cluster(connection->client, &info) == 0 ? info.epoch : 0;
    struct ops_error error;
    if (authority_move(connection, &move, &error) != 0)
        return report_failure(&error);

    int rc = kho_cluster(connection->client, &info);
    if (rc != 0)
        return exit_code_for_status(rc);
    if (info.epoch == epoch_before)
        report_unchanged();

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:b, s:I, s:s, s:b}", "changed", info.epoch != epoch_before,
                                    "epoch", (json_int_t)info.epoch, "authority",
                                    info.in_etcd ? "etcd" : info.authority, "in_etcd",
                                    info.in_etcd),
                          false);
    else
        printf("%s%s is the map authority, epoch %llu\n", info.in_etcd ? "" : "node ",
               info.in_etcd ? "etcd" : info.authority, (unsigned long long)info.epoch);
    return EXIT_OK;
}

/* Returns true if etcd is needed to make `node` the map authority. That is so if etcd is the
 * authority now, or if the user may be repeating an interrupted move from etcd to `node`. */
static bool involves_etcd(const struct args *args, struct kho *client, const char *node)
{
    struct kho_cluster_info info;
    const char *etcd = args_flag(args, "etcd") ? args_text(args, "etcd") : getenv("KHO_ETCD");
    if (kho_cluster(client, &info) != 0)
        return false;
    return info.in_etcd || (etcd != NULL && *etcd != '\0' && !args_flag(args, "force") &&
                            strcmp(info.authority, node) == 0);
}

static int set_authority_run(const struct args *args)
{
    /* Only a handover between two nodes is an ordinary change of a node. Any other involves
     * etcd. */
    bool to_etcd = strcmp(args->words[0], "etcd") == 0;
    const char *node = to_etcd ? NULL : args->words[0];
    int code;

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    if (!to_etcd && !involves_etcd(args, connection->client, node)) {
        struct rebalance rebalance = {.connection = connection};
        struct kho_node_change wanted = {.verb = KHO_NODE_SET_AUTHORITY,
                                         .name = node,
                                         .force = args_flag(args, "force"),
                                         .lost = args_text(args, "lost")};
        code = node_change_show(args, &rebalance, &wanted, "is the map authority");
    } else if (args_flag(args, "lost")) {
        code = report_error(
            OPS_EUSAGE,
            "--lost applies only to a handover from one node to another, not to or from etcd");
    } else {
        code = set_authority_with_etcd(args, connection, node);
    }

    connection_close(connection);
    return code;
}

static const struct option_spec set_authority_options[] = {
    {"force", NULL, "Proceed without the current authority, which is permanently lost."},
    {"lost", "NAME,...",
     "With --force: all nodes that are permanently lost. This is needed if too few nodes are left "
     "to commit the change."},
    {NULL, NULL, NULL},
};

const struct command command_cluster_set_authority = {
    .words = "cluster set-authority",
    .arguments = "NODE|etcd",
    .summary = "Choose the node, or etcd, that commits map changes.",
    .details = "The map authority commits every change of the cluster map. Reads and writes never "
               "wait for it. While etcd is the authority, every command that changes the cluster "
               "needs --etcd or KHO_ETCD. If this command is interrupted, run it again.\n\n"
               "Use --force only if the current authority, or the data in etcd, is permanently "
               "lost. An authority that still runs somewhere could commit a different map of the "
               "same epoch, and the two sides would reject each other. If the authority is a node "
               "that responds and is healthy, --force without --lost is ignored. Only another etcd "
               "can replace a lost etcd, and it can then hand over to a node.",
    .examples = "kho cluster set-authority b\n"
                "kho cluster set-authority etcd --etcd http://10.0.0.9:2379\n"
                "kho cluster set-authority b --force",
    .options = set_authority_options,
    .rules = OPTION_RULES({"lost", OPTION_REQUIRES, "force"}),
    .run = set_authority_run,
};
