/* map_push.c: owns the MAP_PUSH requests that send a map to the nodes.
 *
 * The requests share one body. They are sent at once, except that the authority of a forced map may
 * have to wait for the other nodes. A node that already holds the map responds at once and stores
 * nothing, so the client need not know which nodes are behind. The push to a node fails if the node
 * is unreachable, or if it holds a newer map (KHO_EEPOCHOLD), which the client has then installed.
 * The owner determines whether a failure matters. */
#include "client/lib/map/map_push.h"

#include "client/lib/map/signing.h"

void map_push_stop(struct client *client, struct map_push *push)
{
    for (uint32_t i = 0; i < push->node_count; i++)
        if (push->nodes[i].sent && !push->nodes[i].ended)
            request_drop(client, &push->nodes[i].request);
    client_release(client, push->nodes);
    client_release(client, push->body);
    push->nodes = NULL;
    push->body = NULL;
    push->node_count = push->waiting = 0;
}

static int map_push_send(struct client *client, struct map_push *push, uint32_t index, bool probe,
                         struct kho_now now);

/* Sends a forced (not yet committed) map to its authority, once that node and the nodes that have
 * stored the map are a majority. Reinitialised nodes are not counted. If all other requests have
 * ended without such a majority, it only sends an empty PROBE, to check whether the authority
 * already holds the map. */
static void map_push_send_withheld(struct client *client, struct map_push *push, struct kho_now now)
{
    KHO_ASSERT(push->withheld_authority >= 0);
    uint32_t authority = (uint32_t)push->withheld_authority, voters = push->target_count;
    for (uint32_t i = 0; i < push->node_count; i++)
        voters -= push->nodes[i].ended && push->nodes[i].status == KHO_EINCARNATION;
    bool majority = 2 * (push->holders + 1) > voters;
    if (!majority && push->waiting > 0)
        return;

    /* Under another map, the index may name another node, so nothing is sent. */
    push->withheld_authority = -1;
    int rc = client->map.epoch != push->epoch || authority >= client->endpoint_count
                 ? KHO_EEPOCHOLD
                 : map_push_send(client, push, authority, !majority, now);
    if (rc == 0)
        return;

    push->nodes[authority].ended = true;
    push->nodes[authority].status = rc;
    if (push->error == 0)
        push->error = rc;
}

/* Handles KHO_EMAPLIMIT, with which a node that lags by very many epochs refuses an ordinary push.
 * Such a node accepts only a relayed map. If the map is marked as committed and is still our
 * current one, this sends it once more with KHO_PUSH_RELAY. Returns true if it did. */
static bool map_push_resend_relayed(struct client *client, struct map_push_node *node,
                                    struct kho_now now)
{
    struct map_push *push = node->push;
    struct map map;
    int index = (int)(node - push->nodes);
    /* The push may have begun under the previous map, in which the node had another index. */
    if (node->resent || push->relay_to != NULL || client->map.epoch != push->epoch ||
        map_node_by_incarnation(&client->map, &node->incarnation) != index ||
        map_decode(push->body + WIRE_MAP_PUSH_HEADER, push->body_len - WIRE_MAP_PUSH_HEADER,
                   &map) != 0 ||
        !map_is_marked_committed(&map))
        return false;

    /* Byte 16 is the header's `commit` field. The new request replaces the one that has ended, so
     * the increment of `waiting` by map_push_send() is undone. */
    node->resent = true;
    push->body[16] = KHO_PUSH_RELAY;
    if (map_push_send(client, push, (uint32_t)index, false, now) != 0)
        return false;
    push->waiting--;
    return true;
}

static void map_push_ended(struct client *client, struct request *request, int status,
                           struct kho_now now)
{
    struct map_push_node *node = request->owner;
    struct map_push *push = node->push;
    if (status == KHO_EMAPLIMIT && map_push_resend_relayed(client, node, now))
        return;

    /* The probe shows that the authority lacks the map. Report why it was withheld. */
    if (request->type == WIRE_PROBE && status == KHO_EBEHIND)
        status = map_push_conflict(push) ? KHO_EMAP : KHO_EUNAVAILABLE;

