/* repair_clear.c: handles the replicas that a pass has proved to have all records. It gives them
 * the promises of the other replicas, and then clears their damage markers.
 *
 * A replica with all records is not complete yet. It must also refuse the ballots that the other
 * replicas have promised to refuse (R8). That holds even for an empty partition, and whether a
 * listing or the digests gave the proof. The proved replicas are therefore fenced with the highest
 * promise of their partitions (fence.h). If a replica that the pass relied on has failed since, the
 * proofs of its partitions are void, and the next pass repeats them.
 *
 * The requests that clear markers go to the nodes in parallel, and cover up to 1,024 partitions
 * each.
 *
 * The repair does not know exactly which partitions a marker covers, because a digest names only
 * one of a partition's markers. The repair therefore requests the clearing of each marker in all
 * partitions of its shard in which the node is proved complete (repair.c). If the marker is not set
 * there, the node returns -ENOENT, which is not a failure. KHO_EDAMAGEMARKER means that the marker
 * was set in the current epoch and cannot be cleared yet. The next pass raises the epoch and tries
 * again. */
#include "client/admin/repair/repair_clear.h"

#define CLEAR_PARTITIONS_MAX 1024u

void repair_clear_stop(struct client *client, struct repair *repair)
{
    fence_stop(client, &repair->fence);
    for (uint32_t i = 0; i < repair->node_count; i++) {
        struct repair_node *node = &repair->nodes[i];
        request_drop(client, &node->request);
        client_release(client, node->body);
        node->body = NULL;
    }
}

/* --- Clearing markers ------------------------------------------------------------------------- */

static void clear_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct repair_node *node = KHO_CONTAINER_OF(request, struct repair_node, request);
    struct repair *repair = request->owner;
    (void)client;
    (void)now;

    for (uint32_t i = 0; i < header->count && i < request->count && len >= WIRE_STATUS_RESPONSE;
         i++) {
        const uint8_t *query = node->body + (size_t)i * WIRE_MARKER_CLEAR_REQUEST;
        int status = (int32_t)kho_load32(body);
        if (status > 0)
            status = KHO_EMALFORMED;

        /* Offset 12 of the request's entry says whether a loss was accepted (clear_encode()). */
        repair->result.markers_cleared += status == 0;
        repair->result.markers_accepted += status == 0 && kho_load32(query + 12) != 0;

        /* A marker that is not set in this partition, or is too recent, is no failure of the
         * node. */
        if (status != 0 && status != -ENOENT && status != KHO_EDAMAGEMARKER && repair->refusal == 0)
            repair->refusal = status;

        body += WIRE_STATUS_RESPONSE;
        len -= WIRE_STATUS_RESPONSE;
    }
}

/* Returns true if the pass may ask to clear the marker, which must be older than all listings of
 * the pass (R2). While the epoch is still `proof_epoch`, the node checks that. In a later epoch,
 * the client does, and the connection must not have broken, because a restarted shard may have
 * reused the marker's id. */
static bool clear_is_allowed(const struct client *client, const struct repair *repair,
                             uint32_t node, const struct repair_marker *marker)
{
    if (client->map.epoch == repair->proof_epoch || KHO_MUTATION(proof_outlives_restart))
        return true;
    const struct session *session = client->endpoints[node]->sessions[marker->shard];
    return marker->reported.epoch < repair->proof_epoch && session != NULL &&
           session->state_since_ns <=
               repair_marker_query_of(repair, node, marker->shard)->responded_ns;
}

/* Encodes the node's next request, which goes to one shard. Returns the number of entries. */
static uint32_t clear_encode(const struct client *client, const struct repair *repair,
                             uint32_t index, struct repair_node *node, uint32_t *ret_shard)
{
    uint32_t count = 0;
    for (; node->clear_marker < node->marker_count;
         node->clear_marker++, node->clear_partition = 0) {
        const struct repair_marker *marker = &node->markers[node->clear_marker];
        if (count > 0)
            return count; /* one marker per request; the next may be on another shard */
        if (!clear_is_allowed(client, repair, index, marker))
            continue;

        *ret_shard = marker->shard;
        while (node->clear_partition < repair->partitions && count < CLEAR_PARTITIONS_MAX) {
            uint32_t partition = node->clear_partition++;
            if (!repair_bit(node->proved, partition) ||
                routing_shard(client, index, partition) != marker->shard)
                continue;
            KHO_ASSERT(repair->accept_loss || !repair_bit(node->loss_accepted, partition));
            uint8_t *to = node->body + (size_t)count++ * WIRE_MARKER_CLEAR_REQUEST;
            kho_store64(to, marker->reported.id);
            kho_store32(to + 8, partition);
            kho_store32(to + 12, repair_bit(node->loss_accepted, partition));
        }

        /* The request is full. The next one continues with the same marker. */
        if (count == CLEAR_PARTITIONS_MAX)
            return count;
    }
    return count;
}

