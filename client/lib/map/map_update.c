/* map_update.c: owns one update of the cluster map, from the edit to its distribution. That
 * includes the retries of a failed commit, whether the map authority is a node or etcd.
 *
 * The edit derives the next map, with the next epoch, from the current one. Once a majority backs
 * it (R16.7), the COMMIT phase sends that proposal to the map authority, which accepts it only if
 * it still holds the map from which the proposal was derived (compare-and-swap). If etcd is the
 * authority (map.h), no backing is needed, and each attempt to commit is one exchange with etcd
 * (etcd_cas.h). In the DISTRIBUTE phase, the map is current in this client and is pushed to all
 * nodes. The update is complete when a majority has this map or a successor of it, and the other
 * nodes have had a grace period.
 *
 * map_update_retry() handles a failed attempt for both kinds of authority. If two admins race, the
 * loser receives the winner's map with KHO_EEPOCHOLD and edits again. If the authority is
 * unreachable or its response is lost, the same proposal is tried again after a pause, at most
 * until the deadline. If the authority had already accepted it, the retry finds that proposal or a
 * newer map there.
 *
 * If the authority is a node with an older map than ours, it is sent our map first. If that node
 * cannot commit at all, the map is forced (map_force.c). */
#include "client/lib/map/map_update.h"

#include <internal/base/quantities.h>

#include "client/lib/map/map_draft.h"
#include "client/lib/map/map_force.h"
#include "client/lib/map/map_update_internal.h"
#include "client/lib/rpc/epoch.h"

#define MAP_UPDATE_TRIES 16u
/* The most attempts if the node at the authority's address has an unexpected incarnation. */
#define MAP_UPDATE_INCARNATION_TRIES 5u
#define MAP_UPDATE_PAUSE_NS          (200 * MS_NS)
/* The pause after KHO_EBUSY. A node stores one map at a time, which takes a few disk writes. */
#define MAP_UPDATE_BUSY_NS (20 * MS_NS)
/* How often to check whether enough nodes have connected for the update. */
#define MAP_UPDATE_CONNECT_NS (5 * MS_NS)
/* How long to wait for the remaining nodes once a majority has the map. */
#define MAP_UPDATE_GRACE_NS (500 * MS_NS)

/* For each phase, a bit mask of the phases that may follow it. */
static const uint8_t map_update_transitions[] = {
    [MAP_UPDATE_IDLE] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_COMMIT | 1u << MAP_UPDATE_GATHER |
                        1u << MAP_UPDATE_DISTRIBUTE,
    [MAP_UPDATE_PAUSE] = 1u << MAP_UPDATE_COMMIT | 1u << MAP_UPDATE_GATHER |
                         1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_COMMIT] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_GATHER] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_SPREAD | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_SPREAD] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_HAND_OVER | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_HAND_OVER] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_COMMIT |
                             1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_DISTRIBUTE] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_IDLE | 1u << MAP_UPDATE_DISTRIBUTE,
};

void map_update_set_phase(struct map_update *update, enum map_update_phase to)
{
    KHO_ASSERT((map_update_transitions[update->phase] & (1u << to)) != 0);
    update->phase = to;
}

static void map_update_wake_at(struct client *client, struct map_update *update, uint64_t mono_ns)
{
    update->wake_ns = kho_min(update->deadline_ns, mono_ns);
    update->wake(client, update);
}

void map_update_stop(struct client *client, struct map_update *update)
{
    if (update->in_flight)
        request_drop(client, &update->request);
    update->in_flight = false;
    etcd_cas_stop(&update->cas);
    map_push_stop(client, &update->push);
    map_force_nodes_free(client, update);
    client_release(client, update->body);
    update->body = NULL;
    update->phase = MAP_UPDATE_IDLE;
    update->wake_ns = CLIENT_NEVER;
}

void map_update_end(struct client *client, struct map_update *update, int status,
                    struct kho_now now)
{
    map_update_stop(client, update);
    update->end(client, update, status, now);
}

