/* create.c: see create.h. */
#include "client/cli/cluster/create.h"

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include <internal/base/address.h>

#include "client/cli/cluster/connect.h"

#include "client/cli/util/print.h"
#include "client/ops/base/atomic_file.h"

struct creation {
    const char *map_file;
    bool map_saved;
    int status;
    bool done;
};

static void init_cb(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    struct creation *creation = arg;
    const char *cause = message != NULL && *message != '\0' ? message : kho_strerror(status);
    creation->status = map != NULL ? 0 : status;
    creation->done = true;
    if (map == NULL) {
        report_error(status, "cannot create the cluster: %s", cause);
        return;
    }
    if (status != 0) /* The map authority has committed the map, so the cluster exists. */
        report_message("the cluster was created, but a node did not receive the map: %s", cause);
    int rc = atomic_file_write(creation->map_file, map, map_len);
    creation->map_saved = rc == 0;
    if (rc != 0)
        report_message(
            "the cluster was created, but its map could not be saved to %s: %s; save it with 'kho "
            "cluster map --export FILE'",
            creation->map_file, kho_strerror(rc));
}

int cluster_init_at(const struct kho_cluster_plan *plan, uint32_t deadline_ms, const char *map_file,
                    bool *ret_map_saved)
{
    uv_loop_t loop;
    struct creation creation = {.map_file = map_file};
    int rc = uv_loop_init(&loop);
    if (rc == 0) {
        rc = kho_cluster_init(&loop, plan, deadline_ms, init_cb, &creation);
        if (rc == 0) {
            uv_run(&loop, UV_RUN_DEFAULT);
            uv_loop_close(&loop);
            *ret_map_saved = creation.map_saved;
            return creation.done ? creation.status : KHO_EINTERNAL;
        }
        uv_run(&loop, UV_RUN_DEFAULT);
        uv_loop_close(&loop);
    }
    report_error(rc, "cannot create the cluster: %s", kho_strerror(rc));
    return rc;
}

int etcd_set_authority(struct connection *connection, const struct kho_set_authority *move)
{
    struct waited_status waited = {.done = false};
    struct kho_cluster_info info;
    const char *node = move->node;
    int rc = kho_set_authority(connection->client, move, connection->deadline_ms, waited_status_cb,
                               &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_final_status(connection, waited.status);
    }
    if (rc == -ENOENT && node != NULL) {
        report_no_node(node);
        return OPS_ENONODE;
    }
    if (rc == KHO_EUNAVAILABLE && node != NULL) {
        if (kho_cluster(connection->client, &info) == 0 && !info.in_etcd)
            report_error(rc,
                         "node %s is now the map authority, but a majority is unreachable; clients "
                         "send the new map to those nodes when they are back",
                         info.authority);
        else
            report_error(rc, "node %s does not respond, so the map authority is unchanged", node);
    } else if (rc == -EINVAL && node != NULL) {
        report_error(rc, "node %s cannot become the map authority while it is joining or draining",
                     node);
    } else if (rc == KHO_EETCD) {
        report_error(rc, "this change needs the address of etcd; give it with --etcd or KHO_ETCD");
    } else if (rc == KHO_EETCDMAP) {
        report_error(rc,
                     "%s; if etcd's data is permanently lost, add --force to 'kho cluster "
                     "set-authority' to continue with the nodes' map",
                     kho_strerror(rc));
    } else if (rc != 0) {
        report_error(rc, "cannot change the map authority: %s", kho_strerror(rc));
    }
    return rc;
}

/* --- The preview ------------------------------------------------------------------------------ */

int cluster_preview(const struct kho_cluster_plan *plan, struct kho_map *ret_map)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    char message[1024] = "";
    int rc = kho_cluster_preview(plan, bytes, message, sizeof message);
    if (rc > 0)
        rc = kho_map_decode(bytes, (size_t)rc, ret_map);
    if (rc != 0)
        report_error(rc, "cannot create the cluster: %s",
                     *message != '\0' ? message : kho_strerror(rc));
    return rc;
}

