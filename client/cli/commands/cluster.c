/* cluster.c: `cluster init` creates a cluster from running nodes that have no map yet, and saves a
 * copy of its first map. `cluster set-authority` chooses the node, or etcd, that commits map
 * changes.
 *
 * With --etcd, `cluster init` creates the cluster as usual and then moves the authority to etcd. If
 * it is interrupted in between, the cluster works, and `cluster set-authority etcd` finishes the
 * job. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/create.h"
#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/zone_warning.h"
#include "client/cli/commands/commands.h"
#include "client/cli/commands/node.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"
#include "client/ops/cluster/topology.h"

/* Joins the arguments, each of which may be a list, into one list with commas. A valid address gets
 * its canonical form. An invalid or empty one is kept, so that the library reports it. */
static char *join_addresses(const struct args *args)
{
    char *joined = NULL;
    size_t size = 0;
    FILE *out = exit_if_null(open_memstream(&joined, &size));
    const char *separator = "";
    for (size_t i = 0; i < args->word_count; i++) {
        const char *word = args->words[i];
        struct address_list list = {.rest =
                                        word[0] == '\0' ? "," : word + (i > 0 && word[0] == ',')};
        for (; address_list_next(&list); separator = ",") {
            struct address address;
            struct address_text text;
            if (address_parse(list.item, list.len, &address) == NULL)
                fprintf(out, "%s%s", separator, address_format(address.host, address.port, &text));
            else
                fprintf(out, "%s%.*s%s", separator, (int)list.len, list.item,
                        list.len == 0 ? "," : "");
        }
    }
    return exit_if_null(fclose(out) == 0 ? joined : NULL);
}

static int move_authority_to_etcd(const struct args *args, const char *addresses,
                                  uint32_t deadline_ms)
{
    const struct kho_set_authority to_etcd = {.struct_size = sizeof to_etcd};
    int status = 0;
    struct connection *connection = connection_open_at(args, addresses, NULL, deadline_ms, &status);
    if (connection != NULL)
        status = etcd_set_authority(connection, &to_etcd);
    else
        report_error(status, "cannot change the map authority: %s", kho_strerror(status));
    connection_close(connection);
    if (status != 0)
        report_message(
            "the cluster was created, but etcd could not be made its map authority; do not repeat "
            "'kho cluster init', but run 'kho cluster set-authority etcd --etcd URL --cluster %s'",
            addresses);
    return status;
}

/* Creates the cluster and prints the result. Returns 0, or an error code after printing it. */
static int create_cluster(const struct args *args, const struct kho_cluster_plan *plan,
                          uint32_t deadline_ms, struct topology_warning warning, json_t *warnings)
{
    const char *addresses = plan->addresses;
    const char *map = args_text(args, "map") != NULL ? args_text(args, "map") : "kho.map";
    bool map_saved = false;
    int rc = cluster_init_at(plan, deadline_ms, map, &map_saved);
    bool created = rc == 0;
    if (created) {
        topology_warn_loopback_names(addresses, addresses, &terminal_observer);
        zone_warning_report(warning);
    }
    if (rc == 0 && args_given(args, "etcd"))
        rc = move_authority_to_etcd(args, addresses, deadline_ms);
    if (created && args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:o, s:O}", "addresses", addresses, "map",
                                    map_saved ? text_json(map, strlen(map)) : json_null(),
                                    "warnings", warnings),
                          false);
    else if (rc == 0)
        printf("cluster created%s%s\nexport KHO_CLUSTER=%s\n",
               map_saved ? "; its first map is in " : "", map_saved ? map : "", addresses);
    return rc;
}

static int init_run(const struct args *args)
{
    uint64_t partitions = 0, replicas = 0;
    uint32_t deadline_ms = 10000;
    if (!args_number(args, "partitions", 1, 8192, &partitions) ||
        !args_number(args, "replicas", 1, 7, &replicas) ||
        !args_duration(args, "deadline", &deadline_ms))
        return EXIT_USAGE;
    /* Check the etcd options first, so that a mistake in them creates no cluster. */
    if (args_given(args, "etcd") && !etcd_options_check(args, NULL))
        return EXIT_USAGE;
    struct kho_options *options = exit_if_null(kho_options_create());
    if (!certs_options(args, options)) {
        kho_options_destroy(options);
        return EXIT_USAGE;
    }
    char *addresses = join_addresses(args);
    struct kho_cluster_plan plan = {
        .struct_size = sizeof plan,
        .addresses = addresses,
        .names = args_text(args, "names"),
        .zones = args_text(args, "zones"),
        .partitions = (uint32_t)partitions,
        .replicas = (unsigned)replicas,
        .options = options,
    };
    struct kho_map preview;
    int rc = cluster_preview(&plan, &preview);
    if (rc == 0) {
        struct topology_warning warning = topology_check_map(&preview, NULL);
        json_t *warnings = zone_warning_json(warning);
        if (args_flag(args, "plan")) {
            cluster_print_preview(&preview, warnings, args_flag(args, "json"));
            zone_warning_report(warning);
        } else {
            rc = create_cluster(args, &plan, deadline_ms, warning, warnings);
        }
        json_decref(warnings);
    }
    free(addresses);
    kho_options_destroy(options);
    return exit_code_for_status(rc);
}

