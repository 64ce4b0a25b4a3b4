/* room.c: see room.h. The disk space is an estimate, which assumes that the moved records compress
 * like the cluster's average. */
#include "client/tools/ops/repair/room.h"

#include <internal/api/intake.h>
#include <internal/base/base.h>
#include <internal/base/mutation.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/topology.h"

/* A move may use this much of a node's room. The rest is for the writes during the move. A
 * replacement may use all of it, because a node of the same size must be able to take over. */
enum { USABLE_PERCENT = 90 };
enum { STATUS_MS = 5000 };

struct room {
    struct waited_status waited;
    struct receiver {
        char name[KHO_PRINCIPAL_NAME_MAX + 1];
        uint64_t shard_keys, bytes;
        unsigned shards; /* set only by spread_load() */
        bool is_new;
        uint64_t stats[STAT_COUNT]; /* zero if they are unknown */
    } *receivers;
    size_t count;
    uint64_t stored_bytes, record_bytes; /* of all nodes: after and before compression */
    uint64_t sealed_bytes;               /* the live part of all full segments */
};

static void intake_cb(const struct kho_intake *intake, void *arg)
{
    struct room *room = arg;
    struct receiver *receiver = ARRAY_PUSH(room->receivers, room->count);
    snprintf(receiver->name, sizeof receiver->name, "%s", intake->name);
    receiver->shard_keys = intake->shard_keys;
    receiver->bytes = intake->bytes;
    receiver->is_new = intake->stats != NULL;
    if (receiver->is_new)
        memcpy(receiver->stats, intake->stats, sizeof receiver->stats);
}

static void planned_cb(struct kho *client, int status, const struct kho_node_change_result *result,
                       void *arg)
{
    struct room *room = arg;
    (void)result;
    waited_status_cb(client, status, &room->waited);
}

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct room *room = arg;
    for (size_t i = 0; status == 0 && i < count; i++) {
        uint64_t log_bytes = node_stat(&nodes[i], STAT_segment_bytes);
        room->stored_bytes += log_bytes - kho_min(node_stat(&nodes[i], STAT_dead_bytes), log_bytes);
        uint64_t sealed = kho_min(node_stat(&nodes[i], STAT_sealed_bytes), log_bytes);
        room->sealed_bytes += sealed - kho_min(node_stat(&nodes[i], STAT_dead_bytes), sealed);
        room->record_bytes += node_stat(&nodes[i], STAT_value_bytes);

        for (size_t k = 0; k < room->count; k++) {
            struct receiver *one = &room->receivers[k];
            if (nodes[i].status == 0 && !one->is_new && strcmp(one->name, nodes[i].name) == 0)
                memcpy(one->stats, nodes[i].stats, sizeof one->stats);
        }
    }

    waited_status_cb(client, status, &room->waited);
}

static void fetch_stats(struct room *room, struct connection *connection)
{
    int started = kho_status(connection->client, kho_min(connection->deadline_ms, STATUS_MS),
                             status_cb, room);
    (void)connection_await(connection, started, &room->waited);
}

/* Estimates the disk space of records. Their sizes omit their keys, so they may need more space
 * than that. Only full segments show it, because the padding of the others is unknown. */
static uint64_t bytes_on_disk(const struct room *room, uint64_t bytes)
{
    uint64_t stored = kho_max(kho_min(room->stored_bytes, room->record_bytes), room->sealed_bytes);
    if (room->record_bytes == 0)
        return bytes;
    return (uint64_t)((double)bytes * (double)stored / (double)room->record_bytes);
}

static int check_receiver(const struct receiver *node, uint64_t percent,
                          char ret_shortage[ROOM_TEXT_SIZE])
{
    struct small_text needed, available;
    uint64_t key_room = node->stats[STAT_key_room] * percent / 100;
    uint64_t disk_room = stat_disk_room(node->stats) * percent / 100;
    if (KHO_MUTATION(only_free_space_counts))
        disk_room -= kho_min(node->stats[STAT_reclaimable_bytes], disk_room);

    if (node->shard_keys > key_room) {
        snprintf(ret_shortage, ROOM_TEXT_SIZE,
                 "node %s would receive %s keys in a shard, but has room for %s; raise its "
                 "--memory, or add a node to its zone",
                 node->name, human_count(node->shard_keys, &needed),
                 human_count(key_room, &available));
        return KHO_EFULL;
    }

    if (node->bytes > disk_room) {
        snprintf(ret_shortage, ROOM_TEXT_SIZE,
                 "node %s would receive about %s, but has room for %s; enlarge its file system, or "
                 "add a node to its zone",
                 node->name, human_bytes(node->bytes, &needed), human_bytes(disk_room, &available));
        return KHO_ENOSPACE;
    }
    return 0;
}

