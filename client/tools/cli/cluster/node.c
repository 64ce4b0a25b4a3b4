/* node.c: the commands that change the membership: `node add`, `drain`, `undrain`, `replace`, `rm`,
 * `set-weight`, `set-zone`, `set-address` and `readmit`, `cluster rebalance` and `cluster
 * set-replicas`. */
#include <errno.h>
#include <stdlib.h>

#include <internal/base/units.h>

#include "client/tools/cli/cluster/node_change.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/node_erase.h"
#include "client/tools/ops/membership/change_error.h"
#include "client/tools/program/jobs/repair_common.h"

/* Applies the change to all nodes that the arguments select. Returns an exit code. */
static int run_on_selected(const struct args *args, struct rebalance *rebalance,
                           const struct kho_node_change *wanted, const char *outcome)
{
    struct node_names names = topology_select(rebalance->connection->client, args->words,
                                              args->word_count, args_flag(args, "machine"));
    struct kho_node_change *list = abort_if_null(calloc(names.count, sizeof *list));
    for (size_t i = 0; i < names.count; i++) {
        list[i] = *wanted;
        list[i].name = names.items[i];
        list[i].next = i + 1 < names.count ? &list[i + 1] : NULL;
        if (args_flag(args, "machine") &&
            topology_has_node(rebalance->connection->client, names.items[i]))
            report_message("selected node %s", names.items[i]);
    }

    int code = node_change_show(args, rebalance, list, outcome);
    free(list);
    node_names_fini(&names);
    return code;
}

/* Checks the options, connects and applies the change. For a drain, an undrain or a removal, the
 * arguments select the nodes. Returns an exit code. */
static int run(const struct args *args, struct kho_node_change *wanted, const char *outcome)
{
    struct rebalance rebalance = {.remove = node_erase_and_remove,
                                  .accept_full = args_flag(args, "accept-full")};
    struct ops_error error;
    int code;
    if (!parse_max_rate(args, &rebalance.max_rate))
        return EXIT_USAGE;
    for (const struct kho_node_change *one = wanted; one != NULL; one = one->next)
        if (one->address != NULL && node_address_check(one->address, &error) != 0)
            return report_failure(&error);

    rebalance.connection = connection_open_admin(args, &code);
    if (rebalance.connection != NULL)
        code = wanted->name == NULL && wanted->verb <= KHO_NODE_REMOVE
                   ? run_on_selected(args, &rebalance, wanted, outcome)
                   : node_change_show(args, &rebalance, wanted, outcome);
    connection_close(rebalance.connection);
    return code;
}

static bool parse_weight(const struct args *args, unsigned *ret_weight)
{
    uint64_t weight = 0;
    if (!args_number(args, "weight", 1, 1000000, &weight))
        return false;
    *ret_weight = (unsigned)weight;
    return true;
}

static int add_run(const struct args *args)
{
    size_t count = args->word_count / 2;
    unsigned weight;
    if (args->word_count % 2 != 0)
        return report_error(OPS_EUSAGE, "'%s' has no address; give a NAME and a HOST:PORT per node",
                            args->words[args->word_count - 1]);
    if (!parse_weight(args, &weight))
        return EXIT_USAGE;

    /* The linked list adds all nodes in one change. */
    struct kho_node_change *list = abort_if_null(calloc(count, sizeof *list));
    for (size_t i = 0; i < count; i++)
        list[i] = (struct kho_node_change){.verb = KHO_NODE_ADD,
                                           .name = args->words[2 * i],
                                           .address = args->words[2 * i + 1],
                                           .zone = args_text(args, "zone"),
                                           .weight = weight,
                                           .next = i + 1 < count ? &list[i + 1] : NULL};
    int code = run(args, list, "added");
    free(list);
    return code;
}

static int replace_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REPLACE,
                                     .name = args->words[0],
                                     .replacement = args->words[1],
                                     .address = args->words[2],
                                     .zone = args_text(args, "zone")};
    if (rebalance_keeps_name(&wanted) && (wanted.zone != NULL || args_text(args, "weight") != NULL))
        return report_error(
            OPS_EUSAGE, "a node that keeps its name also keeps its zone and weight; change them "
                        "afterwards with 'kho node set-zone' or 'kho node set-weight'");
    return parse_weight(args, &wanted.weight) ? run(args, &wanted, "replaced") : EXIT_USAGE;
}

