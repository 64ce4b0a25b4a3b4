/* status.c: `kho status` shows the cluster map, the state of each node and the progress of
 * rebalancing. An unreachable node is shown with the cause, and the exit code is then
 * EXIT_UNAVAILABLE.
 *
 * The two tables of nodes and the list of health conditions are in cluster/node_table.h. */
#include <stdlib.h>
#include <string.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"

enum { SAMPLE_INTERVAL_MS = 1000 };

/* A node whose map is behind may be in the middle of a map change. It is therefore queried again
 * every MAP_RETRY_MS, for up to MAP_WAIT_MS. That is a little longer than the node itself waits
 * before it logs that its map is outdated. */
enum { MAP_RETRY_MS = 250, MAP_WAIT_MS = 2500 };

struct status_query {
    const struct args *args;
    struct connection *connection;
    bool done;
    bool reported;           /* the status of the nodes was obtained */
    bool retry;              /* a node's map is behind, and there is time left to query it again */
    uint64_t retry_until_ms; /* 0 until a node's map was found to be behind */
    int exit;
    int status;
    struct kho_rebalance_status rebalance;
    char node[33], collection[65]; /* copies of the borrowed strings in the rebalance status */
    char why[256];
    const char *refusal; /* why `node`, a target of the rebalance, rejects writes, or NULL */
    double seconds_left; /* estimated from two samples; negative if they show no progress */
    uint64_t rate;       /* bytes per second copied between the samples */
    char authority[33];  /* the map authority's name if it is unreachable, else empty */
    bool in_etcd;        /* etcd is the map authority */
    json_t *json;        /* the result, if --json is given */
};

static json_t *conditions_json(const struct kho_node_status *node)
{
    json_t *list = exit_if_null(json_array());
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            json_array_append_new(list, json_string(c->code));
    return list;
}

/* Prints the details that do not fit in the STATE column: each node's error or conditions. */
static void conditions_print(const struct kho_node_status *nodes, char *const *moved, size_t count)
{
    bool first = true;
    for (size_t i = 0; i < count; i++) {
        const struct kho_node_status *node = &nodes[i];
        bool has_error =
            node->status != 0 && node->status != KHO_EUNAVAILABLE && node->status != KHO_EDEADLINE;
        if (first && (moved[i] != NULL || has_error ||
                      (node->status == 0 && node_exit_code(node) != EXIT_OK))) {
            putchar('\n');
            first = false;
        }
        if (moved[i] != NULL)
            print_wrapped(stdout, 0, 2, "node %s: moved to %s: run 'kho node set-address'",
                          node->name, moved[i]);
        else if (has_error)
            print_wrapped(stdout, 0, 2, "node %s: %s", node->name, kho_strerror(node->status));
        for (const struct node_condition *c = node_conditions; c->code != NULL; c++) {
            char text[NODE_CONDITION_TEXT_MAX];
            if (!node_has_condition(node, c))
                continue;
            node_condition_text(node, c, text);
            print_wrapped(stdout, 0, 2, "node %s: %s", node->name, text);
        }
    }
}

/* Records a node's problem, if it has one, as the error of the JSON result. */
static void set_node_error(const struct kho_node_status *node)
{
    char message[NODE_CONDITION_TEXT_MAX];
    enum table_mark mark;
    int code = node_exit_code(node);
    snprintf(message, sizeof message, "node %s: %s", node->name, node_state(node, &mark));
    if (code != EXIT_OK)
        print_set_error(code == EXIT_UNAVAILABLE ? KHO_EUNAVAILABLE
                        : code == EXIT_DAMAGE    ? KHO_EDAMAGED
                                                 : CLI_EUNHEALTHY,
                        message);
}

/* Returns the new address of a node that failed at its address in the map and was found at another,
 * for the caller to free. Returns NULL for any other node. */
static char *moved_address(const struct status_query *query, const struct kho_node_status *node)
{
    if (node->status == 0)
        return NULL;
    const struct kho_peer_error *peer =
        peers_find(peers_search(query->args, query->connection), node->name);
    if (peer == NULL || peer->found_at[0] == '\0')
        return NULL;
    return exit_if_null(strdup(peer->found_at));
}

