/* repair_diff.c: implements the first half of a pass, which finds damage markers and differences.
 *
 * Every reachable shard is queried for its damage markers, and then for its digests. A partition
 * needs work if its replicas' digests differ in a collection under repair, if a replica may have a
 * marker in it, or if it is being rebalanced. If the caller sets settle_ms, the digests are
 * compared several times, and a partition that once needed no work counts as equal. This filters
 * out writes that have not yet reached the last replica.
 *
 * The list of markers gives the number of partitions that each marker covers. The digests show
 * which partitions have a marker, but name only one marker per partition. If the digests do not
 * show all partitions of a marker, it is assumed to cover its whole shard. That is safe, because
 * clearing a marker that is not set has no effect. A node cannot lack records in a partition of
 * which it is not a replica, so its markers in such partitions may be cleared without any copying
 * (`proved`). */
#include "client/admin/repair/repair_diff.h"

#define DIFF_MARKERS_MAX 4096u /* maximum number of markers per node and pass */

void repair_diff_stop(struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; i < repair->marker_query_count; i++)
        request_drop(client, &repair->marker_queries[i].request);
    client_release(client, repair->marker_queries);
    repair->marker_queries = NULL;
    repair->marker_query_count = 0;
    repair->diff_count = 0;
    repair->next_diff_ns = CLIENT_NEVER;
}

/* --- Querying damage markers ------------------------------------------------------------------ */

static bool repair_marker_add(struct client *client, struct repair_node *node, uint32_t shard,
                              const struct wire_marker *reported)
{
    if (node->marker_count == node->marker_capacity) {
        uint32_t capacity = node->marker_capacity == 0 ? 8 : node->marker_capacity * 2;
        struct repair_marker *markers =
            client_grow(client, node->markers, node->marker_count * sizeof *markers,
                        capacity * sizeof *markers);
        if (markers == NULL)
            return false;
        node->markers = markers;
        node->marker_capacity = capacity;
    }
    node->markers[node->marker_count++] =
        (struct repair_marker){.shard = shard, .reported = *reported};
    return true;
}

static void repair_markers_frame(struct client *client, struct request *request,
                                 const struct wire_header *header, const uint8_t *body, size_t len,
                                 struct kho_now now)
{
    struct repair_marker_query *query =
        KHO_CONTAINER_OF(request, struct repair_marker_query, request);
    struct repair *repair = request->owner;

    /* A backfill streams only up to this commit, which was durable before the digests were taken. A
     * connection that is newer than `responded_ns` shows that the shard may have restarted
     * since. */
    query->responded_ns = now.mono_ns;
    query->durable = header->durable;

    for (uint32_t i = 0; i < header->count && len >= WIRE_MARKER_ENTRY; i++) {
        struct wire_marker reported;
        if (repair->nodes[query->node].marker_count == DIFF_MARKERS_MAX)
            return; /* the next pass handles the remaining markers */

        wire_marker_decode(body, &reported);
        if (!repair_marker_add(client, &repair->nodes[query->node], query->shard, &reported)) {
            repair->out_of_memory = true;
            return;
        }
        body += WIRE_MARKER_ENTRY;
        len -= WIRE_MARKER_ENTRY;
    }
}

int repair_markers_ended(struct repair *repair, struct request *request, int status)
{
    struct repair_marker_query *query =
        KHO_CONTAINER_OF(request, struct repair_marker_query, request);
    if (status != 0)
        repair_exclude_node(repair, query->node, status);
    return repair_await_requests(repair);
}

int repair_markers_query(struct client *client, struct repair *repair, struct kho_now now)
{
    const struct map *map = &client->map;
    uint32_t count = 0;
    repair_diff_stop(client, repair);

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        repair->nodes[i].marker_count = 0;
        count += repair->skip_reasons[i] == 0 ? node.shards : 0;
    }
    if (count == 0)
        return REPAIR_DONE;

    repair->marker_queries =
        client_allocate_zeroed(client, (size_t)count * sizeof *repair->marker_queries);
    if (repair->marker_queries == NULL)
        return -ENOMEM;
    repair->marker_query_count = count;

    uint32_t at = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        for (uint32_t shard = 0; repair->skip_reasons[i] == 0 && shard < node.shards; shard++) {
            struct repair_marker_query *query = &repair->marker_queries[at++];
            query->node = i;
            query->shard = shard;
            query->request =
                (struct request){.type = WIRE_DAMAGE_MARKERS, .frame = repair_markers_frame};
            if (repair_send(client, repair, &query->request, i, shard, now) != 0)
                return -ENOMEM;
        }
    }

    return REPAIR_PENDING;
}

/* --- Damaged partitions ----------------------------------------------------------------------- */

/* Fills the bitmap `seen` with the partitions in which the digests name this marker. Returns their
 * number. */