    KHO_ASSERT(push->waiting > 0);
    node->ended = true;
    node->status = status;
    push->waiting--;
    push->holders += status == 0;
    if (status != 0 && push->error == 0)
        push->error = status;

    if (push->withheld_authority >= 0)
        map_push_send_withheld(client, push, now);
    push->callback(client, push, now);
}

/* Sends the map to the node at `index`, or only an empty PROBE if `probe` is set. */
static int map_push_send(struct client *client, struct map_push *push, uint32_t index, bool probe,
                         struct kho_now now)
{
    struct map_push_node *node = &push->nodes[index];
    node->push = push;
    node->request = (struct request){
        .type = probe ? WIRE_PROBE : WIRE_MAP_PUSH,
        .count = probe ? 0 : 1,
        .body = push->body,
        .body_len = probe ? 0 : push->body_len,
        .deadline_ns = push->deadline_ns,
        .stall_ns = push->stall_ns,
        .end = map_push_ended,
        .owner = node,
    };

    int rc = request_send(client, &node->request, index, 0, now);
    node->sent = rc == 0;
    push->waiting += rc == 0;
    return rc;
}

bool map_push_has_status(const struct map_push *push, int status)
{
    for (uint32_t i = 0; i < push->node_count; i++)
        if (push->nodes[i].ended && push->nodes[i].status == status)
            return true;
    return false;
}

bool map_push_conflict(const struct map_push *push)
{
    return map_push_has_status(push, KHO_EMAP);
}

int map_push_start(struct client *client, struct map_push *push, const struct map *map,
                   struct kho_now now)
{
    const struct map_push_exceptions none = {.lost_authority = -1, .new_authority = -1};
    return map_push_start_except(client, push, map, none, now);
}

int map_push_start_except(struct client *client, struct map_push *push, const struct map *map,
                          struct map_push_exceptions except, struct kho_now now)
{
    const struct map *current = &client->map;
    map_push_stop(client, push);
    push->holders = push->target_count = 0;
    push->epoch = map->epoch;
    push->error = 0;

    push->body_len = WIRE_MAP_PUSH_HEADER + map->length;
    push->body = client_allocate(client, push->body_len);
    push->nodes = client_allocate_zeroed(client, current->node_count * sizeof *push->nodes);
    if (push->body == NULL || push->nodes == NULL)
        goto fail;

    memset(push->body, 0, WIRE_MAP_PUSH_HEADER);
    memcpy(push->body + WIRE_MAP_PUSH_HEADER, map->bytes, map->length);

    /* Byte 16 is the header's `commit` field. Anyone but an admin may only relay a signed map. */
    bool may_only_relay = map_is_signed(map) && !signing_is_admin(client);
    push->body[16] = push->relay_to != NULL || may_only_relay ? KHO_PUSH_RELAY : 0;
    push->node_count = current->node_count;

    /* The authority gets a forced map only after enough other nodes have it (map_push.h). Callers
     * that set `relay_to` or `new_authority` apply that rule themselves. */
    bool may_be_uncommitted =
        map_is_forced(map) && map->epoch == current->epoch && !push->committed;
    bool caller_decides = push->relay_to != NULL || except.new_authority >= 0;
    bool withhold = may_be_uncommitted && !caller_decides && current->node_count > 1;
    push->withheld_authority = withhold ? current->authority : -1;

    for (uint32_t i = 0; i < current->node_count; i++) {
        struct map_node node;
        map_node(current, i, &node);
        push->nodes[i].incarnation = node.incarnation;
        bool excepted = (int)i == except.lost_authority || (int)i == except.new_authority;
        if (excepted || node.state == MAP_NODE_OUT)
            continue;
        if (push->relay_to != NULL && !push->relay_to(client, map, i, now))
            continue;

        /* A withheld authority still counts as a target, because it is part of the majority. */
        if ((int)i != push->withheld_authority && map_push_send(client, push, i, false, now) != 0)
            goto fail;
        push->target_count++;
    }
    return 0;

fail:
    map_push_stop(client, push);
    return -ENOMEM;
}
