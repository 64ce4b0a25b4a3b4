/* rebalance_status.c: implements the call that reports how far a rebalance has progressed, and what
 * blocks it.
 *
 * The current map shows which partitions are moving, and between which nodes. The digests show how
 * many records each node holds in them (digests.h). The remaining work is estimated as the
 * difference between the counts of the old and the new replicas. This needs no bookkeeping, and no
 * contact with the client that does the copying. While applications write, the counts also differ
 * by the writes in flight.
 *
 * A partition is blocked if too few old replicas can be listed, or if a joining replica or a quorum
 * of the new placement cannot be reached, because the rebalance then cannot finish (R5; see
 * unit_prove_moved() in repair_partition.c). It is also blocked if it contains a record whose value
 * no reachable replica has. Only damage causes that, and damage sets a marker. The call therefore
 * lists only partitions with a damage marker, one at a time, and stops at the first such record. */
#include "client/admin/membership/rebalance_status.h"

#include "client/lib/control/admin_call.h"
#include "client/lib/reconcile/digests.h"
#include "client/lib/reconcile/list_merge.h"

#define REBALANCE_PAGE_ENTRIES 2048u

struct rebalance {
    struct admin_call base;
    struct digest_set digest_set;
    struct merge merge;
    /* The partition and the collection (a map index) that are being searched for lost values. */
    uint32_t partition, collection;
    struct kho_rebalance_status result;
    char node_name[33], collection_name[KHO_NAME_MAX + 1];
};

static struct rebalance *rebalance_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct rebalance, base);
}

static void rebalance_stop(struct client *client, struct admin_call *base)
{
    struct rebalance *rebalance = rebalance_of(base);
    merge_stop(client, &rebalance->merge);
    digest_set_stop(client, &rebalance->digest_set);
}

static void rebalance_finish(struct client *client, struct admin_call *base, int status,
                             struct kho_now now)
{
    struct rebalance *rebalance = rebalance_of(base);
    (void)client, (void)status, (void)now;
    base->call.done.rebalance = rebalance->result;
}

/* --- Remaining work --------------------------------------------------------------------------- */

static bool node_responded(const struct digest_set *digest_set, uint32_t node)
{
    return digest_set->nodes[node].requested && digest_set->nodes[node].status == 0;
}

/* Records the partition and node of a new replica that lacks records, unless a node is recorded
 * already. The admin can start a diagnosis there. */
static void note_incomplete(const struct client *client, struct rebalance *rebalance,
                            uint32_t partition, uint32_t node)
{
    struct kho_rebalance_status *result = &rebalance->result;
    struct map_node info;
    if (result->node != NULL)
        return;
    map_node(&client->map, node, &info);
    memcpy(rebalance->node_name, info.name, sizeof rebalance->node_name);
    result->partition = partition;
    result->node = rebalance->node_name;
}

/* Counts the records and bytes of one collection that the partition's new replicas must hold, and
 * those that they still lack. Adds both to the result. Returns true if the new replicas have as
 * many records as the old ones. */
static bool collection_count(const struct client *client, struct rebalance *rebalance,
                             uint32_t collection, uint32_t partition)
{
    const struct digest_set *digest_set = &rebalance->digest_set;
    struct kho_rebalance_status *result = &rebalance->result;
    struct map_collection c;
    struct placements placements;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint64_t records = 0, bytes = 0;
    bool complete = true;
    map_collection(&client->map, collection, &c);
    uint32_t replica_count =
        placements_nodes(&client->map, partition, c.replicas, nodes, &placements);

    /* The fullest old replica shows how much each new one must hold. */
    for (uint32_t k = 0; k < replica_count; k++) {
        const struct wire_digest_entry *entry =
            digest_set_find(digest_set, nodes[k], c.id, partition);
        if ((placements.previous & replica_bit(k)) == 0 || entry == NULL || entry->count < records)
            continue;
        records = entry->count;
        bytes = digest_copy_bytes(entry);
    }

    for (uint32_t k = 0; k < replica_count; k++) {
        if ((placements.previous & replica_bit(k)) != 0 || records == 0)
            continue;
        const struct wire_digest_entry *entry =
            digest_set_find(digest_set, nodes[k], c.id, partition);
        uint64_t have = entry != NULL ? kho_min(entry->count, records) : 0;
        result->records += records;
        result->bytes += bytes;
        result->records_left += records - have;

        /* The missing records are assumed to have the average size. */
        result->bytes_left +=
            (uint64_t)((double)bytes * (double)(records - have) / (double)records);
        complete &= have == records;
        if (have < records)
            note_incomplete(client, rebalance, partition, nodes[k]);
    }
    return complete;
}