/* --- The next map ----------------------------------------------------------------------------- */

int map_update_check_connected(struct client *client, uint32_t node, struct kho_now now)
{
    const struct session *session = routing_session(client, node, 0, now);
    return session != NULL && session->state == SESSION_UP ? 0 : KHO_EUNAVAILABLE;
}

int map_update_raise_epoch(struct client *client, struct map_update *update,
                           struct map_update_parts *parts)
{
    (void)client;
    (void)update;
    (void)parts;
    return 0;
}

int map_update_preview(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map_update_parts *parts;
    int rc = map_draft_create(client, update, &parts, now);
    map_draft_destroy(client, parts);
    return rc;
}

/* Builds the proposal from the current map. */
static int map_update_propose(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map_update_parts *parts;
    if (map_is_signed(&client->map) && !signing_is_admin(client))
        return KHO_EDENIED;

    int rc = map_draft_create(client, update, &parts, now);
    if (rc != 0)
        return rc;

    /* A term that equals the epoch marks the map as forced. */
    if (map_force_needed(client, update))
        parts->parts.term = (uint32_t)parts->parts.epoch;
    rc = map_draft_encode(client, update, parts, now);
    if (rc == 0) {
        /* The edit still had something to change, so no earlier proposal has taken effect. */
        update->proposed_epoch = client->map.epoch + 1;
        update->in_doubt = update->swap_in_doubt = false;
        update->already_applied_epoch = 0;
    }
    map_draft_destroy(client, parts);
    return rc;
}

int map_update_propose_raise(struct client *client, struct map_update *update, struct kho_now now)
{
    map_update_edit_fn edit = update->edit;
    update->edit = map_update_raise_epoch;
    int rc = map_update_propose(client, update, now);
    update->edit = edit;
    return rc;
}

struct map map_update_proposal(const struct map_update *update)
{
    KHO_ASSERT(update->body != NULL);
    struct map map;
    int rc = map_decode(update->body + WIRE_MAP_PUSH_HEADER,
                        update->body_len - WIRE_MAP_PUSH_HEADER, &map);
    KHO_ASSERT(rc == 0);
    return map;
}

bool map_update_is_current(const struct client *client, const struct map_update *update)
{
    return update->body != NULL && client->map.hash == update->hash &&
           client->map.epoch == update->proposed_epoch;
}

/* --- Distributing ----------------------------------------------------------------------------- */

/* Returns true if a data directory without a map now responds at the node's address. Whatever map
 * the node held is gone. */
static bool map_update_node_reinitialised(struct client *client, uint32_t index, struct kho_now now)
{
    if (index >= client->endpoint_count)
        return false;
    const struct session *session = routing_session(client, index, 0, now);
    return session != NULL && session->hello_known && session->error == KHO_EINCARNATION &&
           kho_id_is_zero(&session->hello.cluster);
}

/* Returns true if `name` is in the comma-separated list `names`, which may be NULL. */
static bool name_list_contains(const char *names, const char *name)
{
    size_t len = strlen(name);
    for (const char *at = names; at != NULL; at = strchr(at, ',')) {
        at += *at == ',';
        if (strncmp(at, name, len) == 0 && (at[len] == ',' || at[len] == '\0'))
            return true;
    }
    return false;
}

/* Like map_update_node_lost(), but `index` refers to `map`, which may have been replaced. */
static bool map_update_node_lost_in(struct client *client, const struct map_update *update,
                                    const struct map *map, uint32_t index, int status,
                                    struct kho_now now)
{
    struct map_node node;
    if (status == 0 || index >= map->node_count)
        return false;
    map_node(map, index, &node);

    int current = map_node_by_incarnation(&client->map, &node.incarnation);
    if (current >= 0 && map_update_node_reinitialised(client, (uint32_t)current, now))
        return true;