static int drain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_DRAIN, .force = args_flag(args, "force")};
    return run(args, &wanted, "drained");
}

static int undrain_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_UNDRAIN};
    return run(args, &wanted, "undrained");
}

static int remove_run(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REMOVE, .force = args_flag(args, "force")};
    return run(args, &wanted, "removed");
}

static int reweight_run(const struct args *args)
{
    uint64_t weight = 0;
    bool valid = units_parse_count(args->words[1], &weight) && weight >= 1 && weight <= 1000000;
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .weight = (unsigned)weight};
    if (!valid)
        return report_error(OPS_EUSAGE, "a weight is a number from 1 to 1000000, not '%s'",
                            args->words[1]);
    return run(args, &wanted, "reweighted");
}

static int set_zone_run(const struct args *args)
{
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET, .name = args->words[0], .zone = args->words[1]};
    return run(args, &wanted, "zone set");
}

/* Reports the nodes that respond neither at their addresses in the map nor at a seed. They may be
 * down, but they may also have moved, so the command's work is not known to be done. Returns an
 * exit code. */
static int report_unlocated(struct connection *connection, bool some_moved)
{
    char *names;
    int rc = node_list_unreachable(connection, &names);
    if (rc != 0)
        return report_error(rc, "cannot query the nodes: %s", ops_strerror(rc));
    if (names == NULL)
        return EXIT_OK;

    int code = report_error(some_moved ? OPS_EUNHEALTHY : KHO_EUNAVAILABLE,
                            "these nodes were found at no address: %s; if they have moved, start "
                            "them, and list their new addresses in --cluster",
                            names);
    free(names);
    return code;
}

/* Finds the nodes that respond at a seed address instead of their address in the map, and commits
 * each one's new address to the map. */
static int set_all_addresses(const struct args *args)
{
    int code;
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;

    struct rebalance rebalance = {.observer = &terminal_observer,
                                  .connection = connection_open(args, &code)};
    if (rebalance.connection == NULL)
        return code;

    /* The probe of the seeds sets `found_at` in the error of each node that has moved. */
    peers_locate(rebalance.connection, NULL);
    struct peers peers = peers_get(rebalance.connection->client);
    json_t *moved = abort_if_null(json_object());
    code = EXIT_OK;
    for (size_t i = 0; i < peers.count && code == EXIT_OK; i++) {
        const struct kho_node_change wanted = {.verb = KHO_NODE_SET_ADDRESS,
                                               .name = peers.errors[i].name,
                                               .address = peers.errors[i].found_at};
        if (wanted.address[0] == '\0')
            continue;

        struct ops_error error;
        if (node_address_check(wanted.address, &error) != 0 ||
            change_error_describe(&rebalance, &wanted, rebalance_commit(&rebalance, &wanted),
                                  &error) != 0)
            code = node_change_report(&rebalance, &error);
        else
            json_object_set_new(moved, wanted.name, json_string(wanted.address));
        if (code == EXIT_OK && !args_flag(args, "json"))
            printf("node %s is now at %s, epoch %llu\n", wanted.name, wanted.address,
                   (unsigned long long)rebalance.change.epoch);
    }

    if (code == EXIT_OK) {
        print_json_result(json_pack("{s:O}", "moved", moved), false);
        print_flush();
        code = report_unlocated(rebalance.connection, json_object_size(moved) > 0);
    }
    if (code == EXIT_OK && json_object_size(moved) == 0)
        report_message("nothing to do: every node responds at its address in the map; to record "
                       "another address of a node, give its NAME and HOST:PORT instead of --all");

    /* The warnings about addresses that other machines cannot use follow the result. */
    for (size_t i = 0; i < peers.count; i++)
        if (json_object_get(moved, peers.errors[i].name) != NULL)
            node_address_warn(rebalance.connection->client, peers.errors[i].found_at,
                              &terminal_observer);

    json_decref(moved);
    free(peers.errors);
    topology_warn_addresses(rebalance.connection->client, &terminal_observer);
    connection_close(rebalance.connection);
    return code;
}

static int set_address_run(const struct args *args)
{
    if (args->word_count != (args_flag(args, "all") ? 0 : 2))
        return report_error(
            OPS_EUSAGE,
            "wrong number of arguments: kho node set-address NAME HOST:PORT, or kho node "
            "set-address --all");
    if (args_flag(args, "all"))
        return set_all_addresses(args);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET_ADDRESS, .name = args->words[0], .address = args->words[1]};
    return run(args, &wanted, "has its new address");
}

