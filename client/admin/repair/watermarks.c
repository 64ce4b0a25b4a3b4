/* watermarks.c: sends each replica one PROBE for a fingerprint that need not exist. Besides the
 * state of the key, the response contains the partition's purge watermark and purge generation. */
#include "client/admin/repair/watermarks.h"

void watermarks_stop(struct client *client, struct watermarks *watermarks)
{
    for (uint32_t k = 0; k < watermarks->replicas; k++) {
        if (watermarks->per_replica[k].requested)
            request_drop(client, &watermarks->per_replica[k].request);
        watermarks->per_replica[k].requested = false;
    }
}

static void watermarks_frame(struct client *client, struct request *request,
                             const struct wire_header *header, const uint8_t *body, size_t len,
                             struct kho_now now)
{
    struct watermarks_replica *replica = request->owner;
    struct wire_probe_response response;
    (void)client;
    (void)now;
    if (header->count != 1 || len != WIRE_PROBE_RESPONSE)
        return; /* a malformed response counts as no response */
    wire_probe_response_decode(body, &response);

    struct reconcile_watermarks *result = &replica->watermarks->result;
    uint32_t k = (uint32_t)(replica - replica->watermarks->per_replica);
    result->per_replica[k].watermark = response.watermark;
    result->per_replica[k].purge_generation = response.purge_generation;
    result->reported |= replica_bit(k);
}

static void watermarks_ended(struct client *client, struct request *request, int status,
                             struct kho_now now)
{
    struct watermarks_replica *replica = request->owner;
    struct watermarks *watermarks = replica->watermarks;
    bool waiting = false;
    replica->requested = false;
    for (uint32_t k = 0; k < watermarks->replicas; k++)
        waiting |= watermarks->per_replica[k].requested;
    if (status == KHO_EEPOCHOLD) {
        watermarks_stop(client, watermarks);
        watermarks->end(client, watermarks, status, now);
    } else if (!waiting) {
        watermarks->end(client, watermarks, 0, now);
    }
}

int watermarks_start(struct client *client, struct watermarks *watermarks, struct kho_now now)
{
    KHO_ASSERT(watermarks->query != 0);

    /* The response to any PROBE has the partition's watermark and purge generation, so the key does
     * not matter. */
    const struct wire_probe_request query = {.collection = watermarks->collection,
                                             .partition = watermarks->partition};
    watermarks->result = (struct reconcile_watermarks){};

    for (uint32_t k = 0; k < watermarks->replicas; k++) {
        struct watermarks_replica *replica = &watermarks->per_replica[k];
        if ((watermarks->query & replica_bit(k)) == 0)
            continue;

        wire_probe_request_encode(&query, replica->body);
        replica->watermarks = watermarks;
        replica->request = (struct request){
            .type = WIRE_PROBE,
            .count = 1,
            .body = replica->body,
            .body_len = WIRE_PROBE_REQUEST,
            .deadline_ns = watermarks->deadline_ns,
            .frame = watermarks_frame,
            .end = watermarks_ended,
            .owner = replica,
        };

        uint32_t shard = routing_shard(client, watermarks->nodes[k], watermarks->partition);
        if (request_send(client, &replica->request, watermarks->nodes[k], shard, now) != 0) {
            watermarks_stop(client, watermarks);
            return -ENOMEM;
        }
        replica->requested = true;
    }
    return 0;
}