    /* The admin's word that a node is lost counts only if that node is silent, or if another data
     * directory or cluster responds at its address. With `draining_lost`, the admin has given that
     * word for all draining nodes. */
    if (status != KHO_EUNAVAILABLE && status != KHO_EDEADLINE && status != KHO_EINCARNATION &&
        status != KHO_ECLUSTER)
        return false;
    return (int)index == update->lost_authority ||
           name_list_contains(update->lost_names, node.name) ||
           (client->draining_lost && node.state == MAP_NODE_DRAINING);
}

bool map_update_node_lost(struct client *client, const struct map_update *update, uint32_t index,
                          int status, struct kho_now now)
{
    return map_update_node_lost_in(client, update, &client->map, index, status, now);
}

static struct map map_update_pushed(const struct map_push *push)
{
    struct map map;
    int rc =
        map_decode(push->body + WIRE_MAP_PUSH_HEADER, push->body_len - WIRE_MAP_PUSH_HEADER, &map);
    KHO_ASSERT(rc == 0);
    return map;
}

/* Returns true if the current map is certainly a successor of the pushed map, and so contains the
 * change. While one authority commits all maps, each is derived from the one before (R5). It
 * returns false in these uncertain cases:
 *
 * - The authority has changed. A regular handover cannot be told from a forced one.
 * - Nodes hold two different maps of one epoch.
 * - The edit returned -EALREADY. The change was then made by an earlier update, and a newer map may
 *   have undone it. */
static bool map_update_has_successor(const struct client *client, const struct map_update *update)
{
    const struct map_push *push = &update->push;
    const struct map *next = &client->map;
    struct map_node authority, next_authority;
    if (next->epoch <= push->epoch || update->already_applied_epoch != 0 || map_push_conflict(push))
        return false;
    struct map ours = map_update_pushed(push);
    map_node(&ours, ours.authority, &authority);
    map_node(next, next->authority, &next_authority);
    return ours.etcd_id == next->etcd_id && ours.etcd_since == next->etcd_since &&
           (map_in_etcd(&ours) ||
            kho_id_equal(&authority.incarnation, &next_authority.incarnation));
}

/* Runs the edit again, because a newer map has replaced the pushed one and may lack the change. */
static void map_update_recheck(struct client *client, struct map_update *update, struct kho_now now)
{
    update->in_doubt |= update->already_applied_epoch == 0;
    map_update_retry(client, update, 0, now);
}

static void map_update_distribute_responded(struct client *client, struct map_push *push,
                                            struct kho_now now)
{
    struct map_update *update = push->owner;
    bool has_successor = map_update_has_successor(client, update);
    bool newer = client->map.epoch > push->epoch || map_push_has_status(push, KHO_EEPOCHOLD);

    /* A node that holds a successor of our map has the change too, so it counts as a holder. */
    uint32_t holders = push->holders;
    for (uint32_t i = 0; has_successor && i < push->node_count; i++)
        holders += push->nodes[i].ended && push->nodes[i].status == KHO_EEPOCHOLD;

    /* Lost nodes never store the map, so the majority is one of the remaining nodes. */
    uint32_t voters = push->target_count;
    if (update->lost_authority >= 0 || update->lost_names != NULL || client->draining_lost) {
        struct map ours = map_update_pushed(push);
        for (uint32_t i = 0; i < push->node_count; i++)
            voters -= push->nodes[i].ended &&
                      map_update_node_lost_in(client, update, &ours, i, push->nodes[i].status, now);
    }

    /* With a majority, etcd_watch.c no longer has to push this map in the background. */
    update->has_majority = 2 * holders > voters;
    if (update->has_majority && push->epoch == client->undistributed_epoch)
        client->undistributed_epoch = 0;

