/* repair_throttle.c: measures how busy the nodes are, and resumes work that the throttle has paused
 * (throttle.h).
 *
 * The measurement is an empty PROBE. It waits in the same queues as application requests, but needs
 * no work on the node, so its latency shows how long those requests wait. The shards of all
 * reachable nodes are probed round-robin, one at a time. */
#include "client/lib/repair/repair_throttle.h"

#include "client/lib/reconcile/reconcile_copy.h"
#include "client/lib/repair/repair_backfill.h"

void repair_throttle_stop(struct client *client, struct repair *repair)
{
    if (repair->probing)
        request_drop(client, &repair->probe);
    repair->probing = false;
}

/* Tells the throttle if the repair is listing or copying now, or was at the last check. */
static void report_work(struct repair *repair, struct kho_now now)
{
    bool working = repair_backfill_in_flight(repair);
    for (uint32_t i = 0; i < REPAIR_UNITS_THROTTLED; i++)
        working |= repair->units[i].active && !repair->units[i].reconcile.paused;
    if (working || repair->was_working)
        throttle_note_work(&repair->throttle, now);
    repair->was_working = working;
}

static void probe_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct repair *repair = request->owner;
    (void)client;
    (void)body;
    (void)len;
    if ((header->flags & KHO_FRAME_QUIET) == 0)
        throttle_note_traffic(&repair->throttle, now);
}

static void probe_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct repair *repair = request->owner;
    (void)client;
    repair->probing = false;
    report_work(repair, now);
    if (status == 0 && repair->probe_node < repair->node_count)
        throttle_note_latency(&repair->throttle, &repair->nodes[repair->probe_node].best_latency_ns,
                              now.mono_ns - repair->probe_ns, now);
}

/* Selects the next shard to probe, round-robin. repair->probe_shard is an index among the shards of
 * all reachable nodes. Returns false if no node is reachable. */
static bool probe_next(const struct client *client, struct repair *repair, uint32_t *ret_node,
                       uint32_t *ret_shard)
{
    uint32_t shard_count = 0, at = 0;
    struct map_node node;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        shard_count += repair->skip_reasons[i] == 0 ? node.shards : 0;
    }
    if (shard_count == 0)
        return false;
    repair->probe_shard = (repair->probe_shard + 1) % shard_count;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        uint32_t shards = repair->skip_reasons[i] == 0 ? node.shards : 0;
        if (repair->probe_shard < at + shards) {
            *ret_node = i;
            *ret_shard = repair->probe_shard - at;
            return true;
        }
        at += shards;
    }
    return false;
}

static void probe_send(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t node, shard;
    if (repair->probing || now.mono_ns - repair->throttle.probed_ns < THROTTLE_PROBE_NS ||
        repair->node_count != client->map.node_count || !probe_next(client, repair, &node, &shard))
        return;
    repair->probe = (struct request){.type = WIRE_PROBE,
                                     .deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS,
                                     .frame = probe_frame,
                                     .end = probe_ended,
                                     .owner = repair};
    repair->probe_node = node;
    repair->throttle.probed_ns = repair->probe_ns = now.mono_ns;
    repair->probing = request_send(client, &repair->probe, node, shard, now) == 0;
}

uint64_t repair_throttle(struct client *client, struct repair *repair, struct kho_now now)
{
    bool backfilling = repair->phase == REPAIR_BACKFILL;
    if ((repair->phase != REPAIR_WORK && !backfilling) || repair->throttle.max_rate == 0)
        return CLIENT_NEVER;
    probe_send(client, repair, now);
    if (backfilling && throttle_allows(&repair->throttle, now))
        repair_backfill(client, repair, now);
    bool waits = repair->phase == REPAIR_BACKFILL;
    for (uint32_t i = 0; i < REPAIR_UNITS_THROTTLED && repair->phase == REPAIR_WORK; i++) {
        struct repair_unit *unit = &repair->units[i];
        if (unit->active && unit->reconcile.paused && throttle_allows(&repair->throttle, now))
            reconcile_resume(client, &unit->reconcile, now.mono_ns + REPAIR_TIMEOUT_NS, now);
        waits |= unit->active && unit->reconcile.paused;
    }
    report_work(repair, now);
    uint64_t wake = waits ? throttle_wake_ns(&repair->throttle) : CLIENT_NEVER;
    return kho_min(now.mono_ns + THROTTLE_PROBE_NS, kho_max(wake, now.mono_ns + CLIENT_MS_NS));
}
