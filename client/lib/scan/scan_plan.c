/* scan_plan.c: chooses the source and the partitions of a scan's next pass.
 *
 * A shard that holds the first remaining partition is chosen as the source, and reports how much of
 * the collection it holds (DIGEST). The pass covers the remaining partitions of that shard, as long
 * as their pending sets fit in the scan's memory limit.
 *
 * The pass falls back to a plain listing without pending sets if reading the log is not worthwhile,
 * because the records are large or are a small part of the shard. It also does so if one pending
 * set exceeds the memory limit, the client has a low rate limit, or no replica responds. In the
 * last case, the listing also determines the error. */
#include "client/lib/scan/scan_plan.h"

#include "client/lib/rpc/cause.h"

#define SCAN_WANTED_DIVISOR 32u /* the pass must need 1/N of a shard's records to read its log */

/* Returns the first partition that no pass has covered, or the partition count if there is none. An
 * owner decides the order, and may say that an earlier scan has covered the first ones. */
static uint32_t plan_first_unplanned(struct kho_scan *scan)
{
    struct scan_owner none = {.stride = 1}, *owner = scan->owner != NULL ? scan->owner : &none;
    bool covered = true;
    for (uint32_t remainder = 0; remainder < owner->stride; remainder++)
        for (uint32_t p = remainder; p < scan->partition_count; p += owner->stride) {
            covered &= p != owner->partition;
            scan->partitions[p].planned |= covered;
            if (!scan->partitions[p].planned)
                return owner->partition = p;
        }
    return scan->partition_count;
}

static void plan_add(struct kho_scan *scan, uint32_t partition)
{
    scan->partitions[partition].planned = true;
    scan->part.modes[partition] = LIST_MODE_INDEX;
}

static void plan_plain_listing(struct kho_scan *scan)
{
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->partitions[p].records = 0;
        if (scan->part.modes[p] != LIST_MODE_SKIP)
            scan->part.modes[p] = LIST_MODE_RECORDS;
    }
}

/* Returns true if the node is a replica of the partition, and is not still joining it. */
static bool plan_node_holds(const struct client *client, const struct kho_scan *scan, uint32_t node,
                            uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, partition, scan->replicas, nodes, &placements);
    for (uint32_t k = 0; k < count; k++)
        if (nodes[k] == node)
            return (placements.previous & replica_bit(k)) != 0;
    return false;
}

/* Adds the source's remaining partitions to the pass, as many as fit in the memory limit, but at
 * least one. Returns true if they fit, and reading the log is worthwhile for them. */
static bool plan_add_partitions(const struct client *client, struct kho_scan *scan, uint32_t node)
{
    const struct scan_source *source = &scan->source;
    uint64_t memory = 0, records = 0;
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        const struct scan_partition *partition = &scan->partitions[p];
        if (partition->planned || routing_shard(client, node, p) != source->shard ||
            !plan_node_holds(client, scan, node, p))
            continue;

        if (records > 0 && memory + pending_set_bytes(partition->records) > scan->memory_max)
            break;
        memory += pending_set_bytes(partition->records);
        records += partition->records;
        plan_add(scan, p);
    }

    /* The stream also reads the shard's other partitions, so it pays only if enough of the
     * collection's records there are wanted, and if they are small. */
    return records > 0 && memory <= scan->memory_max &&
           records >= source->records / SCAN_WANTED_DIVISOR &&
           source->bytes / SCAN_RECORD_MAX < source->records;
}

/* --- The source's response -------------------------------------------------------------------- */

static void plan_frame(struct client *client, struct request *request,
                       const struct wire_header *header, const uint8_t *body, size_t len,
                       struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    (void)client;
    (void)header;
    (void)now;
    for (size_t at = 0; len - at >= WIRE_DIGEST_ENTRY; at += WIRE_DIGEST_ENTRY) {
        struct wire_digest_entry entry;
        wire_digest_entry_decode(body + at, &entry);
        if (entry.collection != scan->part.collection || entry.partition >= scan->partition_count)
            continue;
        uint32_t records = (uint32_t)kho_min(entry.count, PENDING_SET_RECORDS_MAX);
        scan->partitions[entry.partition].records = records;
        scan->source.records += records;
        scan->source.bytes += entry.bytes;
    }
}

static void plan_responded(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    uint32_t node = (uint32_t)request->user_data;

    /* This only sets the page's timer, so the page sees the outcome of the steps below. */
    scan_wake(client, scan, now);

    /* Under a new map, the index may belong to another node. The scan stays in SCAN_PLAN, and
     * chooses again. */
    if (client->map.epoch != scan->source.epoch)
        return;

    if (status != 0 || (scan->source.records == 0 && !scan->empty_source_excluded)) {
        /* A node that reports no records may have lost its disk, so another node is tried, once. */
        scan->empty_source_excluded |= status == 0;
        scan->excluded[node] = true;
        return;
    }

    if (!plan_add_partitions(client, scan, node))
        plan_plain_listing(scan);
    scan_set_phase(scan, SCAN_INDEX);
}