static json_t *node_json(const struct kho_node_status *node, const char *moved)
{
    char incarnation[33];
    enum table_mark mark;
    hex_encode(node->incarnation, sizeof node->incarnation, incarnation);
    json_t *json = exit_if_null(json_object());
    json_object_set_new(json, "name", json_string(node->name));
    json_object_set_new(json, "address", json_string(node->address));
    json_object_set_new(json, "port", json_integer(node->port));
    json_object_set_new(json, "zone", json_string(node->zone));
    json_object_set_new(json, "role", json_string(node->role));
    json_object_set_new(json, "map_conflict", json_boolean(node->map_conflict));
    json_object_set_new(json, "reachable", json_boolean(node->status == 0));
    json_object_set_new(json, "code", json_string(status_code_name(node->status)));
    if (node->status != 0)
        json_object_set_new(json, "message", json_string(kho_strerror(node->status)));
    json_object_set_new(json, "state",
                        json_string(moved != NULL ? "moved" : node_state(node, &mark)));
    if (moved != NULL)
        json_object_set_new(json, "moved_to", json_string(moved));
    json_object_set_new(json, "conditions", conditions_json(node));
    if (node->status != 0)
        return json;
    json_object_set_new(json, "incarnation", json_string(incarnation));
    json_object_set_new(json, "epoch", json_integer((json_int_t)node->epoch));
    json_t *stats = exit_if_null(json_object());
    for (size_t i = 0; i < node->stat_count; i++)
        json_object_set_new(stats, node->stat_names[i], json_integer((json_int_t)node->stats[i]));
    json_object_set_new(json, "stats", stats);
    return json;
}

/* Adds why each unreachable node cannot be reached, as a stable code and as a sentence. */
static void causes_json(struct kho *client, json_t *nodes)
{
    struct peers peers = peers_get(client);
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *node = json_array_get(nodes, i);
        const struct kho_peer_error *peer =
            peers_find(&peers, json_string_value(json_object_get(node, "name")));
        if (peer == NULL || json_is_true(json_object_get(node, "reachable")))
            continue;

        json_object_set_new(node, "cause",
                            json_pack("{s:s, s:s}", "code", status_code_name(peer->cause),
                                      "message", peers_describe_error(peer->cause)));
    }
    free(peers.errors);
}

static const char *authority_name(const struct kho_cluster_info *info)
{
    return info->in_etcd ? "etcd" : info->authority != NULL ? info->authority : "-";
}

static json_t *status_json(const struct kho_cluster_info *info, unsigned zones,
                           unsigned partitions_sharing_zone, const struct kho_node_status *nodes,
                           char *const *moved, size_t count)
{
    char cluster[33];
    json_t *json = exit_if_null(json_object()), *list = exit_if_null(json_array());
    hex_encode(info->cluster, sizeof info->cluster, cluster);
    json_object_set_new(json, "cluster", json_string(cluster));
    json_object_set_new(json, "epoch", json_integer((json_int_t)info->epoch));
    json_object_set_new(json, "partitions", json_integer(info->partitions));
    json_object_set_new(json, "replicas", json_integer(info->replicas));
    json_object_set_new(json, "zones", json_integer(zones));
    json_object_set_new(json, "partitions_sharing_zone", json_integer(partitions_sharing_zone));
    json_object_set_new(json, "collections", json_integer((json_int_t)info->collection_count));
    json_object_set_new(json, "write_quorum", json_integer(info->write_quorum));
    json_object_set_new(json, "read_quorum", json_integer(info->read_quorum));
    json_object_set_new(json, "authority", json_string(authority_name(info)));
    json_object_set_new(json, "in_etcd", json_boolean(info->in_etcd));
    for (size_t i = 0; i < count; i++)
        json_array_append_new(list, node_json(&nodes[i], moved[i]));
    json_object_set_new(json, "nodes", list);
    return json;
}