    /* Without a majority, a newer map not known to descend from ours may lack the change, so that
     * is checked again. With one, the slower nodes get only a grace period, unless `await_all` is
     * set. */
    update->busy =
        push->waiting == 0 && !update->has_majority && map_push_has_status(push, KHO_EBUSY);
    if (push->waiting == 0 && !update->has_majority && newer && !has_successor)
        map_update_recheck(client, update, now);
    else if (update->busy)
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_BUSY_NS);
    else if (push->waiting == 0)
        map_update_end(client, update, update->has_majority ? 0 : KHO_EUNAVAILABLE, now);
    else if (update->has_majority && !update->await_all)
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_GRACE_NS);
}

void map_update_distribute(struct client *client, struct map_update *update, struct kho_now now)
{
    map_update_set_phase(update, MAP_UPDATE_DISTRIBUTE);
    update->has_majority = update->busy = update->authority_unreachable = false;
    client->undistributed_epoch = client->map.epoch;

    update->push.deadline_ns = update->deadline_ns;
    update->push.callback = map_update_distribute_responded;
    /* With `committed`, the push sends a forced map to its authority without waiting for a
     * majority. It is also set if the admin has declared nodes lost, because the push would still
     * count those nodes, and so might never see a majority. */
    update->push.committed = map_update_is_current(client, update) || update->lost_names != NULL;
    update->push.owner = update;

    map_update_wake_at(client, update, update->deadline_ns);
    if (map_push_start(client, &update->push, &client->map, now) != 0)
        map_update_end(client, update, -ENOMEM, now);
}

void map_update_committed(struct client *client, struct map_update *update, struct kho_now now)
{
    if (!map_update_is_current(client, update)) {
        int rc = routing_map_install(client, update->body + WIRE_MAP_PUSH_HEADER,
                                     update->body_len - WIRE_MAP_PUSH_HEADER, now);
        if (rc < 0) {
            map_update_end(client, update, rc, now);
            return;
        }
    }
    map_update_distribute(client, update, now);
}

/* --- Committing ------------------------------------------------------------------------------- */

static void map_update_commit_responded(struct client *client, struct request *request, int status,
                                        struct kho_now now)
{
    struct map_update *update = request->owner;
    update->in_flight = false;
    if (status == 0 || map_update_is_current(client, update))
        map_update_committed(client, update, now);
    else
        map_update_retry(client, update, status, now);
}

static void map_update_catch_up_responded(struct client *client, struct map_push *push,
                                          struct kho_now now)
{
    struct map_update *update = push->owner;
    /* Only the authority's result matters. Another node may well fail, for example if it is the
     * node that the update removes. */
    if (push->waiting == 0)
        map_update_retry(client, update,
                         client->map.authority < push->node_count
                             ? push->nodes[client->map.authority].status
                             : 0,
                         now);
}

/* Pushes our map because the authority holds an older one. The commit is then tried again. */
static void map_update_catch_up_authority(struct client *client, struct map_update *update,
                                          struct kho_now now)
{
    update->push.deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS;
    update->push.callback = map_update_catch_up_responded;
    update->push.committed = false;
    update->push.owner = update;
    if (map_push_start(client, &update->push, &client->map, now) != 0)
        map_update_end(client, update, -ENOMEM, now);
}

static void map_update_cas_ended(struct client *client, struct etcd_cas *cas, int status,
                                 struct kho_now now)
{
    struct map_update *update = cas->owner;

    /* After these errors, the caller assumes that nothing has changed. If etcd may already have the
     * proposal, they only mean that the outcome cannot be read yet. */
    update->swap_in_doubt |= cas->in_doubt;
    if (update->swap_in_doubt &&
        (status == KHO_EETCDTLS || status == KHO_EDENIED || status == KHO_EETCDREFUSED))
        status = KHO_EETCDUNREACHABLE;

    if (status == 0 || map_update_is_current(client, update))
        map_update_committed(client, update, now);
    else
        map_update_retry(client, update, status, now);
}