static const struct option_spec init_options[] = {
    {"names", "A,B,C",
     "Node names, one per address (default: those in their certificates, or a,b,c,...)."},
    {"zones", "X,Y,Z",
     "Zones (racks or sites that can fail as a whole), one per address (default: each node is in "
     "its own zone)."},
    {"replicas", "R", "Nodes that hold each record (default: 3, or all nodes if there are fewer)."},
    {"partitions", "P",
     "Number of partitions: a power of two that cannot be changed later (default: 4096)."},
    {"map", "FILE", "File for a copy of the first map (default: kho.map)."},
    {"plan", NULL,
     "Show the zones, each node's share of the records and the failures that the cluster would "
     "tolerate. No node is contacted, and nothing is changed."},
    {NULL, NULL, NULL},
};

const struct command command_cluster_init = {
    .words = "cluster init",
    .arguments = "HOST:PORT...",
    .summary = "Create a cluster from running, empty nodes.",
    .details = "The first node becomes the map authority, which commits later changes of the "
               "cluster map. With --etcd, etcd becomes the authority instead; see 'kho help "
               "cluster set-authority'. A node that already belongs to a cluster is refused. With "
               "an admin's certificate, the cluster is secured from the start.\n\n"
               "The default port is 7700. Clients must be able to use the addresses as they are "
               "given, so use loopback addresses for all nodes or for none.",
    .examples = "kho cluster init 10.0.0.1 10.0.0.2 10.0.0.3\n"
                "kho cluster init db1 db2 db3 --names a,b,c --zones rack1,rack2,rack3\n"
                "kho cluster init db1 db2 db3 db4 db5 --zones x,x,y,y,z --plan",
    .options = init_options,
    .words_min = 1,
    .words_max = -1,
    .run = init_run,
};

/* Moves the map authority from etcd to `node`, or to etcd if `node` is NULL. Returns an exit code.
 */
static int set_authority_with_etcd(const struct args *args, struct connection *connection,
                                   const char *node)
{
    const struct kho_set_authority move = {
        .struct_size = sizeof move, .node = node, .force = args_flag(args, "force")};
    if (move.force)
        report_message(
            "--force: the data of the previous etcd must be permanently lost; if any client still "
            "uses it, the two authorities can commit different maps, and their nodes will reject "
            "each other");
    struct kho_cluster_info info = {0};
    uint64_t epoch_before = kho_cluster(connection->client, &info) == 0 ? info.epoch : 0;
    int rc = etcd_set_authority(connection, &move);
    if (rc == 0)
        rc = kho_cluster(connection->client, &info);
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

/* Returns true if making `node` the map authority involves etcd: either etcd is the authority, or
 * the command may be the repetition of an interrupted move from etcd to that node. */
static bool involves_etcd(const struct args *args, struct kho *client, const char *node)
{
    struct kho_cluster_info info;
    const char *etcd = args_flag(args, "etcd") ? args_text(args, "etcd") : getenv("KHO_ETCD");
    if (kho_cluster(client, &info) != 0)
        return false;
    return info.in_etcd || (etcd != NULL && *etcd != '\0' && !args_flag(args, "force") &&
                            strcmp(info.authority, node) == 0);
}

/* Checks that each name in --lost is in the map. Returns 0, or an exit code after printing an
 * error. */
static int check_lost_names(const struct args *args, struct kho *client)
{
    struct kho_map map;
    const void *bytes;
    size_t size;
    const char *name = args_text(args, "lost");
    if (name == NULL)
        return 0;
    int rc = kho_map_export(client, &bytes, &size);
    if (rc == 0)
        rc = kho_map_decode(bytes, size, &map);
    if (rc != 0) {
        report_error(rc, "%s", kho_strerror(rc));
        return exit_code_for_status(rc);
    }
    for (name += strspn(name, ","); *name != '\0'; name += strspn(name, ",")) {
        size_t len = strcspn(name, ",");
        bool found = false;
        for (uint32_t i = 0; i < map.node_count && !found; i++) {
            struct kho_map_node node;
            kho_map_node(&map, i, &node);
            found = strlen(node.name) == len && memcmp(node.name, name, len) == 0;
        }
        if (!found)
            return report_error(CLI_ENONODE, "--lost: the cluster has no node named '%.*s'",
                                (int)len, name);
        name += len;
    }
    return 0;
}

static int set_authority_run(const struct args *args)
{
    bool to_etcd = strcmp(args->words[0], "etcd") == 0 && !args_flag(args, "node");
    const char *node = to_etcd ? NULL : args->words[0];
    int code;
    if (args_flag(args, "lost") && !args_flag(args, "force"))
        return report_error(CLI_EUSAGE, "--lost requires --force");
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    if (!to_etcd && !involves_etcd(args, connection->client, node)) {
        code = check_lost_names(args, connection->client);
        if (code == 0)
            return node_hand_over_authority(args, connection);
    } else if (args_flag(args, "lost")) {
        code = report_error(
            CLI_EUSAGE,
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
    {"node", NULL, "Treat the argument as a node's name, even if it is 'etcd'."},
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
               "that responds and is healthy, --force without --lost is ignored.",
    .examples = "kho cluster set-authority b\n"
                "kho cluster set-authority etcd --etcd http://10.0.0.9:2379\n"
                "kho cluster set-authority b --force",
    .options = set_authority_options,
    .words_min = 1,
    .words_max = 1,
    .run = set_authority_run,
};