int room_check(struct connection *connection, const struct kho_node_change *wanted,
               const struct ops_observer *observer, char ret_shortage[ROOM_TEXT_SIZE])
{
    struct room room = {.count = 0};
    int rc = kho_node_intake(connection->client, wanted, connection->deadline_ms, intake_cb,
                             planned_cb, &room);
    rc = connection_await(connection, rc, &room.waited);

    /* An invalid change passes here, because its commit reports the error. */
    if (rc != 0 || room.count == 0) {
        free(room.receivers);
        return rc == KHO_EDEADLINE ? rc : 0;
    }

    fetch_stats(&room, connection);
    bool replaces = wanted->verb == KHO_NODE_REPLACE;
    for (size_t i = 0; rc == 0 && i < room.count; i++) {
        struct receiver *node = &room.receivers[i];
        node->bytes = bytes_on_disk(&room, node->bytes);

        /* The statistics stay zero if the node has not reported them. */
        if (node->stats[STAT_disk_total] > 0)
            rc = check_receiver(node, replaces ? 100 : USABLE_PERCENT, ret_shortage);
        else
            ops_warn(observer, "node %s has not reported its room, so its new records may not fit",
                     node->name);
    }

    free(room.receivers);
    return rc;
}

/* Makes each node of the map a receiver of its share of the load. */
static void spread_load(struct room *room, const struct kho_map *map, const struct room_load *load)
{
    room->count = map->node_count;
    room->receivers = abort_if_null(calloc(room->count, sizeof *room->receivers));

    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        for (unsigned i = 0; i < partition.count; i++) {
            room->receivers[partition.nodes[i]].shard_keys += load->keys[i] / map->partitions;
            room->receivers[partition.nodes[i]].bytes += load->bytes[i] / map->partitions;
        }
    }

    for (uint32_t i = 0; i < room->count; i++) {
        struct receiver *receiver = &room->receivers[i];
        struct kho_map_node node;
        kho_map_node(map, i, &node);
        snprintf(receiver->name, sizeof receiver->name, "%s", node.name);
        receiver->shards = node.shards;
        receiver->shard_keys /= node.shards;
    }
}

/* Converts a node's share of a collection's measured size to what a copy of it needs. */
static void estimate_copy(const struct room *room, const struct kho_collection_info *collection,
                          struct receiver *node)
{
    /* The size includes tombstones, which are not copied. Only their sum per node is known. */
    uint64_t live_keys = node->stats[STAT_records] - node->stats[STAT_tombstones];
    node->shard_keys = kho_min(node->shard_keys, live_keys / node->shards);
    if (!collection->objects) /* most files are compressed already */
        node->bytes = bytes_on_disk(room, node->bytes);
}

/* If `copied` is not NULL, the load is the measured size of that collection. */
static int check_load(struct connection *connection, const struct room_load *load,
                      const struct kho_collection_info *copied, uint64_t percent,
                      char ret_shortage[ROOM_TEXT_SIZE])
{
    struct room room = {.count = 0};
    struct kho_map map;
    if (!topology_map(connection->client, &map))
        return 0;

    spread_load(&room, &map, load);
    fetch_stats(&room, connection);

    int rc = 0;
    for (size_t i = 0; rc == 0 && i < room.count; i++) {
        struct receiver *node = &room.receivers[i];
        if (copied != NULL)
            estimate_copy(&room, copied, node);

        /* The statistics stay zero if the node has not reported them, and such a node passes. */
        if (node->stats[STAT_disk_total] > 0)
            rc = check_receiver(node, percent, ret_shortage);
    }

    free(room.receivers);
    return rc;
}

int room_check_load(struct connection *connection, const struct room_load *load, bool with_margin,
                    char ret_shortage[ROOM_TEXT_SIZE])
{
    return check_load(connection, load, NULL, with_margin ? USABLE_PERCENT : 100, ret_shortage);
}

int room_check_copy(struct connection *connection, const struct kho_collection_info *collection,
                    char ret_shortage[ROOM_TEXT_SIZE])
{
    struct room_load load = {.keys = {0}};
    struct collection_size size = collection_measure(connection, collection->name);
    unsigned replicas = collection->replicas != 0 ? collection->replicas : KHO_REPLICAS_MAX;
    KHO_ASSERT(replicas <= KHO_REPLICAS_MAX);
    for (unsigned i = 0; i < replicas; i++) {
        load.keys[i] = size.records;
        load.bytes[i] = size.bytes;
    }
    return check_load(connection, &load, collection, 100, ret_shortage);
}