static void print_status(const struct kho_cluster_info *info, unsigned zones,
                         unsigned partitions_sharing_zone, const struct kho_node_status *nodes,
                         char *const *moved, size_t count)
{
    char cluster[33];
    struct table table;
    struct small_text partitions;
    hex_encode(info->cluster, sizeof info->cluster, cluster);
    printf("cluster %s  map authority %s\n", cluster, authority_name(info));
    printf("epoch %llu  partitions %s  replicas %u (write %u, read %u)  collections %zu\n\n",
           (unsigned long long)info->epoch, human_count(info->partitions, &partitions),
           info->replicas, info->write_quorum, info->read_quorum, info->collection_count);
    node_table_states(nodes, moved, count, &table);
    table_print(&table);
    table_fini(&table);
    node_table_usage(nodes, count, &table);
    if (table.count > 0) {
        putchar('\n');
        table_print(&table);
    }
    table_fini(&table);
    conditions_print(nodes, moved, count);
    if (zones < info->replicas)
        printf("\nzones: %u for %u replicas, so some replicas share a zone ('kho node set-zone')\n",
               zones, info->replicas);
    else if (partitions_sharing_zone > 0)
        printf("\nzones: %s partitions have two replicas in one zone ('kho cluster rebalance')\n",
               human_count(partitions_sharing_zone, &partitions));
}

static bool should_retry(struct status_query *query, const struct kho_node_status *nodes,
                         size_t count)
{
    uint64_t now_ms = uv_now(&query->connection->loop);
    for (size_t i = 0; i < count; i++) {
        if (node_stat(&nodes[i], "epochs_behind") == 0)
            continue;
        if (query->retry_until_ms == 0)
            query->retry_until_ms = now_ms + MAP_WAIT_MS;
        return now_ms < query->retry_until_ms;
    }
    return false;
}

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct status_query *query = arg;
    struct kho_cluster_info info;
    unsigned zones = topology_zone_count(client),
             partitions_sharing_zone = topology_partitions_sharing_zone(client);
    int rc = status != 0 ? status : kho_cluster(client, &info);
    query->done = true;
    query->retry = rc == 0 && should_retry(query, nodes, count);
    if (query->retry)
        return;
    query->reported = rc == 0;
    query->exit = exit_code_for_status(rc);
    if (rc != 0) {
        report_error(rc, "%s", kho_strerror(rc));
        return;
    }
    query->in_etcd = info.in_etcd != 0;
    char **moved = exit_if_null(calloc(count + 1, sizeof *moved));
    for (size_t i = 0; i < count; i++) {
        moved[i] = moved_address(query, &nodes[i]);
        query->exit = more_serious_exit_code(query->exit, node_exit_code(&nodes[i]));
        set_node_error(&nodes[i]);
        if (nodes[i].status != 0 && info.authority != NULL &&
            strcmp(nodes[i].name, info.authority) == 0)
            snprintf(query->authority, sizeof query->authority, "%s", info.authority);
    }
    if (args_flag(query->args, "json"))
        query->json = status_json(&info, zones, partitions_sharing_zone, nodes, moved, count);
    else
        print_status(&info, zones, partitions_sharing_zone, nodes, moved, count);
    for (size_t i = 0; i < count; i++)
        free(moved[i]);
    free(moved);
}

/* --- Rebalancing in progress ------------------------------------------------------------------ */

static void rebalance_cb(struct kho *client, int status,
                         const struct kho_rebalance_status *rebalance, void *arg)
{
    struct status_query *query = arg;
    (void)client;
    query->done = true;
    query->status = status;
    query->rebalance = *rebalance;
    snprintf(query->node, sizeof query->node, "%s", rebalance->node != NULL ? rebalance->node : "");
    snprintf(query->collection, sizeof query->collection, "%s",
             rebalance->collection != NULL ? rebalance->collection : "");
}

/* Checks whether query->node, to which the rebalance must still copy records, is read-only or full,
 * which would explain why nothing is copied. */
static void refusal_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                       size_t count, void *arg)
{
    struct status_query *query = arg;
    enum table_mark mark;
    (void)client;
    (void)status;
    query->done = true;
    for (size_t i = 0; i < count; i++)
        if (strcmp(nodes[i].name, query->node) == 0 &&
            (node_stat(&nodes[i], "readonly") != 0 || node_stat(&nodes[i], "disk_full") != 0 ||
             node_stat(&nodes[i], "memory_full") != 0))
            query->refusal = node_state(&nodes[i], &mark);
}

static void query_refusal(struct status_query *query)
{
    struct connection *connection = query->connection;
    query->done = false;
    if (kho_status(connection->client, connection->deadline_ms, refusal_cb, query) == 0)
        connection_wait(connection, &query->done);
}

