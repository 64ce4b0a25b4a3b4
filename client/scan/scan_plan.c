/* scan_plan.c: which partitions the next pass of a scan has, and from whom.
 *
 * Happy path: a replica of the first partition that is left tells how much it has of the collection
 * (DIGEST). The pass gets the partitions of that shard that are left, as far as their rosters fit
 * in the scan's memory.
 *
 * Where a sweep over the log wouldn't pay (large records, a small part of the shard), where the
 * node is too old for it, or where no replica answers, the pass has no rosters: it is a plain
 * listing, which also finds out what is wrong. */
#include "client/scan/scan_plan.h"

#define SCAN_RECORD_MAX 4096u /* on average: larger ones are read by themselves as fast */
#define SCAN_SHARE      32u   /* of a shard's records, a pass wants one in so many at least */

/* The first partition that no pass has had; their count if there is none. */
static uint32_t plan_first(const struct kho_scan *scan)
{
    uint32_t p = 0;
    while (p < scan->partition_count && scan->partitions[p].planned)
        p++;
    return p;
}

static void plan_add(struct kho_scan *scan, uint32_t partition)
{
    scan->partitions[partition].planned = true;
    scan->part.ways[partition] = LIST_WAY_INDEX;
}

static void plan_without_rosters(struct kho_scan *scan)
{
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->partitions[p].records = 0;
        if (scan->part.ways[p] != LIST_WAY_NOT)
            scan->part.ways[p] = LIST_WAY_RECORDS;
    }
}

/* The node is a replica of the partition, and not just becoming one. */
static bool plan_has(const struct client *client, const struct kho_scan *scan, uint32_t node,
                     uint32_t partition)
{
    uint16_t nodes[COLUMNS_MAX];
    struct layouts layouts;
    uint32_t count = layouts_nodes(&client->map, partition, scan->replicas, nodes, &layouts);
    for (uint32_t k = 0; k < count; k++)
        if (nodes[k] == node)
            return (layouts.before & column_bit(k)) != 0;
    return false;
}

/* Adds partitions of the source, one at least. Returns whether they are worth a sweep. */
static bool plan_partitions(const struct client *client, struct kho_scan *scan, uint32_t node)
{
    const struct scan_source *source = &scan->source;
    uint64_t memory = 0, records = 0;
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        const struct scan_partition *partition = &scan->partitions[p];
        if (partition->planned || route_shard(client, node, p) != source->shard ||
            !plan_has(client, scan, node, p))
            continue;
        if (records > 0 && memory + roster_bytes(partition->records) > scan->memory_max)
            break;
        memory += roster_bytes(partition->records);
        records += partition->records;
        plan_add(scan, p);
    }
    return records > 0 && memory <= scan->memory_max && records >= source->records / SCAN_SHARE &&
           source->bytes / SCAN_RECORD_MAX < source->records;
}

/* --- The source's answer ---------------------------------------------------------------------- */

static void plan_frame(struct client *client, struct request *request, const struct wire_head *head,
                       const uint8_t *body, size_t len, struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    (void)client;
    (void)head;
    (void)now;
    for (size_t at = 0; len - at >= WIRE_DIGEST_ENTRY; at += WIRE_DIGEST_ENTRY) {
        struct wire_digest_entry entry;
        wire_digest_entry_decode(body + at, &entry);
        if (entry.collection != scan->part.collection || entry.partition >= scan->partition_count)
            continue;
        uint32_t records = (uint32_t)kho_min(entry.count, ROSTER_RECORDS_MAX);
        scan->partitions[entry.partition].records = records;
        scan->source.records += records;
        scan->source.bytes += entry.bytes;
    }
}

static void plan_answered(struct client *client, struct request *request, int status,
                          struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    uint32_t node = (uint32_t)request->tag;
    scan_wake(client, scan, now);
    if (client->map.epoch != scan->source.epoch)
        return;
    if (status != 0 || (scan->source.records == 0 && !scan->met_empty)) {
        scan->met_empty |= status == 0; /* it may have a new disk */
        scan->shunned[node] = true;
        return;
    }
    const struct session *session = route_session(client, node, scan->source.shard, now);
    bool able = session != NULL && (session->hello.features & KHO_FEATURE_SCAN) != 0;
    if (!plan_partitions(client, scan, node) || !able)
        plan_without_rosters(scan);
    scan_move(scan, SCAN_ENTER);
}

/* --- Asking ----------------------------------------------------------------------------------- */

/* A replica that has the partition already, of the client's zone if one is; else any, so that
 * scans at the same time tend to different ones. -1: all are shunned. */
static int plan_source(struct client *client, const struct kho_scan *scan, uint32_t partition)
{
    uint16_t nodes[COLUMNS_MAX];
    struct layouts layouts;
    uint32_t count = layouts_nodes(&client->map, partition, scan->replicas, nodes, &layouts);
    uint32_t first = (uint32_t)kho_random_below(&client->random, count);
    int source = -1;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t k = (first + i) % count;
        if ((layouts.before & column_bit(k)) != 0 && !scan->shunned[nodes[k]] &&
            (source < 0 || !client->remotes[nodes[k]]->far))
            source = nodes[k];
    }
    return source;
}

static int plan_ask(struct client *client, struct kho_scan *scan, uint32_t node, uint32_t shard,
                    struct kho_now now)
{
    scan->source = (struct scan_source){.incarnation = client->remotes[node]->incarnation,
                                        .shard = shard,
                                        .epoch = client->map.epoch};
    memset(scan->ask, 0, WIRE_DIGEST_ASK);
    kho_store32(scan->ask, scan->part.collection);
    kho_store32(scan->ask + 8, scan->partition_count);
    scan->request = (struct request){.type = WIRE_DIGEST,
                                     .count = 1,
                                     .body = scan->ask,
                                     .body_len = WIRE_DIGEST_ASK,
                                     .deadline_ns = now.mono_ns + SCAN_ASK_NS,
                                     .frame = plan_frame,
                                     .end = plan_answered,
                                     .owner = scan,
                                     .tag = node};
    return request_send(client, &scan->request, node, shard, now);
}

int scan_plan(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    uint32_t first = plan_first(scan);
    if (first == scan->partition_count) {
        scan_move(scan, SCAN_DONE);
        return 0;
    }
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->partitions[p].records = 0;
        scan->part.ways[p] = LIST_WAY_NOT;
    }
    int node = plan_source(client, scan, first);
    if (node >= 0)
        return plan_ask(client, scan, (uint32_t)node, route_shard(client, (uint32_t)node, first),
                        now);
    /* Once this partition could be listed, nodes answer again. */
    memset(scan->shunned, 0, sizeof scan->shunned);
    plan_add(scan, first);
    plan_without_rosters(scan);
    scan_move(scan, SCAN_ENTER);
    return 0;
}