static int map_update_commit_in_etcd(struct client *client, struct map_update *update)
{
    update->cas = (struct etcd_cas){.goal = ETCD_CAS_COMMIT,
                                    .overwrite_etcd = update->overwrite_etcd,
                                    .next = update->body + WIRE_MAP_PUSH_HEADER,
                                    .next_len = update->body_len - WIRE_MAP_PUSH_HEADER,
                                    .end = map_update_cas_ended,
                                    .owner = update};
    return etcd_cas_start(client, &update->cas);
}

/* Sends the proposal to the authority. It uses the ad hoc connection if the peer there has the
 * authority's incarnation, and the address in the map otherwise. */
static int map_update_send_to_authority(struct client *client, struct map_update *update,
                                        struct kho_now now)
{
    struct session *adhoc_session = update->adhoc != NULL ? update->adhoc->sessions[0] : NULL;
    struct map_node authority;
    map_node(&client->map, client->map.authority, &authority);
    if (adhoc_session == NULL ||
        !kho_id_equal(&adhoc_session->hello.incarnation, &authority.incarnation))
        return request_send(client, &update->request, client->map.authority, 0, now);
    request_send_on(client, &update->request, adhoc_session, now);
    return 0;
}

int map_update_commit(struct client *client, struct map_update *update, struct kho_now now)
{
    map_update_set_phase(update, MAP_UPDATE_COMMIT);
    if (map_in_etcd(&client->map))
        return map_update_commit_in_etcd(client, update);

    update->request = (struct request){
        .type = WIRE_MAP_PUSH,
        .count = 1,
        .body = update->body,
        .body_len = update->body_len,
        .deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS,
        .stall_ns = REQUEST_TIMEOUT_NS,
        .end = map_update_commit_responded,
        .owner = update,
    };

    int rc = map_update_send_to_authority(client, update, now);
    update->in_flight = rc == 0;
    return rc;
}

static bool map_update_authority_slow(struct client *client, struct kho_now now)
{
    const struct session *session = routing_session(client, client->map.authority, 0, now);
    return session != NULL && session->slow;
}

void map_update_retry(struct client *client, struct map_update *update, int cause,
                      struct kho_now now)
{
    bool pause = false;
    update->cause = cause;
    update->authority_unreachable = cause == KHO_EUNAVAILABLE && update->phase == MAP_UPDATE_COMMIT;
    /* With the errors listed here, the authority has definitely refused the proposal: it holds
     * another map or none, is busy storing one, or is not the authority. Any other failure leaves
     * the outcome unknown. */
    update->in_doubt |= cause != 0 && cause != KHO_EEPOCHOLD && cause != KHO_EBUSY &&
                        cause != KHO_EBEHIND && cause != KHO_ENOMAP && cause != KHO_ENOTAUTHORITY;

    switch (cause) {
    case 0:
    case KHO_EEPOCHOLD:
        break; /* a newer map is current, so the edit runs again */
    case KHO_EBEHIND:
    case KHO_ENOMAP:
    case KHO_ENOTAUTHORITY:
        /* The authority may lack our map, so push that, but only once per attempt. If `push.nodes`
         * is set, this error is the result of that push. */
        if (update->phase == MAP_UPDATE_COMMIT && update->push.nodes == NULL) {
            map_update_catch_up_authority(client, update, now);
            return;
        }
        pause = true;
        break;
    case KHO_EETCDUNREACHABLE: /* these three errors are retried until the deadline */
    case KHO_EDEADLINE:
    case KHO_EBUSY:
        update->tries = 0;
        pause = true;
        break;
    case KHO_EUNAVAILABLE:
    case KHO_ESTOPPING:
        /* An authority that accepts connections is only slow, so it has until the deadline. */
        if (update->authority_unreachable && map_update_authority_slow(client, now))
            update->tries = 0;
        pause = true;
        break;
    case KHO_EINCARNATION:
        /* Another incarnation responds at the authority's address. The authority may have left the
         * cluster, and our map may come from an outdated node. Request a newer map from other
         * nodes. */
        if (update->phase == MAP_UPDATE_COMMIT && update->tries < MAP_UPDATE_INCARNATION_TRIES) {
            (void)routing_refresh(client, now);
            pause = true;
            break;
        }
        map_update_end(client, update, cause, now);
        return;
    case KHO_EMAP:
        /* The authority, or the node that was to become it, holds another map of this epoch.
         * `map_conflict` forces the next attempt. Nodes get a forced map before it is committed, so
         * an update that makes them discard records must fail instead. */
        if (!update->discards_records &&
            (update->phase == MAP_UPDATE_COMMIT || map_force_needed(client, update))) {
            update->map_conflict = true;
            pause = true;
            break;
        }
        map_update_end(client, update, cause, now);
        return;
    default:
        map_update_end(client, update, cause, now);
        return;
    }