static int rebalance_query(struct status_query *query)
{
    struct connection *connection = query->connection;
    query->done = false;
    int rc = kho_rebalance_status(connection->client, connection->deadline_ms, rebalance_cb, query);
    if (rc == 0)
        connection_wait(connection, &query->done);
    return rc != 0 ? rc : query->status;
}

/* Queries the rebalance status twice, SAMPLE_INTERVAL_MS apart, to measure the copy rate. */
static int rebalance_measure(struct status_query *query)
{
    int rc = rebalance_query(query);
    uint64_t before = query->rebalance.records_left, bytes = query->rebalance.bytes_left;
    if (rc != 0 || query->rebalance.partitions == 0 || before == 0)
        return rc;
    connection_sleep(query->connection, SAMPLE_INTERVAL_MS);
    rc = rebalance_query(query);
    uint64_t left = query->rebalance.records_left;
    if (query->rebalance.bytes_left < bytes)
        query->rate = (bytes - query->rebalance.bytes_left) * 1000 / SAMPLE_INTERVAL_MS;
    query->seconds_left =
        left < before ? (double)left / (double)(before - left) * SAMPLE_INTERVAL_MS / 1e3 : -1;
    if (rc == 0 && query->seconds_left < 0 && query->rebalance.cause == KHO_REBALANCE_NOT_BLOCKED)
        query_refusal(query);
    return rc;
}

/* Returns why the rebalancing is blocked, as the rest of a sentence that starts with "node NAME ".
 * Returns NULL if it is not blocked. */
static const char *blocked_reason(struct status_query *query)
{
    struct small_text time, version;
    switch (query->rebalance.cause) {
    case KHO_REBALANCE_SOURCE_UNREACHABLE:
        return "is unreachable, and too few other nodes hold the data to be copied";
    case KHO_REBALANCE_SOURCE_DAMAGED:
        return "is damaged in that partition, and too few other nodes hold the data to be copied; "
               "run 'kho repair'";
    case KHO_REBALANCE_TARGET_UNREACHABLE:
        return "is unreachable, and without it records would have fewer replicas than before; "
               "start it, or cancel the change ('kho node undrain' for a draining node, 'kho node "
               "remove' for a joining one)";
    case KHO_REBALANCE_RECORD_LOST:
        snprintf(query->why, sizeof query->why,
                 "has a record of %s, written %s (version %s), whose value no reachable node has",
                 query->collection, version_time(query->rebalance.version, &time),
                 version_text(query->rebalance.version, &version));
        return query->why;
    default:
        if (query->refusal == NULL)
            return NULL;
        snprintf(query->why, sizeof query->why, "rejects writes (%s)", query->refusal);
        return query->why;
    }
}

static void rebalance_print(struct status_query *query)
{
    const struct kho_rebalance_status *m = &query->rebalance;
    const char *cause = blocked_reason(query);
    struct small_text partitions, complete, left, records, bytes;
    printf("\nrebalancing: %s of %s partitions are complete\nleft to copy: %s of %s records (%s)",
           human_count(m->partitions_complete, &complete), human_count(m->partitions, &partitions),
           human_count(m->records_left, &left), human_count(m->records, &records),
           human_bytes(m->bytes_left, &bytes));
    if (m->records_left > 0 && query->seconds_left >= 0)
        printf(", about %s", human_seconds(query->seconds_left + 1, &left));
    putchar('\n');
    if (!args_flag(query->args, "why"))
        return;
    if (cause != NULL)
        print_wrapped(stdout, 0, 2, "blocked, first at partition %u: node %s %s", m->partition,
                      query->node, cause);
    else if (m->records_left > 0 && query->seconds_left < 0)
        printf("not blocked, but nothing is being copied; run 'kho repair'\n");
    else if (m->records_left == 0)
        printf("everything is copied; 'kho repair'%s finishes the change\n",
               query->in_etcd ? " with --etcd" : "");
    else if (query->rate == 0)
        printf("not blocked\n");
    else
        print_wrapped(stdout, 0, 2,
                      "not blocked: copying %s per second (copying slows to below --max-rate if "
                      "nodes respond slowly)",
                      human_bytes(query->rate, &bytes));
    if (query->authority[0] != '\0')
        print_wrapped(stdout, 0, 2,
                      "the change cannot finish until node %s, the map authority, responds; if it "
                      "is permanently lost, see 'kho help cluster set-authority'",
                      query->authority);
}

