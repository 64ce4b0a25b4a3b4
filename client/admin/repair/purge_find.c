/* purge_find.c: finds the partitions that are candidates for a purge. Each replica reports how far
 * it has purged, and how far it could.
 *
 * All shards are queried in parallel, each for its partitions in batches. A cluster has thousands
 * of partitions, and usually few of them have old tombstones. purge.c examines only the partitions
 * found here.
 *
 * If a shard does not respond, its partitions are skipped. That is not an error. */
#include "client/admin/repair/purge_find.h"

/* The combined responses of the replicas of one partition: their lowest and highest purge
 * watermark, the version counter up to which all of them could purge, and how many have
 * responded. */
struct find_report {
    uint64_t watermark_low, watermark_high;
    uint64_t purgeable;
    uint32_t count;
};

/* The progress of the queries to one shard. */
struct find_shard {
    struct repair *repair;
    struct request request;
    uint32_t node, shard;
    uint32_t next; /* the next partition to query */
    uint32_t partitions[KHO_TOMBSTONES_ENTRIES_MAX];
    uint32_t responded;
    uint8_t body[KHO_TOMBSTONES_ENTRIES_MAX * WIRE_TOMBSTONES_REQUEST];
};

struct purge_find {
    struct find_report *reported; /* one per partition */
    struct find_shard *shard_queries;
    uint32_t shard_query_count;
};

void purge_find_stop(struct client *client, struct repair *repair)
{
    struct purge_find *search = repair->purge_find;
    if (search == NULL)
        return;
    for (uint32_t i = 0; i < search->shard_query_count; i++)
        request_drop(client, &search->shard_queries[i].request);
    client_release(client, search->shard_queries);
    client_release(client, search->reported);
    client_release(client, search);
    repair->purge_find = NULL;
}

uint64_t purge_counter_limit(const struct repair *repair, const struct map *map, uint64_t wall_ms)
{
    uint64_t keep_ms = map->keep_deletes_ms;
    if (keep_ms == 0 || KHO_MUTATION(purge_ignores_keep_deletes))
        return repair->purge_max;
    return kho_min(version_purge_limit(wall_ms, keep_ms), repair->purge_max);
}

bool purge_find_is_candidate(const struct client *client, const struct repair *repair,
                             uint32_t partition)
{
    const struct find_report *reported = &repair->purge_find->reported[partition];
    return reported->count == client->map.width &&
           (reported->purgeable > reported->watermark_high ||
            reported->watermark_low < reported->watermark_high);
}

static void find_frame(struct client *client, struct request *request,
                       const struct wire_header *header, const uint8_t *body, size_t len,
                       struct kho_now now)
{
    struct find_shard *shard_query = KHO_CONTAINER_OF(request, struct find_shard, request);

    /* The earlier of the two clocks decides, so that one fast clock cannot shorten keep_deletes_s
     * (R15.5). */
    uint64_t limit = purge_counter_limit(shard_query->repair, &client->map,
                                         kho_min(header->wall_ms, now.wall_ms));

    for (uint32_t i = 0; i < header->count && len >= WIRE_TOMBSTONES_RESPONSE; i++) {
        struct wire_tombstones_response response;
        if (shard_query->responded == request->count)
            return;
        wire_tombstones_response_decode(body, &response);
        response.purgeable = kho_min(response.purgeable, limit);

        /* A partition can be purged only as far as all its replicas allow. The lowest and the
         * highest watermark show whether one of them has missed a purge. */
        struct find_report *reported =
            &shard_query->repair->purge_find
                 ->reported[shard_query->partitions[shard_query->responded++]];
        reported->watermark_low = reported->count == 0
                                      ? response.watermark
                                      : kho_min(reported->watermark_low, response.watermark);
        reported->watermark_high = kho_max(reported->watermark_high, response.watermark);
        reported->purgeable = reported->count == 0
                                  ? response.purgeable
                                  : kho_min(reported->purgeable, response.purgeable);
        reported->count++;

        body += WIRE_TOMBSTONES_RESPONSE;
        len -= WIRE_TOMBSTONES_RESPONSE;
    }
}

/* Queries the shard's next batch of partitions, if any remain. */
static void find_send(struct client *client, struct find_shard *shard_query, struct kho_now now)
{
    struct repair *repair = shard_query->repair;
    uint16_t count = 0;
    for (; shard_query->next < repair->partitions && count < KHO_TOMBSTONES_ENTRIES_MAX;
         shard_query->next++) {
        if (routing_shard(client, shard_query->node, shard_query->next) != shard_query->shard ||
            !map_is_replica(&client->map, shard_query->next, client->map.width, shard_query->node))
            continue;

        struct wire_tombstones_request query = {.collection = KHO_ALL,
                                                .partition = shard_query->next};
        wire_tombstones_request_encode(&query,
                                       shard_query->body + (size_t)count * WIRE_TOMBSTONES_REQUEST);
        shard_query->partitions[count++] = shard_query->next;
    }
    if (count == 0)
        return;

    /* If the request cannot be sent, its partitions lack a report, and are no candidates. */
    shard_query->responded = 0;
    shard_query->request = (struct request){
        .type = WIRE_TOMBSTONES,
        .count = count,
        .body = shard_query->body,
        .body_len = (uint32_t)count * WIRE_TOMBSTONES_REQUEST,
        .frame = find_frame,
    };
    (void)repair_send(client, repair, &shard_query->request, shard_query->node, shard_query->shard,
                      now);
}

int purge_find_request_ended(struct client *client, struct request *request, int status,
                             struct kho_now now)
{
    if (status == 0)
        find_send(client, KHO_CONTAINER_OF(request, struct find_shard, request), now);
    return repair_await_requests(request->owner);
}

int purge_find(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t shard_count = 0;
    struct map_node node;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        shard_count += repair->skip_reasons[i] == 0 ? node.shards : 0;
    }

    /* The extra query avoids an allocation of zero bytes. After a failure, purge_find_stop() frees
     * what was allocated. */
    struct purge_find *search = client_allocate_zeroed(client, sizeof *search);
    repair->purge_find = search;
    if (search != NULL) {
        search->reported =
            client_allocate_zeroed(client, repair->partitions * sizeof *search->reported);
        search->shard_queries =
            client_allocate_zeroed(client, (shard_count + 1u) * sizeof *search->shard_queries);
    }
    if (search == NULL || search->reported == NULL || search->shard_queries == NULL)
        return -ENOMEM;
    search->shard_query_count = shard_count;

    uint32_t at = 0;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        for (uint32_t shard = 0; repair->skip_reasons[i] == 0 && shard < node.shards; shard++) {
            struct find_shard *shard_query = &search->shard_queries[at++];
            shard_query->repair = repair;
            shard_query->node = i;
            shard_query->shard = shard;
            find_send(client, shard_query, now);
        }
    }

    return repair_await_requests(repair);
}
