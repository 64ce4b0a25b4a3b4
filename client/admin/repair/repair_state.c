/* repair_state.c: allocates the state of a repair, and derives the result from it. */
#include "client/admin/repair/repair_state.h"

void repair_free_arrays(struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; i < repair->node_count; i++) {
        client_release(client, repair->nodes[i].markers);
        client_release(client, repair->nodes[i].damaged);
        client_release(client, repair->nodes[i].proved);
        client_release(client, repair->nodes[i].loss_accepted);
    }

    client_release(client, repair->nodes);
    client_release(client, repair->skip_reasons);
    client_release(client, repair->needs_work);
    client_release(client, repair->moved);
    client_release(client, repair->unfenced);
    client_release(client, repair->lost);
    client_release(client, repair->copies);
    client_release(client, repair->backfilling);
    client_release(client, repair->backfilled);

    repair->nodes = NULL;
    repair->skip_reasons = NULL;
    repair->needs_work = NULL;
    repair->moved = repair->unfenced = NULL;
    repair->placement_hash = 0;
    repair->lost = NULL;
    repair->copies = NULL;
    repair->backfilling = NULL;
    repair->backfilled = NULL;
    repair->node_count = 0;
}

int repair_allocate_arrays(struct client *client, struct repair *repair)
{
    const struct map *map = &client->map;
    size_t bitmap_bytes = (map->partitions + 7) / 8;
    if (repair->node_count == map->node_count && repair->partitions == map->partitions)
        return 0;

    repair_free_arrays(client, repair);
    repair->nodes = client_allocate_zeroed(client, map->node_count * sizeof *repair->nodes);
    if (repair->nodes == NULL)
        return -ENOMEM;
    repair->node_count = map->node_count;
    repair->partitions = map->partitions;

    for (uint32_t i = 0; i < map->node_count; i++) {
        repair->nodes[i].damaged = client_allocate_zeroed(client, bitmap_bytes);
        repair->nodes[i].proved = client_allocate_zeroed(client, bitmap_bytes);
        repair->nodes[i].loss_accepted = client_allocate_zeroed(client, bitmap_bytes);
        if (repair->nodes[i].damaged == NULL || repair->nodes[i].proved == NULL ||
            repair->nodes[i].loss_accepted == NULL)
            return -ENOMEM;
    }

    repair->skip_reasons =
        client_allocate_zeroed(client, map->node_count * sizeof *repair->skip_reasons);
    repair->needs_work = client_allocate_zeroed(client, bitmap_bytes);
    repair->moved = client_allocate_zeroed(client, bitmap_bytes);
    repair->unfenced = client_allocate_zeroed(client, bitmap_bytes);
    repair->lost = client_allocate_zeroed(client, map->partitions * sizeof *repair->lost);
    repair->copies = client_allocate_zeroed(client, map->partitions);
    repair->backfilling = client_allocate_zeroed(client, bitmap_bytes);
    repair->backfilled = client_allocate_zeroed(client, bitmap_bytes);

    bool all = repair->backfilling != NULL && repair->backfilled != NULL &&
               repair->skip_reasons != NULL && repair->needs_work != NULL &&
               repair->moved != NULL && repair->unfenced != NULL && repair->lost != NULL &&
               repair->copies != NULL;
    return all ? 0 : -ENOMEM;
}

void repair_update_totals(const struct client *client, struct repair *repair)
{
    struct kho_repair_result *result = &repair->result;
    result->nodes_unreached = 0;
    result->records_lost = 0;
    result->epoch = client_has_map(client) ? client->map.epoch : 0;
    result->partitions_rebalancing =
        client_has_map(client) ? client->map.partitions_rebalancing : 0;
    result->partitions_rebalanced = 0;

    /* The arrays are missing before the first pass, and after a failed allocation. */
    if (repair->skip_reasons == NULL || repair->lost == NULL || repair->moved == NULL ||
        repair->unfenced == NULL)
        return;

    /* A rolled-back node does respond, and has its own result (repair_conclude_rollback()). For the
     * progress, a partition counts as rebalanced even while it awaits its fence. */
    for (uint32_t i = 0; i < repair->node_count; i++)
        result->nodes_unreached +=
            repair->skip_reasons[i] != 0 && repair->skip_reasons[i] != KHO_EROLLEDBACK;
    for (uint32_t p = 0; p < repair->partitions; p++) {
        result->records_lost += repair->lost[p];
        result->partitions_rebalanced +=
            repair_bit(repair->moved, p) || repair_bit(repair->unfenced, p);
    }
}

