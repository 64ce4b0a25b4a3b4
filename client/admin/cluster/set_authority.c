/* set_authority.c: implements the call that transfers the map authority between a node and etcd.
 *
 * A transfer to etcd has four steps:
 *   STAGE   Read etcd's cluster id, and store a value under the map's key (etcd_cas.h).
 *   COMMIT  The current authority commits a map that names etcd as the authority.
 *   SETTLE  Store that map in etcd.
 *   PUSH    Push it to the nodes, unless a majority is known to have it.
 *
 * If etcd is already the authority, the call runs only SETTLE and PUSH, to complete an interrupted
 * transfer. With `force`, the caller states that the data of that etcd is permanently lost, or that
 * the client is configured for a different etcd. The call then runs STAGE and COMMIT, and the
 * configured etcd commits the map itself.
 *
 * A transfer to a node has only the COMMIT step: etcd commits the map that names the node.
 *
 * Any step may be interrupted, and repeating the call resumes the transfer. If the current map
 * names etcd but is not stored there yet, the next client that updates the map stores it. The call
 * can fail as described in etcd_cas.c and map_update.c. It starts over if the map changes in the
 * meantime. */
#include "client/admin/cluster/set_authority.h"

#include <internal/base/quantities.h>

#include "client/lib/control/admin_call.h"

#define HANDOVER_PAUSE_NS (200 * MS_NS)

struct handover {
    struct admin_call base;
    char authority[33]; /* name of the node that becomes the authority; empty for etcd */
    bool force;
    bool replaces_etcd; /* with `force`: the configured etcd replaces a lost etcd cluster */
    bool pushed;        /* a majority of the nodes has the map that names the new authority */
    uint64_t etcd_id;
    bool pushing; /* the current map update runs the PUSH step, not COMMIT */
    struct etcd_cas cas;
    struct map_update change;
};

static void handover_start_update(struct client *client, struct handover *handover, bool pushing,
                                  struct kho_now now);

static struct handover *handover_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct handover, base);
}

static void handover_stop(struct client *client, struct admin_call *base)
{
    struct handover *handover = handover_of(base);
    etcd_cas_stop(&handover->cas);
    map_update_stop(client, &handover->change);
}

static void handover_pause(struct client *client, struct handover *handover, int cause,
                           struct kho_now now)
{
    handover->base.deadline_status = cause;
    admin_call_retry(client, &handover->base, now.mono_ns + HANDOVER_PAUSE_NS);
}

/* Handles an error from etcd: retries if it is temporary, and otherwise ends the call. */
static void handover_handle_etcd_error(struct client *client, struct handover *handover, int status,
                                       struct kho_now now)
{
    if (status == KHO_EETCDUNREACHABLE || status == KHO_EEPOCHOLD)
        handover_pause(client, handover, status == KHO_EETCDUNREACHABLE ? status : 0, now);
    else
        admin_call_end(client, &handover->base, status, now);
}

static void handover_start_cas(struct client *client, struct handover *handover,
                               struct etcd_cas cas, struct kho_now now)
{
    handover->cas = cas;
    handover->cas.owner = handover;
    int rc = etcd_cas_start(client, &handover->cas);
    if (rc != 0)
        admin_call_end(client, &handover->base, rc, now);
    else
        call_timer_set(client, &handover->base.call, handover->base.call.deadline_ns);
}

/* --- SETTLE: storing the committed map in etcd ------------------------------------------------ */

static void handover_settled(struct client *client, struct etcd_cas *cas, int status,
                             struct kho_now now)
{
    struct handover *handover = cas->owner;
    if (status != 0)
        handover_handle_etcd_error(client, handover, status, now);
    else if (handover->pushed)
        admin_call_end(client, &handover->base, 0, now);
    else
        handover_start_update(client, handover, true, now);
}

static const struct etcd_cas SETTLE = {.goal = ETCD_CAS_SYNC, .end = handover_settled};

/* --- Commit and push -------------------------------------------------------------------------- */

static int handover_edit(struct client *client, struct map_update *change,
                         struct map_update_parts *parts)
{
    struct handover *handover = change->owner;
    bool in_etcd = map_in_etcd(&client->map);

    /* Without the name of a node, the authority passes to etcd. */
    if (handover->authority[0] == '\0') {
        /* The PUSH step needs no edit. -EALREADY makes the update only push the current map. */
        if (handover->pushing || (in_etcd && !handover->force))
            return -EALREADY;
        if (in_etcd && client->map.etcd_id == handover->etcd_id &&
            client->map.etcd_since == change->proposed_epoch)
            return -EALREADY; /* our own update was committed, but its response was lost */
        parts->parts.etcd_id = handover->etcd_id;
        parts->parts.etcd_since = parts->parts.epoch;
        return 0;
    }