static int rebalance_command(const struct args *args)
{
    struct kho_node_change wanted = {.verb = KHO_NODE_REBALANCE};
    return run(args, &wanted, "rebalanced");
}

static int set_replicas_run(const struct args *args)
{
    uint64_t replicas = 0;
    if (!units_parse_count(args->words[0], &replicas) || replicas < 1 ||
        replicas > KHO_REPLICAS_MAX)
        return report_error(OPS_EUSAGE, "a replica count is a number from 1 to %d, not '%s'",
                            KHO_REPLICAS_MAX, args->words[0]);
    struct kho_node_change wanted = {.verb = KHO_NODE_SET_REPLICAS, .replicas = (unsigned)replicas};
    return run(args, &wanted, "replica count set");
}

static int readmit_run(const struct args *args)
{
    const char *name = args->words[0];
    struct ops_error error;
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    int rc = node_readmit(connection, name, &error);
    connection_close(connection);

    /* -EALREADY means that the map already names the new data directory, so a repetition
     * succeeds. */
    if (rc == -EALREADY)
        report_message("%s", error.message);
    else if (rc != 0)
        return report_failure(&error);

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s}", "node", name), false);
    else if (rc == 0)
        printf("node %s is readmitted and empty; run 'kho repair' now\n", name);
    return EXIT_OK;
}

#define PLAN                                                                                       \
    {"plan", NULL,                                                                                 \
     "Change nothing. Show what would be moved, and how long that takes under load. "              \
     "MAX FILL is the ratio of the fullest node's replicas to its fair share."}
#define ACCEPT_FULL                                                                                \
    {"accept-full", NULL, "Move records even to a node that seems to have no room for them."}

static const struct option_spec join_options[] = {
    {"zone", "ZONE", "The node's zone (default: that of its machine, or of the node it replaces)."},
    {"weight", "N",
     "The node's capacity relative to the others (default: 100, or that of the node it replaces)."},
    PLAN,
    ACCEPT_FULL,
    MAX_RATE_OPTION,
    {NULL, NULL, NULL},
};
static const struct option_spec plan_options[] = {
    PLAN, ACCEPT_FULL, MAX_RATE_OPTION, {NULL, NULL, NULL}};
static const struct option_spec select_options[] = {
    MACHINE_OPTION, PLAN, ACCEPT_FULL, MAX_RATE_OPTION, {NULL, NULL, NULL}};
static const struct option_spec leave_options[] = {
    MACHINE_OPTION,
    {"force", NULL,
     "Proceed without permanently lost nodes that are the majority or the map authority."},
    PLAN,
    ACCEPT_FULL,
    MAX_RATE_OPTION,
    {NULL, NULL, NULL},
};
static const struct option_spec set_address_options[] = {
    {"all", NULL, "Record the address of every moved node that is found among the seeds."},
    {NULL, NULL, NULL},
};

#define RESUMABLE                                                                                  \
    "Services can keep reading and writing during the change. If the command is interrupted, run " \
    "it again to resume. Partitions move in one or more rounds; 'kho repair' finishes only the "   \
    "round that is in progress."

