/* cmd_status.c: status: what the map says of the cluster, and what each node says of itself. A node
 * that can't be asked is a row with the cause, and makes the exit code EXIT_UNAVAILABLE. */
#include <stdlib.h>
#include <string.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/commands/commands.h"

enum { LOOK_AGAIN_MS = 1000 };

/* A node whose map is behind may be in the middle of a map change, so it is asked again. The wait
 * is a little longer than the one after which the node logs the condition. */
enum { MAP_RETRY_MS = 250, MAP_WAIT_MS = 2500 };

struct asked_status {
    const struct args *args;
    struct connection *connection;
    bool done;
    bool told;               /* the nodes were */
    bool retry;              /* a node's map is behind, and there is time left to ask again */
    uint64_t retry_until_ms; /* 0 until a node's map was found to be behind */
    int exit;
    int status;
    struct kho_moving moving;
    char node[33], collection[65]; /* moving.node, moving.collection */
    char why[256];
    const char *refusal; /* why the node that lacks something takes nothing, or NULL */
    double left_s;       /* at the rate between two looks; below 0: nothing was copied */
    uint64_t pace;       /* bytes a second that were copied between them */
    char home[33];       /* that decides, and doesn't answer; else empty */
    bool in_etcd;        /* etcd does */
    json_t *json;        /* what is printed, where --json is given */
};

static json_t *conditions_json(const struct kho_node_status *node)
{
    json_t *list = must(json_array());
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has(node, c))
            json_array_append_new(list, json_string(c->code));
    return list;
}

/* The table shows a node's most serious condition. These lines show all, with their values. */
static void conditions_print(const struct kho_node_status *nodes, size_t count)
{
    const char *separator = "\n";
    for (size_t i = 0; i < count; i++) {
        for (const struct node_condition *c = node_conditions; c->code != NULL; c++) {
            char text[NODE_CONDITION_TEXT_MAX];
            enum table_mark mark;
            if (!node_has(&nodes[i], c))
                continue;
            node_condition_text(&nodes[i], c, text);
            if (strcmp(text, node_state(&nodes[i], &mark)) == 0)
                continue;
            printf("%snode %s: %s\n", separator, nodes[i].name, text);
            separator = "";
        }
    }
}

/* Returns the state of a node that failed at its address in the map and was found at another, for
 * the caller to free. Returns NULL for any other node. */
static char *moved_state(const struct asked_status *asked, const struct kho_node_status *node)
{
    if (node->status == 0)
        return NULL;
    const struct kho_peer_error *peer =
        peers_find(peers_search(asked->args, asked->connection), node->name);
    if (peer == NULL || peer->found_at[0] == '\0')
        return NULL;
    char state[sizeof peer->found_at + 64];
    snprintf(state, sizeof state, "moved to %s: run 'kho node move'", peer->found_at);
    return must(strdup(state));
}

static json_t *node_json(const struct kho_node_status *node, const char *moved)
{
    char incarnation[33];
    enum table_mark mark;
    hex_encode(node->incarnation, sizeof node->incarnation, incarnation);
    json_t *json = must(json_object());
    json_object_set_new(json, "name", json_string(node->name));
    json_object_set_new(json, "address", json_string(node->address));
    json_object_set_new(json, "port", json_integer(node->port));
    json_object_set_new(json, "zone", json_string(node->zone));
    json_object_set_new(json, "role", json_string(node->role));
    json_object_set_new(json, "forked", json_boolean(node->forked));
    json_object_set_new(json, "reachable", json_boolean(node->status == 0));
    const char *state = moved != NULL ? moved : node_state(node, &mark);
    json_object_set_new(json, "status", json_string(node->status == 0 ? "ok" : state));
    json_object_set_new(json, "state", json_string(state));
    json_object_set_new(json, "conditions", conditions_json(node));
    if (node->status != 0)
        return json;
    json_object_set_new(json, "incarnation", json_string(incarnation));
    json_object_set_new(json, "epoch", json_integer((json_int_t)node->epoch));
    json_t *stats = must(json_object());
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
        const char *code = kho_error_name(peer->cause);
        json_object_set_new(node, "cause",
                            json_pack("{s:s?, s:s}", "code",
                                      code != NULL ? code : strerrorname_np(-peer->cause),
                                      "message", peers_cause(peer->cause)));
    }
    free(peers.errors);
}

