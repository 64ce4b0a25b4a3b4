/* init.c: `cluster init` creates a cluster from running nodes that have no map yet, and saves a
 * copy of its first map.
 *
 * With --etcd, `cluster init` creates the cluster as usual and then moves the authority to etcd. If
 * it is interrupted in between, the cluster works, and `cluster set-authority etcd` finishes the
 * job. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/base.h>

#include "client/tools/cli/cluster/zone_warning.h"
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/membership/authority.h"
#include "client/tools/ops/membership/create.h"

/* Joins the arguments, each of which may be a list, into one list with commas. A valid address gets
 * its canonical form. An invalid or empty one is kept, so that the library reports it. */
static char *join_addresses(const struct args *args)
{
    char *joined = NULL;
    size_t size = 0;
    FILE *out = abort_if_null(open_memstream(&joined, &size));
    const char *separator = "";

    for (size_t i = 0; i < args->word_count; i++) {
        const char *word = args->words[i];

        /* "," is a list of one empty address. In "a ,b", the comma only separates the arguments. */
        struct address_list list = {.rest =
                                        word[0] == '\0' ? "," : word + (i > 0 && word[0] == ',')};
        for (; address_list_next(&list); separator = ",") {
            struct address address;
            struct address_text text;

            /* An empty address gets a comma of its own. At the end of the list it would otherwise
             * vanish, because one trailing comma is ignored. */
            if (address_parse(list.item, list.len, &address) == NULL)
                fprintf(out, "%s%s", separator, address_format(address.host, address.port, &text));
            else
                fprintf(out, "%s%.*s%s", separator, (int)list.len, list.item,
                        list.len == 0 ? "," : "");
        }
    }

    return abort_if_null(fclose(out) == 0 ? joined : NULL);
}

static json_t *preview_json(const struct kho_map *map, const struct preview *preview,
                            struct topology_warning warning)
{
    json_t *nodes = abort_if_null(json_array());
    for (uint32_t i = 0; i < map->node_count; i++) {
        const struct preview_node *entry = &preview->nodes[i];
        struct address_text text;
        json_array_append_new(
            nodes, json_pack("{s:s, s:s, s:s, s:i, s:f}", "name", entry->node.name, "zone",
                             entry->node.zone, "address",
                             address_format(entry->node.address, entry->node.port, &text),
                             "partitions", (int)entry->partitions, "share",
                             (double)entry->partitions / map->partitions));
    }
    return json_pack("{s:i, s:i, s:i, s:i, s:i, s:o, s:o}", "partitions", (int)map->partitions,
                     "replicas", map->replicas, "zones", preview->zones, "node_failures_tolerated",
                     preview->node_failures, "zone_failures_tolerated", preview->zone_failures,
                     "nodes", nodes, "warnings", zone_warning_json(warning));
}

static void print_preview_nodes(const struct kho_map *map, const struct preview *preview)
{
    struct table table = TABLE("ZONE", "NODE", "ADDRESS", ">PARTITIONS", ">RECORDS");

    /* A zone is identified by the index of its first node, whose row alone shows its name. */
    for (uint32_t zone = 0; zone < map->node_count; zone++) {
        for (uint32_t i = zone; i < map->node_count; i++) {
            const struct preview_node *entry = &preview->nodes[i];
            struct address_text address;
            struct small_text count;
            if (entry->zone != zone)
                continue;
            table_add(&table, i != zone ? "" : *entry->node.zone != '\0' ? entry->node.zone : "-");
            table_add(&table, entry->node.name);
            table_add(&table, address_format(entry->node.address, entry->node.port, &address));
            table_add(&table, human_count(entry->partitions, &count));
            table_addf(&table, "%.0f %%", 100.0 * entry->partitions / map->partitions);
        }
    }

    table_print(&table);
    table_fini(&table);
}

static void print_tolerance(unsigned failures, const char *unit)
{
    if (failures == 0)
        printf("The failure of one %s can make records unavailable.\n", unit);
    else if (failures == 1)
        printf("All records stay readable and writable if any one %s fails.\n", unit);
    else
        printf("All records stay readable and writable if any %u %ss fail.\n", failures, unit);
}

static void print_preview(const struct args *args, const struct target *target,
                          const struct preview *preview)
{
    /* The nodes of a secured cluster get the names in their certificates, which only they have. */
    bool placeholders = target_certs(target) != NULL && args_text(args, "names") == NULL;
    const struct kho_map *map = &preview->map;
    struct topology_warning warning = topology_check_map(map, NULL);
    struct small_text count;
    if (args_flag(args, "json")) {
        json_t *json = preview_json(map, preview, warning);
        json_object_set_new(json, "placeholder_names", json_boolean(placeholders));
        print_json_result(json, true);
    } else {
        printf("nodes %u  zones %u  partitions %s  replicas %u\n\n", map->node_count,
               preview->zones, human_count(map->partitions, &count), map->replicas);
        print_preview_nodes(map, preview);
        putchar('\n');
        print_tolerance(preview->node_failures, "node");
        print_tolerance(preview->zone_failures, "zone");
        if (placeholders)
            puts("The nodes' names are placeholders for those in their certificates.");
        if (args_flag(args, "no-probe"))
            puts("No node was contacted, so it is unknown whether they are running and empty.");
        puts("To create the cluster, run the command without --plan.");
        print_flush();
    }
    zone_warning_report(warning);
}