/* --- Choosing a source ------------------------------------------------------------------------ */

/* Rates a node as the source for a partition; higher is better. A node in the client's zone comes
 * first. Next counts the share of the shard's partitions that remain, because a pass reads the
 * records of the others in vain. */
static uint32_t plan_rate_source(const struct client *client, const struct kho_scan *scan,
                                 uint32_t node, uint32_t partition)
{
    const struct endpoint *endpoint = client->endpoints[node];
    uint32_t held = 0, remaining = 0;
    for (uint32_t p = routing_shard(client, node, partition); p < scan->partition_count;
         p += endpoint->shards) {
        if (!plan_node_holds(client, scan, node, p))
            continue;
        held++;
        remaining += !scan->partitions[p].planned;
    }
    KHO_ASSERT(held > 0 && remaining > 0);
    return (endpoint->other_zone ? 0 : KHO_PARTITIONS_MAX) + remaining * KHO_PARTITIONS_MAX / held;
}

/* Chooses the best replica that already holds the partition. Among equals, the choice is random, to
 * spread concurrent scans. Returns -1 if all replicas are excluded. */
static int plan_choose_source(struct client *client, const struct kho_scan *scan,
                              uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, partition, scan->replicas, nodes, &placements);
    uint32_t first = (uint32_t)kho_random_below(&client->random, count);
    uint32_t best = 0;
    int source = -1;

    for (uint32_t i = 0; i < count; i++) {
        uint32_t k = (first + i) % count;

        /* During a rebalance, only the previous placement is sure to have the records. */
        if ((placements.previous & replica_bit(k)) == 0 || scan->excluded[nodes[k]])
            continue;
        uint32_t rating = plan_rate_source(client, scan, nodes[k], partition);
        if (rating >= best) {
            best = rating;
            source = nodes[k];
        }
    }
    return source;
}

static int plan_request(struct client *client, struct kho_scan *scan, uint32_t node, uint32_t shard,
                        struct kho_now now)
{
    scan->source = (struct scan_source){.incarnation = client->endpoints[node]->incarnation,
                                        .shard = shard,
                                        .epoch = client->map.epoch};

    /* Ask for the digests of the partitions from 0 up to the number at offset 8. They include the
     * counts and sizes that the plan needs. */
    memset(scan->request_body, 0, WIRE_DIGEST_REQUEST);
    kho_store32(scan->request_body, scan->part.collection);
    kho_store32(scan->request_body + 8, scan->partition_count);
    scan->request = (struct request){.type = WIRE_DIGEST,
                                     .count = 1,
                                     .body = scan->request_body,
                                     .body_len = WIRE_DIGEST_REQUEST,
                                     .deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS,
                                     .stall_ns = REQUEST_TIMEOUT_NS,
                                     .frame = plan_frame,
                                     .end = plan_responded,
                                     .owner = scan,
                                     .user_data = node};
    return request_send(client, &scan->request, node, shard, now);
}

int scan_plan(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    KHO_ASSERT(scan->phase == SCAN_PLAN && !scan_in_flight(scan));
    uint32_t first = plan_first_unplanned(scan);
    if (first == scan->partition_count) {
        scan_set_phase(scan, SCAN_DONE);
        return 0;
    }

    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->partitions[p].records = 0;
        scan->part.modes[p] = LIST_MODE_SKIP;
    }

    /* Under a low rate limit, all remaining partitions are listed. The nodes adapt the pages of a
     * listing to that limit, but not those of a stream. */
    if (own_allowance(client).is_low) {
        for (uint32_t p = 0; p < scan->partition_count; p++)
            if (!scan->partitions[p].planned)
                plan_add(scan, p);
        plan_plain_listing(scan);
        scan_set_phase(scan, SCAN_INDEX);
        return 0;
    }

    int node = plan_choose_source(client, scan, first);
    if (node >= 0)
        return plan_request(client, scan, (uint32_t)node,
                            routing_shard(client, (uint32_t)node, first), now);

    /* No source is left, so use a plain listing for this partition. If that succeeds, nodes are
     * responding again, so later passes may try all of them as sources. */
    memset(scan->excluded, 0, sizeof scan->excluded);
    plan_add(scan, first);
    plan_plain_listing(scan);
    scan_set_phase(scan, SCAN_INDEX);
    return 0;
}