static json_t *status_json(const struct kho_cluster_info *info, unsigned zones, unsigned sharing,
                           const struct kho_node_status *nodes, char *const *moved, size_t count)
{
    char cluster[33];
    json_t *json = must(json_object()), *list = must(json_array());
    hex_encode(info->cluster, sizeof info->cluster, cluster);
    json_object_set_new(json, "cluster", json_string(cluster));
    json_object_set_new(json, "epoch", json_integer((json_int_t)info->epoch));
    json_object_set_new(json, "partitions", json_integer(info->partitions));
    json_object_set_new(json, "replicas", json_integer(info->replicas));
    json_object_set_new(json, "zones", json_integer(zones));
    json_object_set_new(json, "partitions_sharing_zone", json_integer(sharing));
    json_object_set_new(json, "collections", json_integer((json_int_t)info->collection_count));
    json_object_set_new(json, "write_quorum", json_integer(info->write_quorum));
    json_object_set_new(json, "read_quorum", json_integer(info->read_quorum));
    json_object_set_new(json, "home", json_string(info->home != NULL ? info->home : ""));
    json_object_set_new(json, "decided_in", json_string(info->in_etcd ? "etcd" : "home"));
    for (size_t i = 0; i < count; i++)
        json_array_append_new(list, node_json(&nodes[i], moved[i]));
    json_object_set_new(json, "nodes", list);
    return json;
}

static void print_status(const struct kho_cluster_info *info, unsigned zones, unsigned sharing,
                         const struct kho_node_status *nodes, char *const *moved, size_t count)
{
    char cluster[33];
    struct table table;
    struct small_text partitions;
    hex_encode(info->cluster, sizeof info->cluster, cluster);
    if (info->in_etcd)
        printf("cluster %s  changes are decided in etcd\n", cluster);
    else
        printf("cluster %s  home %s\n", cluster, info->home != NULL ? info->home : "-");
    printf("epoch %llu  partitions %s  replicas %u (write %u, read %u)  collections %zu\n\n",
           (unsigned long long)info->epoch, human_count(info->partitions, &partitions),
           info->replicas, info->write_quorum, info->read_quorum, info->collection_count);
    nodes_table(nodes, moved, count, &table);
    table_print(&table);
    table_fini(&table);
    nodes_work_table(nodes, count, &table);
    if (table.count > 0) {
        putchar('\n');
        table_print(&table);
    }
    table_fini(&table);
    conditions_print(nodes, count);
    if (zones < info->replicas)
        printf("\nzones: %u for %u copies of each record, so some share one ('kho node zone')\n",
               zones, info->replicas);
    else if (sharing > 0)
        printf("\nzones: %s partitions have two copies in one, and needn't ('kho node balance')\n",
               human_count(sharing, &partitions));
}

static bool should_retry(struct asked_status *asked, const struct kho_node_status *nodes,
                         size_t count)
{
    uint64_t now_ms = uv_now(&asked->connection->loop);
    for (size_t i = 0; i < count; i++) {
        if (node_number(&nodes[i], "epochs_behind") == 0)
            continue;
        if (asked->retry_until_ms == 0)
            asked->retry_until_ms = now_ms + MAP_WAIT_MS;
        return now_ms < asked->retry_until_ms;
    }
    return false;
}

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct asked_status *asked = arg;
    struct kho_cluster_info info;
    unsigned zones = members_zones(client), sharing = members_sharing_zone(client);
    int rc = status != 0 ? status : kho_cluster(client, &info);
    asked->done = true;
    asked->retry = rc == 0 && should_retry(asked, nodes, count);
    if (asked->retry)
        return;
    asked->told = rc == 0;
    asked->exit = exit_of(rc);
    if (rc != 0) {
        say("%s", kho_strerror(rc));
        return;
    }
    asked->in_etcd = info.in_etcd != 0;
    char **moved = must(calloc(count + 1, sizeof *moved));
    for (size_t i = 0; i < count; i++) {
        moved[i] = moved_state(asked, &nodes[i]);
        asked->exit = exit_worse(asked->exit, node_exit(&nodes[i]));
        if (nodes[i].status != 0 && info.home != NULL && strcmp(nodes[i].name, info.home) == 0)
            snprintf(asked->home, sizeof asked->home, "%s", info.home);
    }
    if (args_flag(asked->args, "json"))
        asked->json = status_json(&info, zones, sharing, nodes, moved, count);
    else
        print_status(&info, zones, sharing, nodes, moved, count);
    for (size_t i = 0; i < count; i++)
        free(moved[i]);
    free(moved);
}

/* --- A change under way ----------------------------------------------------------------------- */

