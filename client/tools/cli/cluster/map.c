/* map.c: `kho cluster map` shows the map of the cluster or of a saved file, or saves a copy.
 *
 * A saved map can be inspected, but never restored to the cluster. That is not needed, because the
 * nodes store the map themselves, and it would undo all changes committed since the copy was saved.
 */
#include "client/tools/cli/cluster/map.h"

#include <errno.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/cli/security/policy_print.h"
#include "client/tools/ops/base/atomic_file.h"

static const char *const states[] = {
    [KHO_STATE_JOINING] = "joining",
    [KHO_STATE_UP] = "up",
    [KHO_STATE_DRAINING] = "draining",
    [KHO_STATE_OUT] = "out",
};

static bool is_replica(const struct kho_map_partition *partition, uint32_t node)
{
    for (uint32_t k = 0; k < partition->count; k++)
        if (partition->nodes[k] == node)
            return true;
    return false;
}

/* Returns the number of partitions that a node holds once rebalancing has finished. */
static uint32_t partitions_held(const struct kho_map *map, uint32_t node)
{
    uint32_t count = 0;
    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        count += is_replica(&partition, node);
    }
    return count;
}

static const char *authority_name(const struct kho_map *map, struct kho_map_node *ret_node)
{
    kho_map_node(map, map->authority, ret_node);
    return map->in_etcd ? "etcd" : ret_node->name;
}

static const char *separator_text(int separator, struct key_text *text)
{
    uint8_t byte = (uint8_t)separator;
    return separator < 0 ? "-" : key_escape(&byte, 1, text);
}

/* --- As text ---------------------------------------------------------------------------------- */

static void print_nodes(const struct kho_map *map)
{
    struct table table = TABLE("NODE", "ADDRESS", "ZONE", ">WEIGHT", ">SHARDS", "STATE", ">SINCE",
                               ">PARTITIONS", "MACHINE");
    struct small_text text;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node node;
        kho_map_node(map, i, &node);
        table_add(&table, node.name);
        table_add(&table, address_format(node.address, node.port, &(struct address_text){0}));
        table_add(&table, node.zone);
        table_addf(&table, "%u", node.weight);
        table_addf(&table, "%u", node.shards);
        table_add(&table, states[node.state]);
        table_addf(&table, "%llu", (unsigned long long)node.since);
        table_add(&table, human_count(partitions_held(map, i), &text));
        table_addf(&table, "%012llx", (unsigned long long)node.machine);
    }

    table_print(&table);
    table_fini(&table);
}

static void print_collections(const struct kho_map *map)
{
    struct table table = TABLE("COLLECTION", ">ID", ">REPLICAS", "SEPARATOR", ">SINCE", "AUDIT");
    struct key_text text;
    bool secured = rules_counts(map).level != KHO_SECURITY_OFF;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(map, i, &collection);
        table_add(&table, collection.name);
        table_addf(&table, "%u", collection.id);
        table_addf(&table, "%u", collection.replicas);
        table_add(&table, separator_text(collection.separator, &text));
        table_addf(&table, "%llu", (unsigned long long)collection.since);
        table_add(&table, !secured ? "-" : collection.unaudited ? "off" : "on");
    }

    if (table.count > 0) {
        putchar('\n');
        table_print(&table);
    }
    table_fini(&table);
}

static void print_map(const struct kho_map *map)
{
    const struct kho_version changed = {.counter = map->changed_ms << 20};
    char cluster[33];
    struct kho_map_node authority;
    struct small_text time, partitions;
    hex_encode(map->cluster, sizeof map->cluster, cluster);
    printf("cluster %s  map authority %s\n", cluster, authority_name(map, &authority));
    printf("epoch %llu of %s\npartitions %s  replicas %u\n\n", (unsigned long long)map->epoch,
           version_time(changed, &time), human_count(map->partitions, &partitions), map->replicas);

    print_nodes(map);
    print_collections(map);
    policy_print(map);
    if (map->partitions_rebalancing > 0)
        printf("\n%s partitions are rebalancing, and still have their previous replicas too\n",
               human_count(map->partitions_rebalancing, &partitions));
}

/* --- As JSON ---------------------------------------------------------------------------------- */

static json_t *nodes_json(const struct kho_map *map)
{
    json_t *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node node;
        char incarnation[33];
        kho_map_node(map, i, &node);
        hex_encode(node.incarnation, sizeof node.incarnation, incarnation);
        json_array_append_new(
            list, abort_if_null(json_pack(
                      "{s:s, s:s, s:s, s:i, s:s, s:I, s:i, s:s, s:I, s:I, s:I, s:I, s:o}", "name",
                      node.name, "incarnation", incarnation, "address", node.address, "port",
                      node.port, "zone", node.zone, "weight", (json_int_t)node.weight, "shards",
                      node.shards, "state", states[node.state], "since", (json_int_t)node.since,
                      "readmitted", (json_int_t)node.readmitted, "witness",
                      (json_int_t)node.witness, "partitions", (json_int_t)partitions_held(map, i),
                      "machine", json_sprintf("%012llx", (unsigned long long)node.machine))));
    }
    return list;
}

