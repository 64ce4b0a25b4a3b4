/* readmit.c: implements CLIENT_MAP_PUSH and CLIENT_READMIT.
 *
 * A push sends the current map to all nodes. If a node holds a different map with the same epoch,
 * the call commits a higher epoch and pushes again. A push also starts again if another admin's map
 * arrives, or after a pause if a node was busy storing a map.
 *
 * A readmit first contacts the node, whose HELLO reports its present incarnation. It then commits a
 * map that names this incarnation and sets `readmitted` to the new epoch. Finally it pushes the map
 * once more, because the readmit is complete only when the node itself has the map. The map makes
 * the node set a damage marker on all its partitions (R2).
 *
 * Both calls can fail as described in map_update.c and map_push.c. A readmit can also fail with:
 * - -ENOENT: there is no such node.
 * - -EALREADY: the map already names this incarnation, and the node has a map.
 * - KHO_ECLUSTER: the node belongs to another cluster.
 * - -EEXIST: another node of the map responds at the address.
 * - KHO_EINCARNATION: the node runs on an outdated data directory. */
#include "client/admin/membership/readmit.h"

#include <internal/base/quantities.h>

#include "client/lib/control/admin_call.h"
#include "client/lib/map/signing.h"

#include "client/lib/rpc/epoch.h"

#define ADMIN_PAUSE_NS (100 * MS_NS)

struct admin {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1]; /* the node to readmit */
    struct map_update change;
    struct map_push push;
    bool epoch_raised; /* the epoch was raised to resolve conflicting maps */
    bool committed;    /* the map update is committed, and only the push remains */
    /* The members below are used only by CLIENT_READMIT. */
    struct request request;
    uint32_t node;
    struct wire_hello_node hello;
    int new_authority; /* the next map authority, if the readmitted node had that role */
};

static struct admin *admin_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct admin, base);
}

static void admin_stop(struct client *client, struct admin_call *base)
{
    struct admin *admin = admin_of(base);
    request_drop(client, &admin->request);
    map_update_stop(client, &admin->change);
    map_push_stop(client, &admin->push);
}

static void readmit_retry(struct client *client, struct admin *admin, struct kho_now now)
{
    admin_call_retry(client, &admin->base, now.mono_ns + ADMIN_PAUSE_NS);
}

/* --- Pushing the map -------------------------------------------------------------------------- */

static void admin_start_update(struct client *client, struct admin *admin, struct kho_now now);

static void admin_push_progress(struct client *client, struct map_push *push, struct kho_now now)
{
    struct admin *admin = push->owner;
    if (push->waiting > 0)
        return;

    /* A readmit depends only on the readmitted node, whereas a plain push must reach all nodes. */
    bool readmit = admin->base.call.done.verb == CLIENT_READMIT;
    KHO_ASSERT(!readmit || admin->node < push->node_count);
    int status = readmit ? push->nodes[admin->node].status : push->error;
    if (readmit && status == KHO_EEPOCHOLD) {
        /* The readmitted node already has a map that is newer than ours, so the readmit has reached
         * it. */
        admin_call_end(client, &admin->base, 0, now);
        return;
    }

    if (push->error == KHO_EEPOCHOLD) { /* a newer map is current, so push that one */
        map_push_stop(client, push);
        admin_call_retry(client, &admin->base, now.mono_ns);
        return;
    }

    /* A node holds another map with the same epoch, which only a higher epoch can replace. */
    if (map_push_conflict(push) && !admin->epoch_raised) {
        map_push_stop(client, push);
        admin->epoch_raised = true;
        admin_start_update(client, admin, now);
        return;
    }

    /* A node that was busy storing a map gets another push after a pause. */
    if (status == KHO_EBUSY)
        readmit_retry(client, admin, now);
    else
        admin_call_end(client, &admin->base, status, now);
}

static void admin_push(struct client *client, struct admin *admin, struct kho_now now)
{
    uint64_t left = admin->base.call.deadline_ns - now.mono_ns;
    /* The map may have changed. If a node was removed, the indices after it have shifted. */
    if (admin->base.call.done.verb == CLIENT_READMIT) {
        int index = map_node_by_name(&client->map, admin->name);
        if (index < 0) {
            admin_call_end(client, &admin->base, -ENOENT, now);
            return;
        }
        admin->node = (uint32_t)index;
    }

    /* The push times out shortly before the call, so that the call can report its outcome. */
    admin->push.deadline_ns = now.mono_ns + (left - left / 8);
    admin->push.callback = admin_push_progress;
    admin->push.owner = admin;
    if (map_push_start(client, &admin->push, &client->map, now) != 0)
        admin_call_end(client, &admin->base, -ENOMEM, now);
}

