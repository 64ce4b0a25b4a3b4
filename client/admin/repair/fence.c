/* fence.c: sends two rounds of FENCE requests, with one request per shard and round.
 *
 * The first round asks all replicas of the partitions with targets for their highest promise. The
 * second raises all promises of each target to the highest of the replicas that share such a
 * partition with it. A promise that is higher than necessary only makes some writers draw a new
 * ballot.
 *
 * A node fails if one of its shards does, and then gets no further request. The others continue. */
#include "client/admin/repair/fence.h"

struct fence_shard {
    struct fence *fence;
    struct request request;
    bool wanted;       /* the shard gets a request in the current round */
    bool responded;    /* the shard has sent a valid response to `request` */
    uint64_t reported; /* the shard's highest promise */
    uint64_t counter;  /* the version counter for it to promise; 0 in the first round */
    uint8_t body[WIRE_FENCE_BODY];
};

void fence_stop(struct client *client, struct fence *fence)
{
    for (uint32_t i = 0; i < fence->shard_count; i++)
        request_drop(client, &fence->shards[i].request);
    client_release(client, fence->shards);
    fence->shards = NULL;
    fence->shard_count = fence->waiting = 0;
}

static void fence_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct fence_shard *shard = request->owner;
    (void)client;
    (void)now;
    shard->responded =
        header->count == 1 && len == WIRE_FENCE_BODY && kho_load64(body) <= KHO_COUNTER_MAX;
    if (shard->responded)
        shard->reported = kho_load64(body);
}

static int fence_send_round(struct client *client, struct fence *fence, struct kho_now now);

static void fence_request_ended(struct client *client, struct request *request, int status,
                                struct kho_now now)
{
    const struct fence_shard *shard = request->owner;
    struct fence *fence = shard->fence;

    /* Of a request's errors, only that of a newer map ends the whole fence. Any other error fails
     * the node, whose index is in `user_data`. */
    int rc = status == KHO_EEPOCHOLD ? status : 0;
    if (status == 0 && !shard->responded)
        status = KHO_EMALFORMED;
    if (status != 0 && rc == 0)
        fence->statuses[request->user_data] = status;

    /* The second round needs the highest promise of each partition, so it waits for the whole first
     * round. */
    if (--fence->waiting == 0 && rc == 0 && !fence->raising) {
        fence->raising = true;
        rc = fence_send_round(client, fence, now);
    }

    if (rc == 0 && fence->waiting > 0)
        return;
    fence_stop(client, fence);
    fence->end(client, fence, rc, now);
}

/* Selects which of this partition's shards get a request in the current round. */
static void fence_plan_partition(const struct client *client, struct fence *fence,
                                 uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct fence_shard *shards[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count =
        placements_nodes(&client->map, partition, client->map.width, nodes, &placements);
    replica_mask_t targets = fence->targets(fence, partition, nodes, placements);
    uint64_t highest = 0;
    if (targets == 0)
        return;

    /* In the first round, no shard has reported yet, so `highest` is 0 and the requests raise
     * nothing. */
    for (uint32_t k = 0; k < count; k++) {
        uint32_t shard = routing_shard(client, nodes[k], partition);
        shards[k] = &fence->shards[nodes[k] * fence->shards_per_node + shard];
        highest = kho_max(highest, shards[k]->reported);
    }

    /* One request covers all partitions of a shard, so it carries the highest counter that any of
     * them needs. */
    for (uint32_t k = 0; k < count; k++) {
        if (fence->raising && (targets & replica_bit(k)) == 0)
            continue;
        shards[k]->wanted = true;
        shards[k]->counter = kho_max(shards[k]->counter, highest);
    }
}

/* Sends the requests of the current round. Returns 0 or -ENOMEM. */
static int fence_send_round(struct client *client, struct fence *fence, struct kho_now now)
{
    for (uint32_t p = 0; p < client->map.partitions; p++)
        fence_plan_partition(client, fence, p);

    for (uint32_t i = 0; i < fence->shard_count; i++) {
        struct fence_shard *shard = &fence->shards[i];
        uint32_t node = i / fence->shards_per_node;
        if (!shard->wanted || fence->statuses[node] != 0)
            continue;

        kho_store64(shard->body, shard->counter);
        shard->fence = fence;
        shard->wanted = shard->responded = false;
        shard->request = (struct request){.type = WIRE_FENCE,
                                          .count = 1,
                                          .body = shard->body,
                                          .body_len = WIRE_FENCE_BODY,
                                          .deadline_ns = now.mono_ns + fence->timeout_ns,
                                          .frame = fence_frame,
                                          .end = fence_request_ended,
                                          .owner = shard,
                                          .user_data = node};

        if (request_send(client, &shard->request, node, i % fence->shards_per_node, now) != 0)
            return -ENOMEM;
        fence->waiting++;
    }
    return 0;
}

int fence_start(struct client *client, struct fence *fence, struct kho_now now)
{
    KHO_ASSERT(fence->shards == NULL);
    fence->shards_per_node = 1;
    for (uint32_t node = 0; node < client->map.node_count; node++)
        fence->shards_per_node =
            (uint32_t)kho_max(fence->shards_per_node, client->endpoints[node]->shards);
    uint32_t count = client->map.node_count * fence->shards_per_node;
    fence->shards = client_allocate_zeroed(client, (size_t)count * sizeof *fence->shards);
    if (fence->shards == NULL)
        return -ENOMEM;

    fence->shard_count = count;
    fence->raising = false;

    int rc = fence_send_round(client, fence, now);
    if (rc == 0 && fence->waiting > 0)
        return 1;
    fence_stop(client, fence);
    return rc;
}