/* The hash covers the nodes, both placements, forced maps, purges and accepted losses. The client
 * may have missed some maps, but a node that has discarded a partition in between has a new
 * `since`.
 *
 * Collections are left out. An id is never reused, and its replica count changes only with the
 * cluster's. A new collection has no write from before the damage or the rebalance. The nodes apply
 * all other settings, the grants and the witnesses to each request themselves. */
uint64_t repair_placement_hash(const struct client *client)
{
    const struct map *map = &client->map;
    uint64_t loss_epoch = 0;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        loss_epoch = kho_max(loss_epoch, collection.loss_epoch);
    }

    const uint64_t cluster[] = {map->replicas, map->previous_width, map->term, map->watermark,
                                loss_epoch};
    uint64_t hash = XXH3_64bits(cluster, sizeof cluster);

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        const uint64_t numbers[] = {node.port, node.shards, node.state, node.since,
                                    node.readmitted};
        hash = XXH3_64bits_withSeed(numbers, sizeof numbers, hash);
        hash = XXH3_64bits_withSeed(&node.incarnation, sizeof node.incarnation, hash);
        hash = XXH3_64bits_withSeed(node.address, strlen(node.address), hash);
    }

    /* Both placements lie between these two pointers in the encoded map. */
    return XXH3_64bits_withSeed(map->table, (size_t)(map->hosts - map->table), hash);
}

const struct repair_marker_query *repair_marker_query_of(const struct repair *repair, uint32_t node,
                                                         uint32_t shard)
{
    const struct repair_marker_query *query = repair->marker_queries;
    while (query->node != node || query->shard != shard)
        query++;
    KHO_ASSERT(query < repair->marker_queries + repair->marker_query_count);
    return query;
}

int repair_send(struct client *client, struct repair *repair, struct request *request,
                uint32_t node, uint32_t shard, struct kho_now now)
{
    request->deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS;
    request->end = repair->request_end;
    request->owner = repair;
    int rc = request_send(client, request, node, shard, now);
    repair->waiting += rc == 0;
    return rc;
}

void repair_exclude_node(struct repair *repair, uint32_t node, int status)
{
    KHO_ASSERT(status != 0);
    if (repair->skip_reasons[node] == 0)
        repair->skip_reasons[node] = status;
    if (repair->phase == REPAIR_WORK)
        repair->work_error = status;
    /* A node with an outdated map is about to receive the current one, so another pass may reach
     * it. */
    repair->interrupted |= status == KHO_EBEHIND;
}

void repair_note_error(struct repair *repair, int status)
{
    bool refused = status == KHO_EFULL || status == KHO_ENOSPACE || status == KHO_EREADONLY;
    if (refused && repair->refusal == 0)
        repair->refusal = status;
    else if (status != KHO_EDAMAGED && status != KHO_EUNKNOWN) /* damage has its own result */
        repair->work_error = status;
}

int repair_final_status(const struct client *client, const struct repair *repair)
{
    if (repair->loss_unrecorded && repair->update_error != 0)
        return repair->update_error;
    if (repair->result.records_lost > 0)
        return KHO_EDAMAGED;
    if (repair->refusal != 0)
        return repair->refusal;
    if (repair->result.nodes_unreached > 0 || (repair->work_error != 0 && repair->work_count > 0))
        return KHO_EUNAVAILABLE;
    if (repair->damaged_partitions > 0 && repair->too_many_damaged)
        return KHO_EOVERLAP;
    if (repair->all_collections && client->map.partitions_rebalancing > 0)
        return repair->update_error != 0 ? repair->update_error : KHO_EREBALANCING;
    if (repair->damaged_partitions > 0)
        return repair->update_error != 0 ? repair->update_error : KHO_EDAMAGEMARKER;
    return 0;
}