    if (++update->tries > MAP_UPDATE_TRIES) {
        /* An update that only loses races against other admins is exempt from MAP_UPDATE_TRIES, and
         * continues until the deadline. */
        if (cause != 0 && cause != KHO_EEPOCHOLD) {
            map_update_end(client, update,
                           update->authority_unreachable ? KHO_EAUTHORITYUNREACHABLE : cause, now);
            return;
        }
        pause = true;
    }

    map_push_stop(client, &update->push);
    map_force_nodes_free(client, update);
    map_update_set_phase(update, MAP_UPDATE_PAUSE);

    uint64_t wait_ns = pause ? MAP_UPDATE_PAUSE_NS : MS_NS;
    /* Add jitter, so that two admins who force maps do not collide again. */
    if (map_force_needed(client, update))
        wait_ns += kho_random_below(&client->random, MAP_UPDATE_PAUSE_NS);
    map_update_wake_at(client, update, now.mono_ns + wait_ns);
}

/* Returns 0 if a new proposal can be made now, -EAGAIN, or an error of signing_prepare(). */
static int map_update_prepare(struct client *client, const struct map_update *update,
                              struct kho_now now)
{
    /* Our map may come from a rolled-back authority, which would accept a successor of it. If a
     * node has announced a newer map, give that time to arrive. */
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        if (epoch_view(client, i, now).epoch > client->map.epoch &&
            now.mono_ns < update->started_ns + MAP_UPDATE_GRACE_NS)
            return -EAGAIN;

    /* Only signing needs more preparation. map_update_propose() refuses a client that cannot
     * sign. */
    if (!map_is_signed(&client->map) || !signing_is_admin(client))
        return 0;
    uint32_t lost = 0;
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        struct map_node node;
        map_node(&client->map, i, &node);
        lost += name_list_contains(update->lost_names, node.name);
    }
    /* If `lost_names` names any node, the authority is lost too, but is not in that list. */
    return signing_prepare(client, lost + (lost > 0), update->unconfirmed, update->started_ns, now);
}

/* What a node of the proposal says about our map (R16.7). */
enum backing {
    BACKS,   /* it responds, and has no newer map */
    PENDING, /* its connection or its newer map is on the way */
    MISSING,
    LOST,
    ADDED,
    REBUILT, /* the proposal gives it a new data directory */
    BACKINGS
};

/* Returns whether a node of the proposal confirms that it has no newer map than ours (R16.7), or
 * why it cannot. */
static enum backing map_update_backing(struct client *client, const struct map_update *update,
                                       const struct map_node *node, struct kho_now now)
{
    struct map_node old;
    int index = map_node_by_incarnation(&client->map, &node->incarnation);
    if (index < 0)
        return map_node_by_name(&client->map, node->name) < 0 ? ADDED : REBUILT;
    if (node->state == MAP_NODE_OUT)
        return LOST;

    map_node(&client->map, (uint32_t)index, &old);
    /* A node that the proposal moves has just responded at its new address. */
    if (old.port != node->port || strcmp(old.address, node->address) != 0)
        return update->adhoc != NULL && update->adhoc->sessions[0]->hello.epoch > client->map.epoch
                   ? MISSING
                   : BACKS;

    (void)routing_session(client, (uint32_t)index, 0, now); /* starts to connect */
    struct epoch_view view = epoch_view(client, (uint32_t)index, now);
    if (view.session != NULL)
        return view.epoch <= client->map.epoch ? BACKS : PENDING;

    /* The node is not connected. If it is lost, it does not count towards the majority. */
    if ((client->draining_lost && node->state == MAP_NODE_DRAINING) ||
        map_update_node_lost(client, update, (uint32_t)index, KHO_EUNAVAILABLE, now))
        return LOST;
    return view.connecting ? PENDING : MISSING;
}