/* --- Blocked partitions ----------------------------------------------------------------------- */

static void note_blocked(const struct client *client, struct rebalance *rebalance,
                         uint32_t partition, enum kho_rebalance_cause cause, uint32_t node)
{
    struct kho_rebalance_status *result = &rebalance->result;
    result->partitions_blocked++;
    if (result->cause != KHO_REBALANCE_NOT_BLOCKED)
        return;
    result->cause = cause;
    result->node = NULL; /* the cause replaces a replica that is merely incomplete */
    note_incomplete(client, rebalance, partition, node);
}

/* Checks whether the partition's rebalance is blocked for collections that have `replicas`
 * replicas. If so, records the cause and returns true. */
static bool replicas_check_blocked(const struct client *client, struct rebalance *rebalance,
                                   uint32_t partition, uint32_t replicas)
{
    const struct digest_set *digest_set = &rebalance->digest_set;
    const struct map *map = &client->map;
    struct placements placements;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint32_t sources = 0, targets = 0;

    /* Each of these is a node to blame for one of the causes, or -1. */
    int unreachable = -1, damaged = -1, missing = -1, joining = -1;
    uint32_t replica_count = placements_nodes(map, partition, replicas, nodes, &placements);

    for (uint32_t k = 0; k < replica_count; k++) {
        bool responded = node_responded(digest_set, nodes[k]);
        if ((placements.current & replica_bit(k)) != 0) {
            targets += responded;
            missing = responded ? missing : nodes[k];
        }
        if ((placements_joining(placements) & replica_bit(k)) != 0 && !responded)
            joining = nodes[k];
        if ((placements.previous & replica_bit(k)) == 0)
            continue;
        bool has_marker = responded && digest_set_damaged(digest_set, nodes[k], partition);
        sources += responded && !has_marker;
        unreachable = responded ? unreachable : nodes[k];
        damaged = has_marker ? nodes[k] : damaged;
    }

    /* A partition can move only if a quorum of its old replicas is intact (R5), and if all joining
     * replicas and a quorum of the new placement respond. */
    if (sources < placement_quorum(placements.previous) && damaged >= 0)
        note_blocked(client, rebalance, partition, KHO_REBALANCE_SOURCE_DAMAGED, (uint32_t)damaged);
    else if (sources < placement_quorum(placements.previous) && unreachable >= 0)
        note_blocked(client, rebalance, partition, KHO_REBALANCE_SOURCE_UNREACHABLE,
                     (uint32_t)unreachable);
    else if (joining >= 0)
        note_blocked(client, rebalance, partition, KHO_REBALANCE_TARGET_UNREACHABLE,
                     (uint32_t)joining);
    else if (targets < placement_quorum(placements.current) && missing >= 0)
        note_blocked(client, rebalance, partition, KHO_REBALANCE_TARGET_UNREACHABLE,
                     (uint32_t)missing);
    else
        return false;
    return true;
}

static void partition_check_blocked(const struct client *client, struct rebalance *rebalance,
                                    uint32_t partition)
{
    const struct map *map = &client->map;
    uint32_t checked = 0; /* bit n is set once collections with n replicas have been checked */
    bool blocked = map->collection_count == 0 &&
                   replicas_check_blocked(client, rebalance, partition, map->replicas);
    for (uint32_t c = 0; c < map->collection_count && !blocked; c++) {
        struct map_collection collection;
        map_collection(map, c, &collection);
        if ((checked >> collection.replicas & 1) == 0)
            blocked = replicas_check_blocked(client, rebalance, partition, collection.replicas);
        checked |= 1u << collection.replicas;
    }
}