/* --- Updating the map ------------------------------------------------------------------------- */

/* Selects a successor for a readmitted map authority: the first other node that is up and
 * connected. Returns -1 if there is none yet. The only node of a cluster succeeds itself. */
static int readmit_new_authority(struct client *client, uint32_t authority, struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        struct map_node node;
        struct session *session = routing_session(client, i, 0, now);
        map_node(&client->map, i, &node);
        if (i != authority && node.state == MAP_NODE_UP && session != NULL &&
            session->state == SESSION_UP && session_not_serving_since(session) == CLIENT_NEVER)
            return (int)i;
    }
    return client->map.node_count == 1 ? (int)authority : -1;
}

static int admin_edit_readmit(struct client *client, struct map_update *change,
                              struct map_update_parts *parts)
{
    struct admin *admin = change->owner;
    int index = map_node_by_name(&client->map, admin->name);
    int other = map_node_by_incarnation(&client->map, &admin->hello.incarnation);
    if (index < 0)
        return -ENOENT;

    admin->node = (uint32_t)index;
    if (other == index)
        return -EALREADY;
    if (other >= 0)
        return -EEXIST; /* the address has another node, or a copy of that node's data */
    int status = map_is_signed(&client->map) ? signing_check_node(&admin->hello) : 0;
    if (status != 0)
        return status;

    /* A directory that has belonged to the cluster and contains commits is an outdated one. Its
     * records may have been deleted since, and their tombstones purged, so readmitting it could
     * bring deleted records back. */
    if (!kho_id_is_zero(&admin->hello.cluster) && admin->hello.durable > 0)
        return KHO_EINCARNATION;

    struct map_node *node = &parts->nodes[index];
    node->incarnation = admin->hello.incarnation;
    node->key_id = admin->hello.key_id;
    node->machine = admin->hello.machine;
    node->shards = (uint16_t)admin->hello.shard_count;

    /* This makes the node mark all its partitions as damaged until a repair has filled them
     * (R2). */
    node->readmitted = parts->parts.epoch;

    /* An authority with a new data directory has lost its map, so it cannot commit this change. It
     * counts as lost, and a successor takes over. */
    change->lost_authority = -1;
    if (parts->parts.authority == index && kho_id_is_zero(&admin->hello.cluster)) {
        if (admin->new_authority < 0)
            return KHO_EUNAVAILABLE;
        change->lost_authority = index;
        parts->parts.authority = (uint16_t)admin->new_authority;
    }
    return 0;
}

static void admin_update_ended(struct client *client, struct map_update *change, int status,
                               struct kho_now now)
{
    struct admin *admin = change->owner;
    admin->committed = status == 0;
    if (status == 0)
        admin_push(client, admin, now);
    else
        admin_call_end(client, &admin->base, status, now);
    admin_call_set_timer(client, &admin->base);
}

static void admin_start_update(struct client *client, struct admin *admin, struct kho_now now)
{
    admin_call_prepare_change(&admin->base, &admin->change,
                              admin->epoch_raised ? map_update_raise_epoch : admin_edit_readmit,
                              admin_update_ended);
    int rc = map_update_start(client, &admin->change, now);
    if (rc != 0)
        admin_call_end(client, &admin->base, rc, now);
    admin_call_set_timer(client, &admin->base);
}

/* Commits the readmission of the identified node. If that node is the map authority, the call first
 * waits until the client is connected to another node that can take over that role. */
static void admin_readmit(struct client *client, struct admin *admin, struct kho_now now)
{
    admin->new_authority = readmit_new_authority(client, admin->node, now);
    if (admin->node == client->map.authority && admin->new_authority < 0)
        readmit_retry(client, admin, now);
    else
        admin_start_update(client, admin, now);
}

/* --- Identifying the node at the address ------------------------------------------------------ */

/* Returns true if every other reachable node has reported its epoch, and none is newer than the
 * client's. This check is needed because an outdated data directory comes with an outdated map, in
 * which it still looks valid. */
static bool admin_has_newest_map(struct client *client, const struct admin *admin,
                                 struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        const struct session *session =
            i != admin->node ? routing_session(client, i, 0, now) : NULL;
        if (session == NULL || session_unavailable(client, session, now))
            continue;
        if (session->state != SESSION_UP || epoch_ahead(client, session))
            return false;
    }
    return true;
}

/* Decides from the node's latest HELLO whether to readmit the node, to retry or to end the call.
 * `status` is the result of the request that readmit_contact() sent to open the connection. */