static void moving_cb(struct kho *client, int status, const struct kho_moving *moving, void *arg)
{
    struct asked_status *asked = arg;
    (void)client;
    asked->done = true;
    asked->status = status;
    asked->moving = *moving;
    snprintf(asked->node, sizeof asked->node, "%s", moving->node != NULL ? moving->node : "");
    snprintf(asked->collection, sizeof asked->collection, "%s",
             moving->collection != NULL ? moving->collection : "");
}

/* What each node takes is known from before: of the one that lacks something it may be the reason.
 */
static void refusal_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                       size_t count, void *arg)
{
    struct asked_status *asked = arg;
    enum table_mark mark;
    (void)client;
    (void)status;
    asked->done = true;
    for (size_t i = 0; i < count; i++)
        if (strcmp(nodes[i].name, asked->node) == 0 &&
            (node_number(&nodes[i], "readonly") != 0 || node_number(&nodes[i], "disk_full") != 0 ||
             node_number(&nodes[i], "memory_full") != 0))
            asked->refusal = node_state(&nodes[i], &mark);
}

static void refusal_ask(struct asked_status *asked)
{
    struct connection *connection = asked->connection;
    asked->done = false;
    if (kho_status(connection->client, connection->deadline_ms, refusal_cb, asked) == 0)
        connection_wait(connection, &asked->done);
}

static int moving_look(struct asked_status *asked)
{
    struct connection *connection = asked->connection;
    asked->done = false;
    int rc = kho_moving(connection->client, connection->deadline_ms, moving_cb, asked);
    if (rc == 0)
        connection_wait(connection, &asked->done);
    return rc != 0 ? rc : asked->status;
}

/* Looks twice, for the pace. */
static int moving_ask(struct asked_status *asked)
{
    int rc = moving_look(asked);
    uint64_t before = asked->moving.records_left, bytes = asked->moving.bytes_left;
    if (rc != 0 || asked->moving.partitions == 0 || before == 0)
        return rc;
    connection_rest(asked->connection, LOOK_AGAIN_MS);
    rc = moving_look(asked);
    uint64_t left = asked->moving.records_left;
    if (asked->moving.bytes_left < bytes)
        asked->pace = (bytes - asked->moving.bytes_left) * 1000 / LOOK_AGAIN_MS;
    asked->left_s =
        left < before ? (double)left / (double)(before - left) * LOOK_AGAIN_MS / 1e3 : -1;
    if (rc == 0 && asked->left_s < 0 && asked->moving.cause == KHO_MOVING_GOES)
        refusal_ask(asked);
    return rc;
}

/* What stands behind "node NAME ", or NULL: nothing holds the change up. */
static const char *cause_of(struct asked_status *asked)
{
    struct small_text time, version;
    switch (asked->moving.cause) {
    case KHO_MOVING_SOURCE_AWAY:
        return "doesn't answer, and too few others hold what is to be copied";
    case KHO_MOVING_SOURCE_DAMAGED:
        return "is damaged there, and too few others hold what is to be copied: 'kho repair'";
    case KHO_MOVING_TARGET_AWAY:
        return "doesn't answer, and without it records would have fewer copies than before: start "
               "it, or take the change back ('kho node undrain' who drains, 'kho node remove' who "
               "joins)";
    case KHO_MOVING_RECORD_LOST:
        snprintf(
            asked->why, sizeof asked->why,
            "has a record of %s, written %s (version %s), whose value nobody in reach can give",
            asked->collection, version_time(asked->moving.version, &time),
            version_text(asked->moving.version, &version));
        return asked->why;
    default:
        if (asked->refusal == NULL)
            return NULL;
        snprintf(asked->why, sizeof asked->why, "takes no copies, since it is %s", asked->refusal);
        return asked->why;
    }
}

static void moving_print(struct asked_status *asked)
{
    const struct kho_moving *m = &asked->moving;
    const char *cause = cause_of(asked);
    struct small_text partitions, whole, left, records, bytes;
    printf("\nmoving: %s of %s partitions are whole, %s of %s records (%s) are left",
           human_count(m->partitions_whole, &whole), human_count(m->partitions, &partitions),
           human_count(m->records_left, &left), human_count(m->records, &records),
           human_bytes(m->bytes_left, &bytes));
    if (m->records_left > 0 && asked->left_s >= 0)
        printf(", some %.0f s", asked->left_s + 1);
    putchar('\n');
    if (!args_flag(asked->args, "why"))
        return;
    if (cause != NULL)
        printf("partitions are held up, the first is %u: node %s %s\n", m->partition, asked->node,
               cause);
    else if (m->records_left > 0 && asked->left_s < 0)
        printf("nothing holds it up, and nothing is copied: run 'kho repair'\n");
    else if (m->records_left == 0)
        printf("all is copied: 'kho repair'%s brings the change to its end\n",
               asked->in_etcd ? " with --etcd" : "");
    else if (asked->pace == 0)
        printf("nothing holds it up\n");
    else
        printf("nothing holds it up: %s a second are copied, less than the --pace while services "
               "wait longer\n",
               human_bytes(asked->pace, &bytes));
    if (asked->home[0] != '\0')
        printf("it can't end before node %s answers, which decides it; if that node is permanently "
               "lost, see 'kho help node home'\n",
               asked->home);
}