static json_t *collections_json(const struct kho_map *map)
{
    json_t *list = abort_if_null(json_array());
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection collection;
        kho_map_collection(map, i, &collection);
        uint8_t byte = (uint8_t)collection.separator;
        json_array_append_new(
            list, abort_if_null(json_pack(
                      "{s:s, s:I, s:i, s:o, s:I, s:b}", "name", collection.name, "id",
                      (json_int_t)collection.id, "replicas", collection.replicas, "separator",
                      collection.separator < 0 ? json_null() : text_json(&byte, 1), "since",
                      (json_int_t)collection.since, "audit", !collection.unaudited)));
    }
    return list;
}

/* Returns each partition's replicas as indexes into the list of nodes. During rebalancing, the
 * replicas that are only in the previous placement follow those of the new one. */
static json_t *partitions_json(const struct kho_map *map)
{
    json_t *list = abort_if_null(json_array());
    for (uint32_t p = 0; p < map->partitions; p++) {
        json_t *row = abort_if_null(json_array());
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        for (uint32_t k = 0; k < partition.count; k++)
            json_array_append_new(row, json_integer(partition.nodes[k]));
        for (uint32_t k = 0; k < partition.previous_count; k++)
            if (!is_replica(&partition, partition.previous[k]))
                json_array_append_new(row, json_integer(partition.previous[k]));
        json_array_append_new(list, row);
    }
    return list;
}

json_t *map_json(const struct kho_map *map)
{
    char cluster[33];
    struct kho_map_node authority;
    hex_encode(map->cluster, sizeof map->cluster, cluster);
    return abort_if_null(
        json_pack("{s:s, s:I, s:I, s:s, s:b, s:i, s:I, s:o, s:o, s:o, s:o}", "cluster", cluster,
                  "epoch", (json_int_t)map->epoch, "changed_ms", (json_int_t)map->changed_ms,
                  "authority", authority_name(map, &authority), "in_etcd", map->in_etcd, "replicas",
                  map->replicas, "partitions_rebalancing", (json_int_t)map->partitions_rebalancing,
                  "nodes", nodes_json(map), "collections", collections_json(map), "security",
                  policy_json(map), "partitions", partitions_json(map)));
}

/* --- The command ------------------------------------------------------------------------------ */

static int show_map(const struct args *args, const void *bytes, size_t len)
{
    struct kho_map map;
    int rc = kho_map_decode(bytes, len, &map);
    if (rc != 0)
        return rc;
    if (args_flag(args, "json"))
        print_json_result(map_json(&map), false);
    else
        print_map(&map);
    return 0;
}

static int show_file(const struct args *args, const char *name)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX + 1];
    FILE *file = fopen(name, "re");
    size_t len = file != NULL ? fread(bytes, 1, sizeof bytes, file) : 0;
    int rc = file == NULL || ferror(file) ? -errno : show_map(args, bytes, len);
    if (file != NULL)
        fclose(file);
    if (rc != 0)
        report_error(rc, "%s: %s", name,
                     rc == KHO_EMALFORMED ? "not a kho map file" : kho_strerror(rc));
    return rc == 0 ? EXIT_OK : EXIT_OTHER;
}

static int save_map(const struct args *args, const char *export_file, const void *bytes, size_t len)
{
    if (!confirm_overwrite(args, export_file))
        return EXIT_USAGE;
    int rc = atomic_file_write(export_file, bytes, len);
    if (rc != 0)
        report_error(rc, "%s: %s", export_file, kho_strerror(rc));
    else if (args_flag(args, "json"))
        print_json_result(json_pack("{s:o}", "map", text_json(export_file, strlen(export_file))),
                          false);
    else
        printf("map saved to %s\n", export_file);
    return exit_code_for_status(rc);
}

static int map_run(const struct args *args)
{
    const char *export_file = args_text(args, "out");
    const void *bytes;
    size_t len;
    int code;
    if (args->word_count > 0 && export_file != NULL)
        return report_error(
            OPS_EUSAGE,
            "--out saves the map of a running cluster, so it cannot be combined with the file "
            "%s",
            args->words[0]);
    if (args->word_count > 0)
        return show_file(args, args->words[0]);

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    int rc = kho_map_export(connection->client, &bytes, &len);
    if (rc == 0 && export_file == NULL)
        rc = show_map(args, bytes, len);
    if (rc != 0)
        report_error(rc, "%s", kho_strerror(rc));
    code = rc == 0 && export_file != NULL ? save_map(args, export_file, bytes, len)
                                          : exit_code_for_status(rc);

    connection_close(connection);
    return code;
}

static const struct option_spec map_options[] = {
    {"out", "FILE", "Save a copy of the map to FILE."},
    {"yes", NULL, "With --out: overwrite an existing FILE without asking."},
    {NULL, NULL, NULL},
};

const struct command command_cluster_map = {
    .words = "cluster map",
    .arguments = "[FILE]",
    .summary = "Show the cluster map, or a saved copy of it.",
    .details = "The map lists the nodes, the collections and the map authority, which commits map "
               "changes. Its epoch is a number that every change raises. In a secured cluster, it "
               "also has the grants, the limits, the auditors, the lost data directories and the "
               "revoked keys.\n"
               "SINCE\tThe epoch in which the node or collection was added.\n"
               "PARTITIONS\tThe number of partitions of which the node is a replica.\n\n"
               "--json adds the replicas of each partition, as indexes into the list of nodes.\n\n"
               "A saved copy is only for inspection. The nodes store the map themselves, and every "
               "change builds on the current one, so no command restores a map from a file.",
    .examples = "kho cluster map\n"
                "kho cluster map --out saved.map\n"
                "kho cluster map saved.map",
    .options = map_options,
    .run = map_run,
};