static void rebalance_count_progress(const struct client *client, struct rebalance *rebalance)
{
    const struct map *map = &client->map;
    for (uint32_t p = 0; p < map->partitions; p++) {
        bool complete = true;
        if (!map_is_rebalancing(map, p))
            continue;
        for (uint32_t c = 0; c < map->collection_count; c++)
            complete &= collection_count(client, rebalance, c, p);
        rebalance->result.partitions++;
        rebalance->result.partitions_complete += complete;
        partition_check_blocked(client, rebalance, p);
    }
}

/* --- Records whose value is lost -------------------------------------------------------------- */

static void rebalance_search_lost_values(struct client *client, struct rebalance *rebalance,
                                         struct kho_now now);

static void rebalance_page_listed(struct client *client, struct merge *merge, int status,
                                  struct kho_now now)
{
    struct rebalance *rebalance = merge->owner;
    struct kho_rebalance_status *result = &rebalance->result;
    struct map_collection collection;
    /* If a replica refused the request because it has a newer map, the other responses are
     * incomplete and outdated. The call then ends with the counts that it has. */
    for (uint32_t k = 0; k < merge->replicas; k++)
        if (merge->per_replica[k].ended && merge->per_replica[k].status == KHO_EEPOCHOLD) {
            admin_call_end(client, &rebalance->base, 0, now);
            return;
        }

    /* A version whose value no replica has cannot be copied. One such record is enough for the
     * report. */
    for (uint32_t i = 0; status == 0 && i < merge->count; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if (entry->state != WIRE_VALUE_UNKNOWN)
            continue;

        map_collection(&client->map, rebalance->collection, &collection);
        memcpy(rebalance->collection_name, collection.name, sizeof collection.name);
        result->cause = KHO_REBALANCE_RECORD_LOST;

        /* The partition may have been counted as blocked already, so it is not added again. */
        result->partitions_blocked = kho_max(result->partitions_blocked, 1u);
        result->collection = rebalance->collection_name;
        result->version = (struct kho_version){.counter = entry->version.counter,
                                               .writer = entry->version.writer};

        /* The report names the first replica that has the version. note_incomplete() records a node
         * only if none is set. */
        uint32_t replica = (uint32_t)__builtin_ctz(entry->have);
        result->node = NULL;
        note_incomplete(client, rebalance, rebalance->partition, merge->nodes[replica]);
        admin_call_end(client, &rebalance->base, 0, now);
        return;
    }

    /* The search only adds a diagnosis, so it skips a listing that fails. A `partition_to` of 0
     * tells it to begin the listing of the next collection. */
    merge->from = merge->next;
    if (status != 0 || merge->responded == 0 || merge->from.partition >= merge->partition_to) {
        rebalance->collection++;
        merge->from = (struct position){0, {0}};
        merge->partition_to = 0;
    }
    rebalance_search_lost_values(client, rebalance, now);
}

/* Returns true if the partition is being rebalanced and one of its old replicas has a damage
 * marker. */
static bool rebalance_source_damaged(const struct client *client, const struct rebalance *rebalance,
                                     uint32_t partition)
{
    const struct map *map = &client->map;
    struct map_placement old = map_previous_placement(map, partition, map->width);
    bool has_marker = false;
    for (uint32_t k = 0; k < old.count; k++)
        has_marker |=
            digest_set_damaged(&rebalance->digest_set, map_placement_node(old, k), partition);
    return has_marker && map_is_rebalancing(map, partition);
}

/* Lists the next page, moving on to the next collection or damaged partition as needed. Ends the
 * call after the last page. */
static void rebalance_search_lost_values(struct client *client, struct rebalance *rebalance,
                                         struct kho_now now)
{
    struct merge *merge = &rebalance->merge;
    const struct map *map = &client->map;
    if (rebalance->collection >= map->collection_count) {
        rebalance->collection = 0;
        rebalance->partition++;
    }
    while (rebalance->partition < map->partitions &&
           !rebalance_source_damaged(client, rebalance, rebalance->partition))
        rebalance->partition++;
    if (rebalance->partition >= map->partitions || map->collection_count == 0) {
        admin_call_end(client, &rebalance->base, 0, now);
        return;
    }

