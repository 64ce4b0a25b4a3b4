/* purge_find.c: finds the partitions that are candidates for a purge. Each replica reports how far
 * it has purged, and how far it could.
 *
 * All shards are queried in parallel, each for its partitions in batches. A cluster has thousands
 * of partitions, and usually few of them have old tombstones. purge.c examines only the partitions
 * found here.
 *
 * If a shard does not respond, its partitions are skipped. That is not an error. */
#include "client/repair/purge_find.h"

#include "client/repair/purge.h"

/* The combined responses of the replicas of one partition: their lowest and highest purge
 * watermark, the version counter up to which all of them could purge (`clean`), and how many have
 * responded. */
struct find_report {
    uint64_t watermark_low, watermark_high;
    uint64_t clean;
    uint32_t count;
};

/* The progress of the queries to one shard. */
struct find_shard {
    struct repair *repair;
    struct request request;
    bool requested;
    uint32_t node, shard;
    uint32_t next; /* the next partition to query */
    uint32_t partitions[KHO_TOMBSTONES_ENTRIES_MAX];
    uint32_t responded;
    uint8_t body[KHO_TOMBSTONES_ENTRIES_MAX * WIRE_TOMBSTONES_REQUEST];
};

struct purge_find {
    struct find_report *reported; /* one per partition */
    struct find_shard *parts;
    uint32_t part_count;
    uint32_t waiting;
};

void purge_find_stop(struct client *client, struct repair *repair)
{
    struct purge_find *clean = repair->clean;
    if (clean == NULL)
        return;
    for (uint32_t i = 0; i < clean->part_count; i++)
        if (clean->parts[i].requested)
            request_drop(client, &clean->parts[i].request);
    client_release(client, clean->parts);
    client_release(client, clean->reported);
    client_release(client, clean);
    repair->clean = NULL;
}

bool purge_find_is_candidate(const struct client *client, const struct repair *repair,
                             uint32_t partition)
{
    const struct find_report *reported = &repair->clean->reported[partition];
    return reported->count == client->map.width &&
           (reported->clean > reported->watermark_high ||
            reported->watermark_low < reported->watermark_high);
}

static void find_frame(struct client *client, struct request *request,
                       const struct wire_header *header, const uint8_t *body, size_t len,
                       struct kho_now now)
{
    struct find_shard *part = request->owner;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < header->count && len >= WIRE_TOMBSTONES_RESPONSE; i++) {
        struct wire_tombstones_response response;
        if (part->responded == request->count)
            return;
        wire_tombstones_response_decode(body, &response);
        struct find_report *reported =
            &part->repair->clean->reported[part->partitions[part->responded++]];
        reported->watermark_low = reported->count == 0
                                      ? response.watermark
                                      : kho_min(reported->watermark_low, response.watermark);
        reported->watermark_high = kho_max(reported->watermark_high, response.watermark);
        reported->clean = reported->count == 0 ? response.purgeable
                                               : kho_min(reported->clean, response.purgeable);
        reported->count++;
        body += WIRE_TOMBSTONES_RESPONSE;
        len -= WIRE_TOMBSTONES_RESPONSE;
    }
}

static void find_ended(struct client *client, struct request *request, int status,
                       struct kho_now now);

/* Queries the shard's next batch of partitions, if any remain. */
static void find_send(struct client *client, struct find_shard *part, struct kho_now now)
{
    struct repair *repair = part->repair;
    uint16_t count = 0;
    for (; part->next < repair->partitions && count < KHO_TOMBSTONES_ENTRIES_MAX; part->next++) {
        if (routing_shard(client, part->node, part->next) != part->shard ||
            !map_is_replica(&client->map, part->next, client->map.width, part->node))
            continue;
        struct wire_tombstones_request query = {.collection = KHO_ALL, .partition = part->next};
        wire_tombstones_request_encode(&query,
                                       part->body + (size_t)count * WIRE_TOMBSTONES_REQUEST);
        part->partitions[count++] = part->next;
    }
    if (count == 0)
        return;
    part->responded = 0;
    part->request = (struct request){
        .type = WIRE_TOMBSTONES,
        .count = count,
        .body = part->body,
        .body_len = (uint32_t)count * WIRE_TOMBSTONES_REQUEST,
        .deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS,
        .frame = find_frame,
        .end = find_ended,
        .owner = part,
    };
    part->requested = request_send(client, &part->request, part->node, part->shard, now) == 0;
    repair->clean->waiting += part->requested;
}

static void find_ended(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct find_shard *part = request->owner;
    struct repair *repair = part->repair;
    part->requested = false;
    repair->clean->waiting--;
    if (repair_failed(client, repair, status, now))
        return;
    if (status == 0)
        find_send(client, part, now);
    if (repair->clean->waiting == 0)
        repair_purge_found(client, repair, now);
}

void purge_find(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t parts = 0;
    struct map_node node;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        parts += repair->unreached[i] == 0 ? node.shards : 0;
    }
    struct purge_find *clean = client_allocate_zeroed(client, sizeof *clean);
    repair->clean = clean;
    if (clean != NULL) {
        clean->reported =
            client_allocate_zeroed(client, repair->partitions * sizeof *clean->reported);
        clean->parts = client_allocate_zeroed(client, (parts + 1u) * sizeof *clean->parts);
    }
    if (clean == NULL || clean->reported == NULL || clean->parts == NULL) {
        repair_end(client, repair, -ENOMEM);
        return;
    }
    clean->part_count = parts;
    uint32_t at = 0;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        for (uint32_t shard = 0; repair->unreached[i] == 0 && shard < node.shards; shard++) {
            struct find_shard *part = &clean->parts[at++];
            part->repair = repair;
            part->node = i;
            part->shard = shard;
            find_send(client, part, now);
        }
    }
    if (clean->waiting == 0)
        repair_purge_found(client, repair, now);
}