static uint32_t repair_marker_partitions(const struct client *client, const struct repair *repair,
                                         uint32_t node, const struct repair_marker *marker,
                                         uint8_t *seen)
{
    const struct digest_set_node *digests = &repair->digest_set.nodes[node];
    uint32_t count = 0;
    memset(seen, 0, (repair->partitions + 7) / 8);
    for (size_t i = 0; i < digests->count; i++) {
        const struct wire_digest_entry *entry = &digests->entries[i];
        if (entry->marker != marker->reported.id || entry->partition >= repair->partitions ||
            routing_shard(client, node, entry->partition) != marker->shard ||
            repair_bit(seen, entry->partition))
            continue;
        repair_bit_set(seen, entry->partition);
        count++;
    }
    return count;
}

/* Computes the partitions in which a node may be damaged, and discards its earlier proofs. `seen`
 * is scratch space for one bit per partition. */
static void repair_find_damaged_partitions(const struct client *client, struct repair *repair,
                                           uint32_t index, uint8_t *seen)
{
    struct repair_node *node = &repair->nodes[index];
    size_t bytes = (repair->partitions + 7) / 8;
    memset(node->damaged, 0, bytes);
    memset(node->proved, 0, bytes);
    memset(node->loss_accepted, 0, bytes);

    /* The digests name only one marker per partition. If they do not show all partitions of a
     * marker, it is assumed to cover its whole shard. */
    for (uint32_t i = 0; i < node->marker_count; i++) {
        const struct repair_marker *marker = &node->markers[i];
        uint32_t count = repair_marker_partitions(client, repair, index, marker, seen);
        bool all_seen = count >= marker->reported.partitions;
        for (uint32_t p = 0; p < repair->partitions; p++)
            if (repair_bit(seen, p) ||
                (!all_seen && routing_shard(client, index, p) == marker->shard))
                repair_bit_set(node->damaged, p);

        /* The latest marker decides whether the epoch must rise before any clearing (R2). */
        repair->damaged_partitions += marker->reported.partitions;
        repair->marker_epoch = kho_max(repair->marker_epoch, marker->reported.epoch);
    }

    for (uint32_t p = 0; p < repair->partitions; p++) {
        /* A marker may have been set after the node listed its markers, and then only the digests
         * show it. */
        if (digest_set_damaged(&repair->digest_set, index, p))
            repair_bit_set(node->damaged, p);

        /* A node cannot lack records in a partition of which it is no replica. */
        if (repair_bit(node->damaged, p) &&
            !map_is_replica_in_any_placement(&client->map, p, client->map.width, index))
            repair_bit_set(node->proved, p);
    }
}

/* --- Differences ------------------------------------------------------------------------------ */

bool repair_digests_empty(const struct client *client, const struct repair *repair,
                          uint32_t collection, uint32_t partition)
{
    struct map_collection c;
    map_collection(&client->map, collection, &c);
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t replica_count =
        placements_nodes(&client->map, partition, c.replicas, nodes, &placements);

    for (uint32_t k = 0; k < replica_count; k++) {
        const struct wire_digest_entry *entry =
            repair_has_digests(repair, nodes[k])
                ? digest_set_find(&repair->digest_set, nodes[k], c.id, partition)
                : NULL;
        if (entry != NULL && entry->count > 0)
            return false;
    }

    /* Digests from an earlier epoch may lack later writes, so they prove nothing. */
    return repair->digest_epoch == repair->proof_epoch;
}

bool repair_digests_differ(const struct client *client, const struct repair *repair,
                           uint32_t collection, uint32_t partition)
{
    static const struct wire_digest_entry empty_digest;
    const struct wire_digest_entry *previous = NULL;
    struct map_collection c;
    map_collection(&client->map, collection, &c);
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t replica_count =
        placements_nodes(&client->map, partition, c.replicas, nodes, &placements);

    for (uint32_t k = 0; k < replica_count; k++) {
        uint32_t node = nodes[k];
        if (!repair_has_digests(repair, node))
            continue;
        const struct wire_digest_entry *entry =
            digest_set_find(&repair->digest_set, node, c.id, partition);
        entry = entry != NULL ? entry : &empty_digest;
        if (previous != NULL && !digests_equal(previous, entry))
            return true;
        previous = entry;
    }
    return false;
}

static bool repair_partition_differs(const struct client *client, const struct repair *repair,
                                     uint32_t partition)
{
    if (!repair->all_collections) {
        int collection = map_collection_by_name(&client->map, repair->collection_name);
        return collection >= 0 &&
               repair_digests_differ(client, repair, (uint32_t)collection, partition);
    }
    for (uint32_t i = 0; i < client->map.collection_count; i++)
        if (repair_digests_differ(client, repair, i, partition))
            return true;
    return false;
}

/* Returns true if a reachable replica may have a damage marker in the partition. */
static bool repair_partition_damaged(const struct client *client, const struct repair *repair,
                                     uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t replica_count =
        placements_nodes(&client->map, partition, client->map.width, nodes, &placements);
    for (uint32_t k = 0; k < replica_count; k++)
        if (repair_bit(repair->nodes[nodes[k]].damaged, partition))
            return true;
    return false;
}

/* Returns the number of complete copies of the partition, for the collection that has the fewest. A
 * replica is complete if it is reachable, has no damage marker, and has at least as many records as
 * every other such replica. The result is 0 if all replicas with records are damaged, and
 * REPLICA_INDEXES_MAX if no reachable replica has any record. */