    /* Otherwise it returns from etcd to that node, which must be reachable to take over. */
    int index = map_node_by_name(&client->map, handover->authority);
    if (index < 0)
        return -ENOENT;

    /* A handover from one node to another is a change of membership (membership_edit.c). */
    if (!in_etcd)
        return client->map.authority == index ? -EALREADY : KHO_ENOTAUTHORITY;
    if (parts->nodes[index].state != MAP_NODE_UP)
        return -EINVAL;

    parts->parts.authority = (uint16_t)index;
    parts->parts.etcd_id = parts->parts.etcd_since = 0;
    return map_update_check_connected(client, (uint32_t)index, change->now);
}

static void handover_update_ended(struct client *client, struct map_update *change, int status,
                                  struct kho_now now)
{
    struct handover *handover = change->owner;
    /* KHO_EUNAVAILABLE can mean that the map was committed but did not reach a majority of the
     * nodes. The map must then still be stored in etcd (the SETTLE step). */
    bool committed = status == 0 || (status == KHO_EUNAVAILABLE && map_in_etcd(&client->map));
    /* If the update succeeded but the current map does not name etcd, another admin has already
     * reversed the transfer. */
    bool reversed = status == 0 && !map_in_etcd(&client->map);
    handover->pushed = status == 0;
    if (!committed || handover->pushing || handover->authority[0] != '\0' ||
        handover->replaces_etcd || reversed)
        admin_call_end(client, &handover->base, status, now);
    else
        handover_start_cas(client, handover, SETTLE, now);
}

/* Runs COMMIT, or PUSH if `pushing` is set. Both are map updates. In PUSH the edit returns
 * -EALREADY, so the update only pushes the current map. */
static void handover_start_update(struct client *client, struct handover *handover, bool pushing,
                                  struct kho_now now)
{
    handover->pushing = pushing;
    admin_call_prepare_change(&handover->base, &handover->change, handover_edit,
                              handover_update_ended);
    handover->change.overwrite_etcd = handover->replaces_etcd;
    int rc = map_update_start(client, &handover->change, now);
    /* The node that is to become the authority may still be connecting, so try again. */
    if (rc == KHO_EUNAVAILABLE && handover->authority[0] != '\0') {
        handover_pause(client, handover, rc, now);
        return;
    }
    if (rc != 0)
        admin_call_end(client, &handover->base, rc, now);
    admin_call_set_timer(client, &handover->base);
}

/* --- STAGE: preparing etcd -------------------------------------------------------------------- */

static void handover_staged(struct client *client, struct etcd_cas *cas, int status,
                            struct kho_now now)
{
    struct handover *handover = cas->owner;
    handover->etcd_id = cas->etcd_id;
    if (status == 0)
        handover_start_update(client, handover, false, now);
    else
        handover_handle_etcd_error(client, handover, status, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void handover_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct handover *handover = handover_of(base);
    struct etcd_cas stage = {
        .goal = ETCD_CAS_STAGE, .overwrite_etcd = handover->force, .end = handover_staged};
    bool in_etcd = map_in_etcd(&client->map);
    handover->replaces_etcd = in_etcd && handover->force && handover->authority[0] == '\0';
    if (map_is_signed(&client->map) && !signing_is_admin(client))
        admin_call_end(client, base, KHO_EDENIED, now);
    else if (handover->authority[0] != '\0')
        handover_start_update(client, handover, false, now);
    else if (in_etcd && !handover->force)
        handover_start_cas(client, handover, SETTLE, now);
    else
        handover_start_cas(client, handover, stage, now);
}

static const struct admin_kind handover_kind = {
    .start = handover_start,
    .stop = handover_stop,
};

int client_set_authority(struct client *client, const struct kho_set_authority *wanted,
                         uint32_t deadline_ms, void *context, struct kho_now now,
                         kho_call_id *ret_call)
{
    size_t len = wanted->node != NULL ? strlen(wanted->node) : 0;
    if ((wanted->node != NULL && (len < 1 || len > 32)))
        return -EINVAL;
    if (!client->has_etcd)
        return KHO_EETCD;
    struct handover *handover = client_allocate_zeroed(client, sizeof *handover);
    if (handover == NULL)
        return -ENOMEM;
    handover->force = wanted->force != 0;
    if (len > 0)
        memcpy(handover->authority, wanted->node, len);
    return admin_call_submit(client, &handover->base, &handover_kind, CLIENT_SET_AUTHORITY,
                             deadline_ms, context, now, ret_call);
}
