/* admin.c: owns CLIENT_MAP_PUSH and CLIENT_READMIT.
 *
 * Happy paths, each once there is a map:
 *   push     PUSH: the map in force is brought to all nodes; where one of them holds another of the
 *            same epoch, CHANGE: an epoch above both, and PUSH again.
 *   readmit  ASK: the node at the address says HELLO and so its present incarnation; CHANGE: a map
 *            that names it, `readmitted` in that epoch, is decided and brought to all; PUSH: once
 *            more to all, since a readmit has ended only when the node itself has the map, by which
 *            it opens an episode over all its partitions (R2).
 *
 * A push begins anew where another admin's map came in between, and after a pause where a node was
 * just storing one.
 *
 * They fail as change.c and push.c do; readmit with -ENOENT (no such node), -EALREADY (its
 * incarnation is the map's, and it has a map), KHO_ECLUSTER (another cluster's node), -EEXIST
 * (another node of the map answers there), KHO_EINCARNATION (an old folder). */
#include "client/admin/membership/readmit.h"

#include "client/admin/admin_call.h"

#include "client/rpc/epoch.h"

#define ADMIN_PAUSE_NS (100 * CLIENT_MS_NS)

struct admin {
    struct admin_call base;
    char name[KHO_NAME_MAX + 1]; /* of the node */
    struct change change;
    struct push push;
    bool raised;  /* the epoch was, since the maps of some nodes differed */
    bool decided; /* the change is: what is left is to push */
    /* Readmit. */
    struct request request;
    bool asked;
    uint32_t node;
    struct wire_hello_node hello;
    int new_home; /* where the node was the map's home and has no map any more */
};

static struct admin *admin_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct admin, base);
}

static void admin_stop(struct client *client, struct admin_call *base)
{
    struct admin *admin = admin_of(base);
    if (admin->asked)
        request_drop(client, &admin->request);
    admin->asked = false;
    change_stop(client, &admin->change);
    push_stop(client, &admin->push);
}

static void admin_look_again(struct client *client, struct admin *admin, struct kho_now now)
{
    admin_call_retry(client, &admin->base, now.mono_ns + ADMIN_PAUSE_NS);
}

/* --- Push ------------------------------------------------------------------------------------- */

static void admin_change(struct client *client, struct admin *admin, struct kho_now now);

static void admin_pushed(struct client *client, struct push *push, struct kho_now now)
{
    struct admin *admin = push->owner;
    if (push->waiting > 0)
        return;
    bool readmit = admin->base.call.done.verb == CLIENT_READMIT;
    KHO_ASSERT(!readmit || admin->node < push->node_count);
    int status = readmit ? push->nodes[admin->node].status : push->error;
    if (readmit && status == KHO_EEPOCHOLD) {
        admin_call_end(client, &admin->base, 0, now); /* it took a newer one, which names it, too */
        return;
    }
    if (push->error == KHO_EEPOCHOLD) { /* a newer map is in force: that one then */
        push_stop(client, push);
        admin_call_retry(client, &admin->base, now.mono_ns);
        return;
    }
    if (push_forked(push) && !admin->raised) {
        push_stop(client, push);
        admin->raised = true;
        admin_change(client, admin, now);
        return;
    }
    if (status == KHO_EBUSY)
        admin_look_again(client, admin, now);
    else
        admin_call_end(client, &admin->base, status, now);
}

static void admin_push(struct client *client, struct admin *admin, struct kho_now now)
{
    uint64_t left = admin->base.call.deadline_ns - now.mono_ns;
    /* The map may have become another one since: nodes leave, and those behind them move up. */
    if (admin->base.call.done.verb == CLIENT_READMIT) {
        int index = map_node_by_name(&client->map, admin->name);
        if (index < 0) {
            admin_call_end(client, &admin->base, -ENOENT, now);
            return;
        }
        admin->node = (uint32_t)index;
    }
    /* A little before the call's own end, so that it is told which way it went. */
    admin->push.deadline_ns = now.mono_ns + (left - left / 8);
    admin->push.told = admin_pushed;
    admin->push.owner = admin;
    if (push_start(client, &admin->push, &client->map, -1, -1, now) != 0)
        admin_call_end(client, &admin->base, -ENOMEM, now);
}

/* --- Change ----------------------------------------------------------------------------------- */

/* Another home, where the readmitted node was it: the first other that is up and answers; -1: none
 * does, yet. */
static int admin_new_home(struct client *client, uint32_t home, struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        struct map_node node;
        struct session *session = route_session(client, i, 0, now);
        map_node(&client->map, i, &node);
        if (i != home && node.state == MAP_NODE_UP && session != NULL &&
            session->state == SESSION_UP && session_out_since(session) == CLIENT_NEVER)
            return (int)i;
    }
    return client->map.node_count == 1 ? (int)home : -1;
}