    /* A `partition_to` of 0 means that no listing is in progress. */
    if (merge->partition_to == 0) {
        struct map_collection collection;
        map_collection(map, rebalance->collection, &collection);
        merge->collection = collection.id;
        merge->replicas = (uint8_t)placements_nodes(map, rebalance->partition, collection.replicas,
                                                    merge->nodes, &merge->placements);
        merge->from = (struct position){rebalance->partition, {0}};
        merge->partition_to = rebalance->partition + 1;
        merge->limit = REBALANCE_PAGE_ENTRIES;
        merge->end = rebalance_page_listed;
        merge->owner = rebalance;
    }

    /* The requests time out shortly before the call, so that a silent node does not prevent the
     * report. */
    uint64_t left = rebalance->base.call.deadline_ns - now.mono_ns;
    merge->deadline_ns = now.mono_ns + left - left / 8;
    if (merge_start(client, merge, now) != 0)
        admin_call_end(client, &rebalance->base, -ENOMEM, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void rebalance_digests_ready(struct client *client, struct digest_set *digest_set,
                                    int status, struct kho_now now)
{
    struct rebalance *rebalance = digest_set->owner;
    if (status == KHO_EEPOCHOLD) { /* start over with the newer map */
        digest_set_stop(client, digest_set);
        admin_call_retry(client, &rebalance->base, now.mono_ns);
        return;
    }
    if (status != 0) {
        admin_call_end(client, &rebalance->base, status, now);
        return;
    }
    rebalance_count_progress(client, rebalance);
    rebalance_search_lost_values(client, rebalance, now);
}

static void rebalance_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct rebalance *rebalance = rebalance_of(base);
    uint64_t left = rebalance->base.call.deadline_ns - now.mono_ns;
    rebalance->result.epoch = client->map.epoch;
    if (client->map.partitions_rebalancing == 0) {
        admin_call_end(client, &rebalance->base, 0, now);
        return;
    }

    rebalance->digest_set.collection = KHO_ALL;
    /* The requests time out shortly before the call, so that a silent node does not prevent a
     * report about the others. */
    rebalance->digest_set.deadline_ns = now.mono_ns + left - left / 8;
    rebalance->digest_set.end = rebalance_digests_ready;
    rebalance->digest_set.owner = rebalance;

    /* If no request is sent, the callback never runs, so it is called here. */
    if (digest_set_start(client, &rebalance->digest_set, now) != 0)
        admin_call_end(client, &rebalance->base, -ENOMEM, now);
    else if (rebalance->digest_set.waiting == 0)
        rebalance_digests_ready(client, &rebalance->digest_set, 0, now);
}

/* Once the records have been counted, a timeout is not an error. Only the search for lost values is
 * then unfinished. */
static int rebalance_timeout_status(struct admin_call *base, int status)
{
    struct rebalance *rebalance = rebalance_of(base);
    return rebalance->result.partitions > 0 ? 0 : status;
}

/* A new map may have other replicas, so the search for lost values cannot continue. If the records
 * have been counted, the call ends with those counts. */
static void rebalance_map_changed(struct client *client, struct admin_call *base,
                                  struct kho_now now)
{
    struct rebalance *rebalance = rebalance_of(base);
    if (rebalance->result.partitions > 0)
        admin_call_end(client, base, 0, now);
}

static const struct admin_kind rebalance_kind = {
    .start = rebalance_start,
    .stop = rebalance_stop,
    .finish = rebalance_finish,
    .timeout_status = rebalance_timeout_status,
    .map_changed = rebalance_map_changed,
};

int client_rebalance_status(struct client *client, uint32_t deadline_ms, void *context,
                            struct kho_now now, kho_call_id *ret_call)
{
    struct rebalance *rebalance = client_allocate_zeroed(client, sizeof *rebalance);
    if (rebalance == NULL)
        return -ENOMEM;
    return admin_call_submit(client, &rebalance->base, &rebalance_kind, CLIENT_REBALANCE_STATUS,
                             deadline_ms, context, now, ret_call);
}