/* Returns true if enough nodes are known to have no newer map than ours. That is normally a
 * majority of those that are not lost. *ret_pending is set if more will be known soon. */
static bool map_update_is_backed(struct client *client, const struct map_update *update,
                                 bool *ret_pending, struct kho_now now)
{
    struct map proposal = map_update_proposal(update);
    uint32_t counts[BACKINGS] = {0};
    for (uint32_t i = 0; i < proposal.node_count; i++) {
        struct map_node node;
        map_node(&proposal, i, &node);
        counts[map_update_backing(client, update, &node, now)]++;
    }

    *ret_pending = counts[PENDING] > 0;
    /* A lost majority is rebuilt one node at a time, so those changes cannot wait for it. */
    if (counts[PENDING] == 0 && (counts[REBUILT] > 0 || counts[MISSING] == 0))
        return true;
    /* Empty nodes know no map, so they only break a tie. */
    return counts[BACKS] + (counts[ADDED] + counts[REBUILT] > 0) >
           counts[PENDING] + counts[MISSING];
}

/* Commits a regular proposal, or waits until a majority backs it. A rolled-back authority would
 * accept a successor of its outdated map, which could later replace the map of the other nodes. */
static int map_update_commit_if_backed(struct client *client, struct map_update *update,
                                       struct kho_now now)
{
    bool pending = false;
    if (map_in_etcd(&client->map) || map_update_is_backed(client, update, &pending, now))
        return map_update_commit(client, update, now);

    if (update->phase != MAP_UPDATE_PAUSE)
        map_update_set_phase(update, MAP_UPDATE_PAUSE);
    update->cause = KHO_EUNAVAILABLE;
    update->authority_unreachable =
        map_update_check_connected(client, client->map.authority, now) != 0;

    /* Waiting for a pending node uses up no attempt. Only the deadline limits that wait. */
    if (!pending && ++update->tries > MAP_UPDATE_TRIES)
        map_update_end(client, update,
                       update->authority_unreachable ? KHO_EAUTHORITYUNREACHABLE : KHO_EUNAVAILABLE,
                       now);
    else
        map_update_wake_at(client, update,
                           now.mono_ns + (pending ? MAP_UPDATE_CONNECT_NS : MAP_UPDATE_PAUSE_NS));
    return 0;
}

