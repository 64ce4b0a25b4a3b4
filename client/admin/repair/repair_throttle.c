/* repair_throttle.c: tells the throttle which work is urgent and which shards are quiet, and sets
 * the timer for the steps that must wait. */
#include "client/admin/repair/repair_throttle.h"

bool repair_restores(const struct client *client, const struct repair *repair, uint32_t partition)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count =
        placements_nodes(&client->map, partition, client->map.width, nodes, &placements);
    for (uint32_t k = 0; k < count; k++)
        if ((placements.previous & replica_bit(k)) != 0 &&
            (!repair_has_digests(repair, nodes[k]) ||
             repair_bit(repair->nodes[nodes[k]].damaged, partition)))
            return true;
    return !map_is_rebalancing(&client->map, partition);
}

struct throttle_shard *repair_shard(const struct client *client, struct repair *repair,
                                    uint32_t node, uint32_t shard)
{
    KHO_ASSERT(shard < KHO_COUNT_OF(repair->nodes[node].shards));
    const struct session *session = client->endpoints[node]->sessions[shard];
    struct throttle_shard *state = &repair->nodes[node].shards[shard];
    state->quiet = session != NULL && session->quiet;
    return state;
}

bool repair_step_begin(struct client *client, struct repair *repair, struct throttle_step *step,
                       struct kho_now now)
{
    uint64_t ready_ns = throttle_ready_ns(&repair->throttle, step);
    if (ready_ns > now.mono_ns) {
        repair_resume_at(client, repair, ready_ns);
        return false;
    }
    throttle_end(step, now.mono_ns);
    throttle_begin(step, now.mono_ns);
    return true;
}

void repair_resume_at(struct client *client, struct repair *repair, uint64_t at_ns)
{
    repair->resume_ns = kho_min(repair->resume_ns, at_ns);
    call_timer_set(client, &repair->call, kho_min(repair->call.timer_ns, at_ns));
}
