/* repair_pace.c: owns the questions by which a repair learns how busy the nodes are, and the turns
 * of what waits for the pace (pace.h).
 *
 * A question is an empty PROBE: it waits where requests of services wait, and costs nothing else.
 * The shards of all nodes in reach are asked in turn, one at a time. */
#include "client/repair/repair_throttle.h"

#include "client/reconcile/reconcile_copy.h"
#include "client/repair/repair_backfill.h"

void repair_pace_stop(struct client *client, struct repair *repair)
{
    if (repair->asks)
        request_drop(client, &repair->question);
    repair->asks = false;
}

/* Tells the pace whether anything is being listed or copied, or was since the last turn. */
static void tell_of_work(struct repair *repair, struct kho_now now)
{
    bool works = repair_fill_works(repair);
    for (uint32_t i = 0; i < REPAIR_PACED; i++)
        works |= repair->units[i].active && !repair->units[i].mend.waits;
    if (works || repair->worked)
        pace_works(&repair->pace, now);
    repair->worked = works;
}

static void question_frame(struct client *client, struct request *request,
                           const struct wire_head *head, const uint8_t *body, size_t len,
                           struct kho_now now)
{
    struct repair *repair = request->owner;
    (void)client;
    (void)body;
    (void)len;
    if ((head->flags & KHO_FRAME_QUIET) == 0)
        pace_serves(&repair->pace, now);
}

static void question_ended(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    struct repair *repair = request->owner;
    (void)client;
    repair->asks = false;
    tell_of_work(repair, now);
    if (status == 0 && repair->question_node < repair->node_count)
        pace_heard(&repair->pace, &repair->nodes[repair->question_node].best_ns,
                   now.mono_ns - repair->question_ns, now);
}

/* The shard whose turn it is; false: no node is in reach. */
static bool question_next(const struct client *client, struct repair *repair, uint32_t *ret_node,
                          uint32_t *ret_shard)
{
    uint32_t parts = 0, at = 0;
    struct map_node node;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        parts += repair->unreached[i] == 0 ? node.shards : 0;
    }
    if (parts == 0)
        return false;
    repair->question_part = (repair->question_part + 1) % parts;
    for (uint32_t i = 0; i < repair->node_count; i++) {
        map_node(&client->map, i, &node);
        uint32_t shards = repair->unreached[i] == 0 ? node.shards : 0;
        if (repair->question_part < at + shards) {
            *ret_node = i;
            *ret_shard = repair->question_part - at;
            return true;
        }
        at += shards;
    }
    return false;
}

static void question_ask(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t node, shard;
    if (repair->asks || now.mono_ns - repair->pace.asked_ns < PACE_ASK_NS ||
        repair->node_count != client->map.node_count ||
        !question_next(client, repair, &node, &shard))
        return;
    repair->question = (struct request){.type = WIRE_PROBE,
                                        .deadline_ns = now.mono_ns + REPAIR_ASK_NS,
                                        .frame = question_frame,
                                        .end = question_ended,
                                        .owner = repair};
    repair->question_node = node;
    repair->pace.asked_ns = repair->question_ns = now.mono_ns;
    repair->asks = request_send(client, &repair->question, node, shard, now) == 0;
}

uint64_t repair_pace(struct client *client, struct repair *repair, struct kho_now now)
{
    bool fills = repair->phase == REPAIR_FILL;
    if ((repair->phase != REPAIR_WORK && !fills) || repair->pace.bound == 0)
        return CLIENT_NEVER;
    question_ask(client, repair, now);
    if (fills && pace_may(&repair->pace, now))
        repair_fill(client, repair, now);
    bool waits = repair->phase == REPAIR_FILL;
    for (uint32_t i = 0; i < REPAIR_PACED && repair->phase == REPAIR_WORK; i++) {
        struct repair_unit *unit = &repair->units[i];
        if (unit->active && unit->mend.waits && pace_may(&repair->pace, now))
            mend_go_on(client, &unit->mend, now.mono_ns + REPAIR_ASK_NS, now);
        waits |= unit->active && unit->mend.waits;
    }
    tell_of_work(repair, now);
    uint64_t wake = waits ? pace_wake_ns(&repair->pace) : CLIENT_NEVER;
    return kho_min(now.mono_ns + PACE_ASK_NS, kho_max(wake, now.mono_ns + CLIENT_MS_NS));
}