static void rebalance_json(struct status_query *query)
{
    const struct kho_rebalance_status *m = &query->rebalance;
    const char *cause = blocked_reason(query);
    json_t *json = exit_if_null(json_object());
    const struct {
        const char *name;
        uint64_t value;
    } members[] = {{"partitions", m->partitions},
                   {"partitions_complete", m->partitions_complete},
                   {"partitions_blocked", m->partitions_blocked},
                   {"records", m->records},
                   {"records_left", m->records_left},
                   {"bytes", m->bytes},
                   {"bytes_left", m->bytes_left}};
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++)
        json_object_set_new(json, members[i].name, json_integer((json_int_t)members[i].value));
    if (m->records_left > 0 && query->seconds_left >= 0)
        json_object_set_new(json, "seconds_left", json_real(query->seconds_left));
    if (query->rate > 0)
        json_object_set_new(json, "bytes_per_second", json_integer((json_int_t)query->rate));
    if (cause != NULL) {
        json_object_set_new(json, "blocked_partition", json_integer(m->partition));
        json_object_set_new(json, "blocked_node", json_string(query->node));
        json_object_set_new(json, "why", json_string(cause));
    }
    if (query->authority[0] != '\0')
        json_object_set_new(json, "authority_unreachable", json_string(query->authority));
    json_object_set_new(query->json, "rebalancing", json);
}

static int status_run(const struct args *args)
{
    struct status_query query = {.args = args};
    int code;
    query.connection = connection_open(args, &code);
    if (query.connection == NULL)
        return code;
    struct connection *connection = query.connection;
    int rc;
    do {
        if (query.retry)
            connection_sleep(connection, MAP_RETRY_MS);
        query.done = query.retry = false;
        rc = kho_status(connection->client, connection->deadline_ms, status_cb, &query);
        if (rc == 0)
            connection_wait(connection, &query.done);
    } while (query.retry);
    if (rc != 0) {
        report_error(rc, "%s", kho_strerror(rc));
        query.exit = exit_code_for_status(rc);
    }
    if (query.reported && rebalance_measure(&query) == 0 && query.rebalance.partitions > 0) {
        if (query.json != NULL)
            rebalance_json(&query);
        else
            rebalance_print(&query);
    }
    if (query.json != NULL) {
        causes_json(connection->client, json_object_get(query.json, "nodes"));
        print_json_result(query.json, true);
    }
    topology_warn_addresses(connection->client);
    connection_close(connection);
    return query.exit;
}

static const struct option_spec status_options[] = {
    {"why", NULL, "Explain what blocks a rebalancing: the partition, node, record or error."},
    {NULL, NULL, NULL},
};

const struct command command_status = {
    .words = "status",
    .arguments = "",
    .summary = "Show the health, records, disk and memory of each node.",
    .details =
        "EPOCH\tThe number of the node's cluster map. Every map change raises it.\n"
        "RECORDS\tRecords, including tombstones (markers of deleted keys) that are not yet "
        "purged.\n"
        "STATE\tThe node's most serious condition. Lines below the tables give all conditions and "
        "their remedies.\n"
        "LOG\tDisk space that the log's segments use.\n"
        "DEAD\tThe part of the log's finished segments that is overwritten data or padding.\n"
        "COMPACTED\tBytes that compaction has read since the node started.\n"
        "SCRUBBED\tBytes that the scrub, a background check for corruption, has read since the "
        "node started.\n"
        "SCRUB AGE\tThe longest time that any segment has gone without a check.\n"
        "CACHE\tThe hit rate of block reads since the node started.\n\n"
        "During a rebalancing, the command also shows how much is left to copy, and how long that "
        "takes at the rate of the last second. --why identifies a record whose value is lost by "
        "its collection, time and version, because the key was lost together with the value.\n\n"
        "The exit code is 3 if a node is unreachable; 5 if one is damaged, is read-only or has a "
        "conflicting map; and 6 if one is full or stalled, or has a wrong clock or an outdated "
        "map. --json adds all statistics of each node.",
    .examples = "kho status\n"
                "kho status --why\n"
                "kho status --json",
    .options = status_options,
    .words_min = 0,
    .words_max = 0,
    .run = status_run,
};