struct preview_node {
    struct kho_map_node node;
    uint32_t zone; /* the index of the first node in the same zone */
    uint32_t partitions;
};

struct preview {
    struct preview_node *nodes;
    unsigned zones;
    /* Every record stays readable and writable if any nodes, or any zones, up to this number fail.
     */
    unsigned node_failures, zone_failures;
};

/* Returns how many zones a partition can lose in the worst case, if it can lose `spare` replicas.
 */
static unsigned zone_failures_tolerated(const struct preview *preview,
                                        const struct kho_map_partition *partition, unsigned spare)
{
    unsigned sizes[KHO_REPLICAS_MAX] = {0}; /* replicas per zone, at the zone's first replica */
    for (unsigned k = 0; k < partition->count; k++) {
        unsigned first = 0;
        while (preview->nodes[partition->nodes[first]].zone !=
               preview->nodes[partition->nodes[k]].zone)
            first++;
        sizes[first]++;
    }
    for (unsigned failures = 0;; failures++) {
        unsigned largest = 0;
        for (unsigned k = 1; k < partition->count; k++)
            largest = sizes[k] > sizes[largest] ? k : largest;
        if (sizes[largest] > spare)
            return failures;
        spare -= sizes[largest];
        sizes[largest] = 0;
    }
}

/* The caller frees the result's nodes. */
static struct preview measure_preview(const struct kho_map *map)
{
    unsigned spare = (map->replicas - 1) / 2;
    struct preview_node *nodes = abort_if_null(calloc(map->node_count, sizeof *nodes));
    struct preview preview = {.nodes = nodes, .node_failures = spare, .zone_failures = spare};
    for (uint32_t i = 0; i < map->node_count; i++) {
        kho_map_node(map, i, &nodes[i].node);
        const char *zone = nodes[i].node.zone;
        uint32_t first = *zone != '\0' ? 0 : i;
        while (strcmp(nodes[first].node.zone, zone) != 0)
            first++;
        nodes[i].zone = first;
        preview.zones += first == i;
    }
    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        for (unsigned k = 0; k < partition.count; k++)
            nodes[partition.nodes[k]].partitions++;
        unsigned tolerated = zone_failures_tolerated(&preview, &partition, spare);
        preview.zone_failures = (unsigned)kho_min(preview.zone_failures, tolerated);
    }
    return preview;
}

static json_t *preview_json(const struct kho_map *map, const struct preview *preview,
                            json_t *warnings)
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
    return json_pack("{s:i, s:i, s:i, s:i, s:i, s:o, s:O}", "partitions", (int)map->partitions,
                     "replicas", map->replicas, "zones", preview->zones, "node_failures_tolerated",
                     preview->node_failures, "zone_failures_tolerated", preview->zone_failures,
                     "nodes", nodes, "warnings", warnings);
}

static void print_preview_nodes(const struct kho_map *map, const struct preview *preview)
{
    static const char *const titles[] = {"ZONE", "NODE", "ADDRESS", ">PARTITIONS", ">RECORDS"};
    struct table table;
    table_init(&table, titles, KHO_COUNT_OF(titles));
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

void cluster_print_preview(const struct kho_map *map, json_t *warnings, bool as_json)
{
    struct preview preview = measure_preview(map);
    struct small_text count;
    if (as_json) {
        print_json_result(preview_json(map, &preview, warnings), true);
    } else {
        printf("nodes %u  zones %u  partitions %s  replicas %u\n\n", map->node_count, preview.zones,
               human_count(map->partitions, &count), map->replicas);
        print_preview_nodes(map, &preview);
        putchar('\n');
        print_tolerance(preview.node_failures, "node");
        print_tolerance(preview.zone_failures, "zone");
        puts("No node was contacted. To create the cluster, run the command without --plan.");
        print_flush();
    }
    free(preview.nodes);
}