/* Sends the node's next request, if it needs one. Returns 0 or -ENOMEM. */
static int clear_send(struct client *client, struct repair *repair, uint32_t index,
                      struct kho_now now)
{
    struct repair_node *node = &repair->nodes[index];
    KHO_ASSERT(index < repair->node_count);
    /* The promises have been passed on, and the node has not failed since its proof (R8.9). */
    KHO_ASSERT(repair->phase == REPAIR_CLEAR && repair->skip_reasons[index] == 0);

    uint32_t shard = 0;
    node->body = client_allocate(client, (size_t)CLEAR_PARTITIONS_MAX * WIRE_MARKER_CLEAR_REQUEST);
    if (node->body == NULL)
        return -ENOMEM;

    uint32_t count = clear_encode(client, repair, index, node, &shard);
    if (count == 0) {
        client_release(client, node->body);
        node->body = NULL;
        return 0;
    }

    node->request = (struct request){
        .type = WIRE_MARKER_CLEAR,
        .count = (uint16_t)count,
        .body = node->body,
        .body_len = count * WIRE_MARKER_CLEAR_REQUEST,
        .frame = clear_frame,
    };
    return repair_send(client, repair, &node->request, index, shard, now);
}

int repair_clear_request_ended(struct client *client, struct request *request, int status,
                               struct kho_now now)
{
    struct repair_node *node = KHO_CONTAINER_OF(request, struct repair_node, request);
    struct repair *repair = request->owner;
    uint32_t index = (uint32_t)(node - repair->nodes);
    client_release(client, node->body);
    node->body = NULL;
    if (status != 0)
        repair_exclude_node(repair, index, status);
    else if (clear_send(client, repair, index, now) != 0)
        return -ENOMEM;
    return repair_await_requests(repair);
}

int repair_clear(struct client *client, struct repair *repair, struct kho_now now)
{
    for (uint32_t i = 0; i < repair->node_count; i++) {
        repair->nodes[i].clear_marker = repair->nodes[i].clear_partition = 0;
        if (repair->skip_reasons[i] == 0 && repair->nodes[i].marker_count > 0 &&
            clear_send(client, repair, i, now) != 0)
            return -ENOMEM;
    }
    return repair_await_requests(repair);
}

/* --- Copying promises to repaired replicas ---------------------------------------------------- */

/* Returns true if the node returned its digests in this pass, but has failed since. */
static bool node_failed_in_pass(const struct repair *repair, uint32_t node)
{
    return repair->digest_set.nodes[node].status == 0 && repair->skip_reasons[node] != 0;
}

/* After the promises were copied, confirms the partition's repair, unless a replica has failed. */
static void partition_fenced(const struct client *client, struct repair *repair, uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count =
        placements_nodes(&client->map, partition, client->map.width, nodes, &placements);
    bool failed = false, moved = repair_bit(repair->unfenced, partition);
    KHO_ASSERT(repair->phase == REPAIR_FENCE);

    /* A replica that has failed may not have reported or received the promises, so the partition's
     * proofs are void (R8.9). */
    for (uint32_t k = 0; k < count; k++)
        failed |= node_failed_in_pass(repair, nodes[k]);
    for (uint32_t k = 0; k < count && failed; k++) {
        /* A voided proof needs another pass, even if this one has copied nothing. */
        repair->interrupted |= moved || repair_bit(repair->nodes[nodes[k]].proved, partition);
        repair_bit_clear(repair->nodes[nodes[k]].proved, partition);
    }

    /* `unfenced` has the partitions whose new replicas have all records. They count as moved only
     * now that those replicas have the promises too. */
    if (moved && !failed)
        repair_bit_set(repair->moved, partition);
    repair_bit_clear(repair->unfenced, partition);
}

void repair_confirm_proofs(const struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; i < repair->node_count; i++)
        if (node_failed_in_pass(repair, i))
            repair_note_error(repair, repair->skip_reasons[i]);
    for (uint32_t p = 0; p < repair->partitions; p++)
        partition_fenced(client, repair, p);
}

replica_mask_t repair_fence_targets(const struct fence *fence, uint32_t partition,
                                    const uint16_t *nodes, struct placements placements)
{
    const struct repair *repair = fence->owner;
    replica_mask_t targets = repair_bit(repair->unfenced, partition) ? placements.current : 0;
    for (uint32_t k = 0; k < replica_mask_count(placements_all(placements)); k++)
        if (repair_bit(repair->nodes[nodes[k]].proved, partition) &&
            !KHO_MUTATION(marker_cleared_without_fence))
            targets |= replica_bit(k);
    return targets;
}