static uint8_t repair_count_copies(const struct client *client, const struct repair *repair,
                                   uint32_t partition)
{
    const struct digest_set *digest_set = &repair->digest_set;
    uint32_t fewest = REPLICA_INDEXES_MAX;
    for (uint32_t i = 0; i < client->map.collection_count; i++) {
        struct map_collection c;
        struct placements placements;
        uint16_t nodes[REPLICA_INDEXES_MAX];
        uint64_t max_records = 0;
        uint32_t complete = 0;
        bool has_records = false;
        map_collection(&client->map, i, &c);
        uint32_t replica_count =
            placements_nodes(&client->map, partition, c.replicas, nodes, &placements);

        for (uint32_t k = 0; k < replica_count; k++) {
            const struct wire_digest_entry *entry =
                digest_set_find(digest_set, nodes[k], c.id, partition);
            uint64_t count = entry != NULL ? entry->count : 0;
            has_records |= count > 0 && repair->skip_reasons[nodes[k]] == 0;
            if (repair->skip_reasons[nodes[k]] != 0 ||
                repair_bit(repair->nodes[nodes[k]].damaged, partition) || count < max_records)
                continue;

            /* A fuller replica shows that those counted so far are incomplete. */
            complete = count > max_records ? 1 : complete + 1;
            max_records = count;
        }

        /* An empty collection has nothing to lose, so it does not make the partition urgent. */
        fewest = has_records ? (uint32_t)kho_min(fewest, max_records > 0 ? complete : 0) : fewest;
    }
    return (uint8_t)fewest;
}

/* Voids the proof that the partition has been moved if a joining replica is now unreachable or
 * damaged. */
static void repair_check_joining(const struct client *client, struct repair *repair,
                                 uint32_t partition)
{
    const struct map *map = &client->map;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t replica_count = placements_nodes(map, partition, map->width, nodes, &placements);
    for (uint32_t k = 0; k < replica_count; k++) {
        if ((placements_joining(placements) & replica_bit(k)) == 0)
            continue;
        if (repair_has_digests(repair, nodes[k]) &&
            !digest_set_damaged(&repair->digest_set, nodes[k], partition))
            continue;
        repair->interrupted |= repair_bit(repair->moved, partition); /* it needs another pass */
        repair_bit_clear(repair->moved, partition);
    }
}

/* Sets the bits in repair->needs_work for the partitions that differ, may have a damage marker, or
 * are being rebalanced. Returns the number of partitions that differ. */
static uint32_t repair_mark_work(const struct client *client, struct repair *repair)
{
    uint32_t differing = 0;
    repair->work_count = 0;
    for (uint32_t p = 0; p < repair->partitions; p++) {
        if (repair->all_collections)
            repair_check_joining(client, repair, p);

        /* A partition that needed no work in an earlier comparison counts as equal. */
        bool differs = (repair->diff_count == 0 || repair_bit(repair->needs_work, p)) &&
                       repair_partition_differs(client, repair, p);
        differing += differs;

        repair_bit_clear(repair->needs_work, p);
        if (!differs && !repair_partition_damaged(client, repair, p) &&
            !repair_is_rebalancing(client, repair, p))
            continue;

        repair_bit_set(repair->needs_work, p);
        repair->copies[p] = repair_count_copies(client, repair, p);
        repair->work_count++;
    }
    return differing;
}

int repair_diff(struct client *client, struct repair *repair, struct kho_now now)
{
    const struct digest_set *digest_set = &repair->digest_set;
    uint8_t *seen = client_allocate_zeroed(client, (repair->partitions + 7) / 8);
    if (seen == NULL)
        return -ENOMEM;

    repair->damaged_partitions = repair->marker_epoch = 0;

    /* Digests serve as a proof only while these two are equal. The work sets `proof_epoch` again
     * when it begins. */
    repair->digest_epoch = repair->proof_epoch = client->map.epoch;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        if (repair->skip_reasons[i] == 0 && digest_set->nodes[i].status != 0)
            repair_exclude_node(repair, i, digest_set->nodes[i].status);

        /* The markers of a skipped node cannot be cleared in this pass, so they cause no work. */
        if (repair->skip_reasons[i] != 0)
            repair->nodes[i].marker_count = 0;
        repair_find_damaged_partitions(client, repair, i, seen);
    }
    client_release(client, seen);

    uint32_t differing = repair_mark_work(client, repair);

    /* A difference may only be a write in flight, so compare again after a pause. */
    if (differing > 0 && repair->settle_ns != 0 && ++repair->diff_count < REPAIR_DIFFS_MAX) {
        repair->next_diff_ns = now.mono_ns + repair->settle_ns;
        call_timer_set(client, &repair->call, repair->next_diff_ns);
        return REPAIR_PENDING;
    }

    if (repair->pass == 0) {
        /* Keep the maximum, in case a new map has restarted the first pass. */
        struct kho_repair_result *result = &repair->result;
        result->partitions_differing = (uint32_t)kho_max(result->partitions_differing, differing);
        result->markers_found = kho_max(result->markers_found, repair->damaged_partitions);
    }
    return REPAIR_DONE;
}