/* Fails as the creation would if a node is not running and empty, or is not the expected one. */
static int check_nodes(const struct target *target, struct kho_cluster_plan plan,
                       struct ops_error *error)
{
    plan.check_only = 1;
    int rc = cluster_initialise(target, plan, NULL, &terminal_observer, error);
    if (rc != 0)
        ops_detail(error, "to see only the placement, without the nodes, add --no-probe");
    return rc;
}

/* Creates the cluster and prints the result. */
static int create_cluster(const struct args *args, const struct target *target,
                          struct kho_cluster_plan plan, struct topology_warning warning,
                          struct ops_error *error)
{
    const char *addresses = target->seeds;
    const char *map = args_text(args, "out") != NULL ? args_text(args, "out") : "kho.map";

    /* A positive result means that the copy of the map was saved too. */
    int rc = cluster_initialise(target, plan, map, &terminal_observer, error);
    if (rc < 0)
        return rc;
    bool map_saved = rc > 0;

    /* Clients on other machines could not reach a node whose name resolves to a loopback
     * address. */
    topology_warn_loopback_names(addresses, addresses, &terminal_observer);
    zone_warning_report(warning);

    /* Only the command line selects etcd as the authority. A setting in kho.conf does not. */
    rc = args_given(args, "etcd") ? authority_move_to_etcd(target, error) : 0;
    if (rc != 0)
        ops_detail(
            error,
            "the cluster was created, but etcd could not be made its map authority; do not repeat "
            "'kho cluster init', but run 'kho cluster set-authority etcd --etcd URL --cluster %s'",
            addresses);

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:o, s:o}", "addresses", addresses, "map",
                                    map_saved ? text_json(map, strlen(map)) : json_null(),
                                    "warnings", zone_warning_json(warning)),
                          false);
    else if (rc == 0)
        printf("cluster created%s%s\nexport KHO_CLUSTER=%s\n",
               map_saved ? "; its first map is in " : "", map_saved ? map : "", addresses);
    return rc;
}

/* The move to etcd comes last, so its files are checked before the cluster exists. */
static int check_etcd_files(const struct args *args, struct ops_error *error)
{
    static const char *const options[] = {"etcd-ca", "etcd-cert", "etcd-key"};
    for (size_t i = 0; args_given(args, "etcd") && i < KHO_COUNT_OF(options); i++) {
        const char *file = args_text(args, options[i]);
        if (file != NULL && access(file, R_OK) != 0)
            return ops_fail(error, OPS_EUSAGE, "%s: cannot read %s: %s",
                            args_source(args, options[i]), file, strerror(errno));
    }
    return 0;
}

static int init_run(const struct args *args)
{
    uint64_t partitions = 0, replicas = 0;
    struct preview preview = {.nodes = NULL};
    struct target target;
    struct ops_error error;
    if (!args_number(args, "partitions", 1, 8192, &partitions) ||
        !args_number(args, "replicas", 1, 7, &replicas))
        return EXIT_USAGE;

    if (args_flag(args, "no-probe") && !args_flag(args, "plan")) {
        args_fail(args, "--no-probe applies only to a plan; add --plan, or omit --no-probe");
        return EXIT_USAGE;
    }

    /* This also checks the etcd options, so that a mistake is found before the cluster exists. */
    if (target_from_args_at(args, NULL, NULL, &target, &error) != 0) {
        report_failure(&error);
        return EXIT_USAGE;
    }
    target.seeds = target.owned_seeds = join_addresses(args);

    const struct kho_cluster_plan plan = {.names = args_text(args, "names"),
                                          .zones = args_text(args, "zones"),
                                          .partitions = (uint32_t)partitions,
                                          .replicas = (unsigned)replicas};

    int rc = check_etcd_files(args, &error);

    /* A real run needs the preview too, because the warning about unequal zones comes from it. */
    if (rc == 0)
        rc = cluster_preview(&target, plan, &preview, &error);
    if (rc == 0 && args_flag(args, "plan") && !args_flag(args, "no-probe"))
        rc = check_nodes(&target, plan, &error);
    if (rc == 0 && args_flag(args, "plan"))
        print_preview(args, &target, &preview);
    else if (rc == 0)
        rc = create_cluster(args, &target, plan, topology_check_map(&preview.map, NULL), &error);

    free(preview.nodes);
    target_fini(&target);
    return rc == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec init_options[] = {
    {"names", "A,B,C",
     "Node names, one per address (default: those in their certificates, or a,b,c,...)."},
    {"zones", "X,Y,Z",
     "Zones (racks or sites that can fail as a whole), one per address (default: each machine is "
     "its own zone)."},
    {"replicas", "R", "Nodes that hold each record (default: 3, or all nodes if there are fewer)."},
    {"partitions", "P",
     "Number of partitions: a power of two that cannot be changed later (default: 4096)."},
    {"out", "FILE", "File for a copy of the first map (default: kho.map)."},
    {"plan", NULL,
     "Check the nodes, and show the zones, each node's share of the records and the failures that "
     "the cluster would tolerate. Nothing is changed."},
    {"no-probe", NULL, "With --plan: contact no node, for example before the servers exist."},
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
                "kho cluster init db1 db2 db3 db4 db5 --zones x,x,y,y,z --plan --no-probe",
    .options = init_options,
    .run = init_run,
};
