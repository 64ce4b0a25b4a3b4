/* push.c: owns the MAP_PUSH requests that bring a decided map to the nodes.
 *
 * All nodes are asked at once; they share one body. A node that holds the same map answers at once
 * and stores nothing, so nobody has to know who is behind. A node that can't be reached, or that
 * holds a newer map (KHO_EEPOCHOLD: it is in force here by then), has failed; whether that matters
 * is the owner's to say. */
#include "client/map/map_push.h"

void push_stop(struct client *client, struct push *push)
{
    for (uint32_t i = 0; i < push->node_count; i++)
        if (push->nodes[i].asked && !push->nodes[i].ended)
            request_drop(client, &push->nodes[i].request);
    client_release(client, push->nodes);
    client_release(client, push->body);
    push->nodes = NULL;
    push->body = NULL;
    push->node_count = push->waiting = 0;
}

static int push_ask(struct client *client, struct push *push, uint32_t index, bool probe,
                    struct kho_now now);

/* Sends a forced map to its home node once that node completes a majority. Nodes whose data
 * directory was reinitialised have no vote. If there is no majority in the end, an empty PROBE asks
 * whether the home node holds the map already. */
static void push_ask_withheld(struct client *client, struct push *push, struct kho_now now)
{
    uint32_t home = (uint32_t)push->withheld, voters = push->told_count;
    for (uint32_t i = 0; i < push->node_count; i++)
        voters -= push->nodes[i].ended && push->nodes[i].status == KHO_EINCARNATION;
    bool majority = 2 * (push->held + 1) > voters;
    if (!majority && push->waiting > 0)
        return;
    push->withheld = -1;
    int rc = client->map.epoch != push->epoch || home >= client->remote_count
                 ? KHO_EEPOCHOLD
                 : push_ask(client, push, home, !majority, now);
    if (rc == 0)
        return;
    push->nodes[home].ended = true;
    push->nodes[home].status = rc;
    if (push->error == 0)
        push->error = rc;
}

/* A node that lags by very many epochs accepts only a relayed map (node/map_limits.h). Returns true
 * if the map is marked as committed and is on its way to the node again, as a relayed one. */
static bool push_resend_relayed(struct client *client, struct push_node *node, struct kho_now now)
{
    struct push *push = node->push;
    struct map map;
    if (node->resent || push->relay_to != NULL || client->map.epoch != push->epoch ||
        map_decode(push->body + WIRE_MAP_PUSH_HEAD, push->body_len - WIRE_MAP_PUSH_HEAD, &map) !=
            0 ||
        !map_is_marked_committed(&map))
        return false;
    node->resent = true;
    push->body[16] = KHO_PUSH_RELAY;
    if (push_ask(client, push, (uint32_t)(node - push->nodes), false, now) != 0)
        return false;
    push->waiting--;
    return true;
}

static void push_ended(struct client *client, struct request *request, int status,
                       struct kho_now now)
{
    struct push_node *node = request->owner;
    struct push *push = node->push;
    if (status == KHO_EMAPLIMIT && push_resend_relayed(client, node, now))
        return;
    if (request->type == WIRE_PROBE && status == KHO_EBEHIND)
        status = push_forked(push) ? KHO_EMAP : KHO_EUNAVAILABLE;
    node->ended = true;
    node->status = status;
    push->waiting--;
    push->held += status == 0;
    if (status != 0 && push->error == 0)
        push->error = status;
    if (push->withheld >= 0)
        push_ask_withheld(client, push, now);
    push->told(client, push, now);
}

static int push_ask(struct client *client, struct push *push, uint32_t index, bool probe,
                    struct kho_now now)
{
    struct push_node *node = &push->nodes[index];
    node->push = push;
    node->request = (struct request){
        .type = probe ? WIRE_PROBE : WIRE_MAP_PUSH,
        .count = probe ? 0 : 1,
        .body = push->body,
        .body_len = probe ? 0 : push->body_len,
        .deadline_ns = push->deadline_ns,
        .end = push_ended,
        .owner = node,
    };
    int rc = request_send(client, &node->request, index, 0, now);
    node->asked = rc == 0;
    push->waiting += rc == 0;
    return rc;
}

bool push_met(const struct push *push, int status)
{
    for (uint32_t i = 0; i < push->node_count; i++)
        if (push->nodes[i].ended && push->nodes[i].status == status)
            return true;
    return false;
}

bool push_forked(const struct push *push)
{
    return push_met(push, KHO_EMAP);
}

int push_start(struct client *client, struct push *push, const struct map *map, int except,
               int later, struct kho_now now)
{
    const struct map *force = &client->map;
    push_stop(client, push);
    push->held = push->told_count = 0;
    push->epoch = map->epoch;
    push->error = 0;
    push->body_len = WIRE_MAP_PUSH_HEAD + map->length;
    push->body = client_allocate(client, push->body_len);
    push->nodes = client_allocate_zeroed(client, force->node_count * sizeof *push->nodes);
    if (push->body == NULL || push->nodes == NULL)
        goto fail;
    memset(push->body, 0, WIRE_MAP_PUSH_HEAD);
    memcpy(push->body + WIRE_MAP_PUSH_HEAD, map->bytes, map->length);
    push->body[16] = push->relay_to != NULL ? KHO_PUSH_RELAY : 0;
    push->node_count = force->node_count;
    /* A relay and a forced change in progress apply this rule themselves. */
    bool withhold = map_is_forced(map) && map->epoch == force->epoch && force->node_count > 1 &&
                    !push->committed && push->relay_to == NULL && later < 0;
    push->withheld = withhold ? force->home : -1;
    for (uint32_t i = 0; i < force->node_count; i++) {
        struct map_node node;
        map_node(force, i, &node);
        if ((int)i == except || (int)i == later || node.state == MAP_NODE_OUT)
            continue;
        if (push->relay_to != NULL && !push->relay_to(client, map, i, now))
            continue;
        if ((int)i != push->withheld && push_ask(client, push, i, false, now) != 0)
            goto fail;
        push->told_count++;
    }
    return 0;
fail:
    push_stop(client, push);
    return -ENOMEM;
}