/* Starts an attempt, with a new or a repeated proposal. After an error, nothing has started. */
static int map_update_try(struct client *client, struct map_update *update, struct kho_now now)
{
    /* A regular proposal becomes current only once it is committed, so an earlier attempt has
     * succeeded. */
    if (map_update_is_current(client, update) && !map_force_needed(client, update)) {
        map_update_distribute(client, update, now);
        return 0;
    }

    /* The forced proposal has become our current map because the client received it from some node.
     * That does not prove that it is committed, so count its holders again. */
    if (map_update_is_current(client, update))
        return map_force_gather(client, update, now);

    /* If the proposal was derived from the map that is still current, the same bytes are sent
     * again, so that an authority that has already accepted them recognises them. */
    bool same = update->body != NULL && kho_load64(update->body) == client->map.epoch &&
                kho_load64(update->body + 8) == client->map.hash;

    /* Rebuild the proposal if the update has changed between regular and forced. A regular proposal
     * is marked as committed in advance (map.h), because only the authority sees it before the
     * commit. It must therefore never be sent to the other nodes as a forced map. */
    if (same) {
        struct map proposal = map_update_proposal(update);
        same = map_is_forced(&proposal) == map_force_needed(client, update);
    }

    /* A new proposal runs the edit again, so it is no longer the seal of a forced map. */
    update->sealing &= same;

    int rc = same ? 0 : map_update_prepare(client, update, now);
    if (rc == 0 && !same)
        rc = map_update_propose(client, update, now);

    /* The proposal must wait for connections, for responses or for a newer map. */
    if (rc == -EAGAIN) {
        if (update->phase != MAP_UPDATE_PAUSE)
            map_update_set_phase(update, MAP_UPDATE_PAUSE);
        update->cause = KHO_EUNAVAILABLE;
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_CONNECT_NS);
        return 0;
    }

    /* The map has the change already, but an interrupted update may have left it on too few
     * nodes. */
    if (rc == -EALREADY) {
        update->already_applied_epoch = client->map.epoch;
        map_update_distribute(client, update, now);
        return 0;
    }
    if (rc != 0)
        return rc;

    map_update_wake_at(client, update, update->deadline_ns);
    return map_force_needed(client, update) ? map_force_gather(client, update, now)
                                            : map_update_commit_if_backed(client, update, now);
}

int map_update_start(struct client *client, struct map_update *update, struct kho_now now)
{
    KHO_ASSERT(update->phase == MAP_UPDATE_IDLE && client_has_map(client));
    update->push.stall_ns = REQUEST_TIMEOUT_NS;
    update->tries = 0;
    update->started_ns = now.mono_ns;
    update->already_applied_epoch = 0;
    update->in_doubt = update->map_conflict = update->authority_unreachable = update->sealing =
        false;
    update->proposed_epoch = 0;
    update->cause = 0;
    update->wake_ns = CLIENT_NEVER;

    int rc = map_update_try(client, update, now);
    if (rc != 0)
        map_update_stop(client, update);
    return rc;
}

/* Returns the most precise error for an update that has reached its deadline. */
static int map_update_timeout_error(const struct map_update *update)
{
    bool distributing = update->phase == MAP_UPDATE_DISTRIBUTE;
    if (!distributing && update->cause == KHO_EETCDUNREACHABLE)
        return KHO_EETCDUNREACHABLE;
    if (update->authority_unreachable)
        return KHO_EAUTHORITYUNREACHABLE;
    return distributing || update->cause == KHO_EUNAVAILABLE ? KHO_EUNAVAILABLE : KHO_EDEADLINE;
}

void map_update_tick(struct client *client, struct map_update *update, struct kho_now now)
{
    if (update->phase == MAP_UPDATE_IDLE || now.mono_ns < update->wake_ns)
        return;

    /* With a majority, the timer ends the grace period of the slower nodes, and the update has
     * succeeded. */
    if (update->phase == MAP_UPDATE_DISTRIBUTE && update->has_majority) {
        map_update_end(client, update, 0, now);
    } else if (now.mono_ns >= update->deadline_ns) {
        map_update_end(client, update, map_update_timeout_error(update), now);
    } else if (update->phase == MAP_UPDATE_DISTRIBUTE && update->busy) {
        /* Busy nodes get another push. That sends the current map, so a newer one must be known to
         * contain the change. */
        if (client->map.epoch > update->push.epoch && !map_update_has_successor(client, update))
            map_update_recheck(client, update, now);
        else
            map_update_distribute(client, update, now);
    } else if (update->phase == MAP_UPDATE_PAUSE) {
        int rc = map_update_try(client, update, now);
        if (rc == KHO_EUNAVAILABLE &&
            /* A node that the edit needs is not connected yet. */
            update->phase == MAP_UPDATE_PAUSE) {
            update->cause = rc;
            map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_PAUSE_NS);
        } else if (rc != 0) {
            map_update_end(client, update, rc, now);
        }
    } else {
        map_update_wake_at(client, update, update->deadline_ns);
    }
}