static int admin_edit_readmit(struct client *client, struct change *change,
                              struct change_parts *parts)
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
        return -EEXIST; /* another node answers there, or a copy of its folder */
    /* An old folder of its own, whose records may have been deleted and forgotten since. */
    if (!kho_id_is_zero(&admin->hello.cluster) && admin->hello.durable > 0)
        return KHO_EINCARNATION;
    struct map_node *node = &parts->nodes[index];
    node->incarnation = admin->hello.incarnation;
    node->shards = (uint16_t)admin->hello.shard_count;
    node->readmitted = parts->parts.epoch;
    change->lost_home = -1;
    if (parts->parts.home == index && kho_id_is_zero(&admin->hello.cluster)) {
        if (admin->new_home < 0)
            return KHO_EUNAVAILABLE;
        change->lost_home = index;
        parts->parts.home = (uint16_t)admin->new_home;
    }
    return 0;
}

static void admin_changed(struct client *client, struct change *change, int status,
                          struct kho_now now)
{
    struct admin *admin = change->owner;
    admin->decided = status == 0;
    if (status == 0)
        admin_push(client, admin, now);
    else
        admin_call_end(client, &admin->base, status, now);
    admin_call_set_timer(client, &admin->base);
}

static void admin_change(struct client *client, struct admin *admin, struct kho_now now)
{
    admin_call_prepare_change(&admin->base, &admin->change,
                              admin->raised ? change_raise : admin_edit_readmit, admin_changed);
    int rc = change_start(client, &admin->change, now);
    if (rc != 0)
        admin_call_end(client, &admin->base, rc, now);
    admin_call_set_timer(client, &admin->base);
}

/* Who is at the address is known. A lost home needs another first, which may take a moment to
 * connect. */
static void admin_readmit(struct client *client, struct admin *admin, struct kho_now now)
{
    admin->new_home = admin_new_home(client, admin->node, now);
    if (admin->node == client->map.home && admin->new_home < 0)
        admin_look_again(client, admin, now);
    else
        admin_change(client, admin, now);
}

/* --- Readmit: who is at the address? ---------------------------------------------------------- */

/* Has every other node told its epoch, as far as it answers, and none a newer one? A folder that
 * turns up again has the map of its time, in which it is in order. */
static bool admin_is_newest(struct client *client, const struct admin *admin, struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        const struct session *session = i != admin->node ? route_session(client, i, 0, now) : NULL;
        if (session == NULL || session_unavailable(client, session, now))
            continue;
        if (session->state != SESSION_UP || epoch_ahead(client, session))
            return false;
    }
    return true;
}

/* What the node's last HELLO says, when the request that made it say one has ended. */
static void admin_judge(struct client *client, struct admin *admin, struct session *session,
                        int status, struct kho_now now)
{
    const struct kho_id *named = &session->remote->incarnation;
    const struct wire_hello_node *hello = &session->hello;
    if (kho_id_equal(&hello->incarnation, named)) {
        bool newest = admin_is_newest(client, admin, now);
        /* The map names it and hasn't reached it: an earlier readmit stopped half-way. */
        admin->decided = newest && status == 0 && session->epoch == 0;
        if (newest && !admin->decided)
            admin_call_end(client, &admin->base,
                           status == 0 || status == KHO_EROLLEDBACK ? -EALREADY : status, now);
        else
            admin_look_again(client, admin, now);
    } else if (!kho_id_is_zero(&hello->cluster) &&
               !kho_id_equal(&hello->cluster, &client->map.cluster)) {
        admin_call_end(client, &admin->base, KHO_ECLUSTER, now);
    } else if (status == 0) {
        admin_look_again(client, admin, now); /* it brought a newer map */
    } else {
        admin->hello = *hello;
        admin_readmit(client, admin, now);
    }
}

static void admin_asked(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct admin *admin = request->owner;
    int index = map_node_by_name(&client->map, admin->name);
    admin->asked = false;
    struct session *session = index >= 0 ? route_session(client, (uint32_t)index, 0, now) : NULL;
    if (session == NULL)
        admin_call_end(client, &admin->base, index < 0 ? -ENOENT : -ENOMEM, now);
    else if (status == KHO_EUNAVAILABLE && !session_unavailable(client, session, now))
        admin_look_again(client, admin, now); /* the connection broke: who answers now? */
    else if (!session->hello_known)
        admin_call_end(client, &admin->base, status != 0 ? status : KHO_EUNAVAILABLE, now);
    else
        admin_judge(client, admin, session, status, now);
}

static void admin_ask(struct client *client, struct admin *admin, struct kho_now now)
{
    int index = map_node_by_name(&client->map, admin->name);
    uint64_t left = admin->base.call.deadline_ns - now.mono_ns;
    if (index < 0) {
        admin_call_end(client, &admin->base, -ENOENT, now);
        return;
    }
    admin->node = (uint32_t)index;
    admin->new_home = -1;
    admin->request = (struct request){
        .type = WIRE_MAP,
        .deadline_ns = now.mono_ns + left / 2,
        .end = admin_asked,
        .owner = admin,
    };
    int rc = request_send(client, &admin->request, admin->node, 0, now);
    admin->asked = rc == 0;
    if (rc != 0)
        admin_call_end(client, &admin->base, rc, now);
}

/* --- The calls -------------------------------------------------------------------------------- */

static void admin_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct admin *admin = admin_of(base);
    if (admin->base.call.done.verb == CLIENT_MAP_PUSH || admin->decided)
        admin_push(client, admin, now);
    else
        admin_ask(client, admin, now);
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