static void readmit_check_hello(struct client *client, struct admin *admin, struct session *session,
                                int status, struct kho_now now)
{
    const struct kho_id *expected = &session->endpoint->incarnation;
    const struct wire_hello_node *hello = &session->hello;
    if (kho_id_equal(&hello->incarnation, expected)) {
        bool newest = admin_has_newest_map(client, admin, now);
        /* If the map names this incarnation but the node has no map, an earlier readmit was
         * interrupted after its commit. Only the push remains. */
        admin->committed = newest && status == 0 && session->epoch == 0;

        /* A rolled-back node still has the incarnation in the map, so this call has nothing to
         * change for it either. A retry pushes the map if `committed` is set, and otherwise checks
         * again. */
        if (newest && !admin->committed)
            admin_call_end(client, &admin->base,
                           status == 0 || status == KHO_EROLLEDBACK ? -EALREADY : status, now);
        else
            readmit_retry(client, admin, now);
    } else if (!kho_id_is_zero(&hello->cluster) &&
               !kho_id_equal(&hello->cluster, &client->map.cluster)) {
        admin_call_end(client, &admin->base, KHO_ECLUSTER, now);
    } else if (status == 0) {
        readmit_retry(client, admin, now); /* the node sent a newer map */
    } else {
        admin->hello = *hello;
        admin_readmit(client, admin, now);
    }
}

static void readmit_contacted(struct client *client, struct request *request, int status,
                              struct kho_now now)
{
    struct admin *admin = request->owner;
    int index = map_node_by_name(&client->map, admin->name);
    struct session *session = index >= 0 ? routing_session(client, (uint32_t)index, 0, now) : NULL;
    if (session == NULL)
        admin_call_end(client, &admin->base, index < 0 ? -ENOENT : -ENOMEM, now);
    else if (status == KHO_EUNAVAILABLE && !session_unavailable(client, session, now))
        /* The connection broke, and another incarnation may respond next. */
        readmit_retry(client, admin, now);
    else if (cause_is_release(session->error))
        admin_call_end(client, &admin->base, session->error, now);
    else if (!session->hello_known)
        admin_call_end(client, &admin->base, status != 0 ? status : KHO_EUNAVAILABLE, now);
    else
        readmit_check_hello(client, admin, session, status, now);
}

static void readmit_contact(struct client *client, struct admin *admin, struct kho_now now)
{
    int index = map_node_by_name(&client->map, admin->name);
    uint64_t left = admin->base.call.deadline_ns - now.mono_ns;
    if (index < 0) {
        admin_call_end(client, &admin->base, -ENOENT, now);
        return;
    }

    admin->node = (uint32_t)index;
    admin->new_authority = -1;

    /* The request only opens the connection, whose HELLO identifies the node's data directory. It
     * gets half of the time, so that the rest remains for the change of the map. */
    admin->request = (struct request){
        .type = WIRE_MAP,
        .deadline_ns = now.mono_ns + left / 2,
        .end = readmit_contacted,
        .owner = admin,
    };

    int rc = request_send(client, &admin->request, admin->node, 0, now);
    if (rc != 0)
        admin_call_end(client, &admin->base, rc, now);
}

/* --- The calls -------------------------------------------------------------------------------- */

static void admin_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct admin *admin = admin_of(base);
    if (admin->base.call.done.verb == CLIENT_MAP_PUSH || admin->committed)
        admin_push(client, admin, now);
    else if (map_is_signed(&client->map) && !signing_is_admin(client))
        admin_call_end(client, base, KHO_EDENIED, now);
    else
        readmit_contact(client, admin, now);
}

static const struct admin_kind admin_kind = {
    .start = admin_start,
    .stop = admin_stop,
};

int client_map_push(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                    kho_call_id *ret_call)
{
    struct admin *admin = client_allocate_zeroed(client, sizeof *admin);
    if (admin == NULL)
        return -ENOMEM;
    return admin_call_submit(client, &admin->base, &admin_kind, CLIENT_MAP_PUSH, deadline_ms,
                             context, now, ret_call);
}

int client_readmit(struct client *client, const char *node, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call)
{
    if (node == NULL || node[0] == '\0' || strlen(node) > KHO_NAME_MAX)
        return -EINVAL;
    struct admin *admin = client_allocate_zeroed(client, sizeof *admin);
    if (admin == NULL)
        return -ENOMEM;
    memcpy(admin->name, node, strlen(node));
    return admin_call_submit(client, &admin->base, &admin_kind, CLIENT_READMIT, deadline_ms,
                             context, now, ret_call);
}