const struct command command_node_add = {
    .words = "node add",
    .arguments = "NAME HOST:PORT...",
    .summary = "Add running, empty nodes and move data to them.",
    .details = RESUMABLE,
    .examples = "kho node add d 10.0.0.4:7700 --zone rack1 --plan\n"
                "kho node add d1 10.0.0.4:7700 d2 10.0.0.4:7701 --zone rack1",
    .options = join_options,
    .run = add_run,
};
const struct command command_node_replace = {
    .words = "node replace",
    .arguments = "OLD NEW HOST:PORT",
    .summary = "Move a node's data to a new node that replaces it.",
    .details = "If the old node is permanently lost, the data is copied from the other replicas. "
               "The old node is removed from the map at the end.\n\n"
               "NEW may be the same name as OLD, at the same or at a new address. The old node "
               "must then be stopped, and its data directory can never be used again. The new "
               "node counts as damaged until its data has been copied.\n\n" RESUMABLE,
    .examples = "kho node replace b d 10.0.0.4:7700\n"
                "kho node replace b b 10.0.0.2:7700 --plan",
    .options = join_options,
    .run = replace_run,
};
const struct command command_node_drain = {
    .words = "node drain",
    .arguments = "NAME...",
    .summary = "Move the data of some nodes to the others.",
    .details = "A drained node can be removed with 'kho node rm'.\n\n" RESUMABLE,
    .examples = "kho node drain d --plan\n"
                "kho node drain d1 d2 --max-rate 200M\n"
                "kho node drain --machine 10.0.0.4 --force",
    .options = leave_options,
    .run = drain_run,
};
const struct command command_node_undrain = {
    .words = "node undrain",
    .arguments = "NAME...",
    .summary = "Cancel a drain and move data back to the nodes.",
    .details = RESUMABLE,
    .examples = "kho node undrain d",
    .options = select_options,
    .run = undrain_run,
};
const struct command command_node_rm = {
    .words = "node rm",
    .arguments = "NAME...",
    .summary = "Remove drained nodes, or cancel a join in progress.",
    .details =
        "In a secured cluster, the command first makes the node erase its files, and waits for "
        "that. "
        "A node that is unreachable is removed too, but its data directory then keeps every new "
        "receipt open; see 'kho help node destroyed'.\n\n"
        "If one of the nodes still holds partitions, none is removed. "
        "The command can be repeated, but it refuses a name that no removed node is known to have "
        "had.",
    .examples = "kho node rm d",
    .options = leave_options,
    .run = remove_run,
};
const struct command command_node_set_weight = {
    .words = "node set-weight",
    .arguments = "NAME WEIGHT",
    .summary = "Change how much data a node holds.",
    .details =
        "Each node holds data in proportion to its weight, which is 100 by default.\n\n" RESUMABLE,
    .examples = "kho node set-weight d 200",
    .options = plan_options,
    .run = reweight_run,
};
const struct command command_node_set_zone = {
    .words = "node set-zone",
    .arguments = "NAME ZONE",
    .summary = "Change a node's zone.",
    .details = "The replicas of a record are placed in different zones, as long as there are "
               "enough zones.\n\n" RESUMABLE,
    .examples = "kho node set-zone d rack2",
    .options = plan_options,
    .run = set_zone_run,
};

const struct command command_node_set_address = {
    .words = "node set-address",
    .arguments = "NAME HOST:PORT | --all",
    .summary = "Record a node's new address.",
    .details =
        "The node must already be running at the new address. If it also has a new data directory "
        "from 'kho-node init', it is readmitted, and 'kho repair' then restores its data.\n\n"
        "Every client uses the address in the map, so never record a forwarded port or a "
        "tunnel.\n\n"
        "If several nodes have moved, list their new addresses in --cluster. The command "
        "recognises each node by the id of its data directory, so the nodes can be recorded in any "
        "order. With --all, the command fails if a node responds at no address. The exit code is "
        "then 8 if it has recorded other nodes, and otherwise 3.",
    .examples = "kho node set-address b 10.0.1.2:7700\n"
                "kho node set-address --all --cluster 10.0.1.1,10.0.1.2,10.0.1.3",
    .options = set_address_options,
    .run = set_address_run,
};
const struct command command_cluster_rebalance = {
    .words = "cluster rebalance",
    .arguments = "",
    .summary = "Move partitions until they match weights and zones.",
    .details = RESUMABLE,
    .examples = "kho cluster rebalance --plan\n"
                "kho cluster rebalance",
    .options = plan_options,
    .run = rebalance_command,
};
const struct command command_cluster_set_replicas = {
    .words = "cluster set-replicas",
    .arguments = "R",
    .summary = "Raise the number of replicas of each record.",
    .details = "The cluster needs at least R nodes, and all must be running. Collections that have "
               "the cluster's replica count follow, and those with a lower one keep it. The count "
               "cannot be lowered, but until the data has been copied, the old count cancels the "
               "change.\n\n" RESUMABLE,
    .examples = "kho cluster set-replicas 5 --plan\n"
                "kho cluster set-replicas 5",
    .options = plan_options,
    .run = set_replicas_run,
};
const struct command command_node_readmit = {
    .words = "node readmit",
    .arguments = "NAME",
    .summary = "Accept a node whose data directory was reinitialised.",
    .details =
        "The map then names the node's new incarnation, which is the id of its data directory. All "
        "its partitions count as damaged until 'kho repair' has copied them from the other "
        "replicas.\n\n"
        "If the node was the map authority, the command moves that role to another node by force. "
        "The old data directory must then not be running anywhere.",
    .examples = "kho node readmit b\n"
                "kho repair",
    .run = readmit_run,
};