static void moving_json(struct asked_status *asked)
{
    const struct kho_moving *m = &asked->moving;
    const char *cause = cause_of(asked);
    json_t *json = must(json_object());
    const struct {
        const char *name;
        uint64_t value;
    } members[] = {{"partitions", m->partitions},
                   {"partitions_whole", m->partitions_whole},
                   {"partitions_held", m->partitions_held},
                   {"records", m->records},
                   {"records_left", m->records_left},
                   {"bytes", m->bytes},
                   {"bytes_left", m->bytes_left}};
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++)
        json_object_set_new(json, members[i].name, json_integer((json_int_t)members[i].value));
    if (m->records_left > 0 && asked->left_s >= 0)
        json_object_set_new(json, "seconds_left", json_real(asked->left_s));
    if (asked->pace > 0)
        json_object_set_new(json, "bytes_per_second", json_integer((json_int_t)asked->pace));
    if (cause != NULL) {
        json_object_set_new(json, "held_partition", json_integer(m->partition));
        json_object_set_new(json, "held_node", json_string(asked->node));
        json_object_set_new(json, "why", json_string(cause));
    }
    if (asked->home[0] != '\0')
        json_object_set_new(json, "decider_away", json_string(asked->home));
    json_object_set_new(asked->json, "moving", json);
}

static int status_run(const struct args *args)
{
    struct asked_status asked = {.args = args};
    int code;
    asked.connection = connection_open(args, &code);
    if (asked.connection == NULL)
        return code;
    struct connection *connection = asked.connection;
    int rc;
    do {
        if (asked.retry)
            connection_rest(connection, MAP_RETRY_MS);
        asked.done = asked.retry = false;
        rc = kho_status(connection->client, connection->deadline_ms, status_cb, &asked);
        if (rc == 0)
            connection_wait(connection, &asked.done);
    } while (asked.retry);
    if (rc != 0) {
        say("%s", kho_strerror(rc));
        asked.exit = exit_of(rc);
    }
    if (asked.told && moving_ask(&asked) == 0 && asked.moving.partitions > 0) {
        if (asked.json != NULL)
            moving_json(&asked);
        else
            moving_print(&asked);
    }
    if (asked.json != NULL) {
        causes_json(connection->client, json_object_get(asked.json, "nodes"));
        print_json(asked.json, true);
    }
    members_warn_addresses(connection->client);
    connection_close(connection);
    return asked.exit;
}

static const struct option_spec status_options[] = {
    {"why", NULL, "what holds a change of the nodes up: which partition, node, record or error"},
    {NULL, NULL, NULL},
};

const struct command command_status = {
    .words = "status",
    .arguments = "",
    .summary = "the cluster and its nodes: records, disk, memory, damage",
    .details =
        "  RECORDS         deleted ones included, until all replicas forget them\n"
        "  EPISODES        open episodes of damage, which a repair closes\n"
        "  LOG             bytes of the disk that its segments use\n"
        "  DEAD            share of the full segments that nobody needs any more: overwritten, or\n"
        "                  padding\n"
        "  COMPACTED       bytes of segments that compaction has read since the node's start, to\n"
        "                  give back what is dead in them\n"
        "  SCRUBBED        bytes that the scrub has read and checked since the node's start\n"
        "  CHECKED WITHIN  how long ago the segment was checked that waits longest for it\n"
        "  CACHE           share of the blocks read that were in memory, since the node's start\n"
        "  INDEX/RECORD    bytes of memory that the index takes\n"
        "\n"
        "  While a change of the nodes is under way, how much of it is left, and for how long at "
        "the\n"
        "  pace of the last second.\n"
        "\n"
        "  With --why a record whose value is lost is told by its collection, time and\n"
        "  version: its key was kept with the value.\n"
        "\n"
        "  Exit code 3 where a node can't be reached, 5 where one is damaged, read-only or holds\n"
        "  another map, 6 if one is full or stalled, or has a wrong clock or an outdated map.\n"
        "  --json adds each node's conditions and all its statistics.",
    .options = status_options,
    .words_min = 0,
    .words_max = 0,
    .run = status_run,
};
