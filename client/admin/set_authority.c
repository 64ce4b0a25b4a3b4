/* move.c: owns CLIENT_MOVE: changes of the place where changes are decided.
 *
 *   to etcd   STAGE: etcd is asked who it is, and given a value under the key (keeper.h). CHANGE:
 *             the home decides the map from which on etcd decides. SETTLE: etcd is given that map.
 *             BRING: so are the nodes, where most of them aren't known to have it.
 *   to etcd, though etcd decides: SETTLE and BRING, for a move that was interrupted. With `force`,
 *             what etcd held is lost for good, or it is another etcd: STAGE, then CHANGE, which
 *             the etcd named here decides.
 *   to a node CHANGE: etcd decides the map from which on that node does.
 *
 * Each step may be interrupted, and the same call again goes on from there: a map in force that
 * hands over is given to etcd by the first client that wants a change. It fails as keeper.c and
 * change.c do; where the map has changed meanwhile, it begins again. */
#include "client/admin/set_authority.h"

#include "client/admin/admin_call.h"

#define MOVE_PAUSE_NS (200 * CLIENT_MS_NS)

struct move {
    struct admin_call base;
    char home[33]; /* empty: to etcd */
    bool force, forced;
    bool brought; /* a majority of the nodes has the map that hands over */
    uint64_t etcd_id;
    bool bringing; /* the change is the BRING step */
    struct keeper keeper;
    struct change change;
};

static void move_change(struct client *client, struct move *move, bool bringing,
                        struct kho_now now);

static struct move *move_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct move, base);
}

static void move_stop(struct client *client, struct admin_call *base)
{
    struct move *move = move_of(base);
    keeper_stop(&move->keeper);
    change_stop(client, &move->change);
}

static void move_pause(struct client *client, struct move *move, int cause, struct kho_now now)
{
    move->base.cause = cause;
    admin_call_retry(client, &move->base, now.mono_ns + MOVE_PAUSE_NS);
}

/* Etcd said this: begun again, or the end. */
static void move_again(struct client *client, struct move *move, int status, struct kho_now now)
{
    if (status == KHO_EETCDAWAY || status == KHO_EEPOCHOLD)
        move_pause(client, move, status == KHO_EETCDAWAY ? status : 0, now);
    else
        admin_call_end(client, &move->base, status, now);
}

/* --- Settle ----------------------------------------------------------------------------------- */

static void move_settled(struct client *client, struct keeper *keeper, int status,
                         struct kho_now now)
{
    struct move *move = keeper->owner;
    if (status != 0)
        move_again(client, move, status, now);
    else if (move->brought)
        admin_call_end(client, &move->base, 0, now);
    else
        move_change(client, move, true, now);
}

static void move_settle(struct client *client, struct move *move, struct kho_now now)
{
    move->keeper = (struct keeper){.want = KEEPER_SETTLE, .end = move_settled, .owner = move};
    int rc = keeper_start(client, &move->keeper);
    if (rc != 0)
        admin_call_end(client, &move->base, rc, now);
    else
        call_timer_set(client, &move->base.call, move->base.call.deadline_ns);
}

/* --- Change ----------------------------------------------------------------------------------- */

static int move_edit(struct client *client, struct change *change, struct change_parts *parts)
{
    struct move *move = change->owner;
    bool kept = map_in_etcd(&client->map);
    if (move->home[0] == '\0') {
        if (move->bringing || (kept && !move->force))
            return -EALREADY;
        if (kept && client->map.etcd_id == move->etcd_id &&
            client->map.etcd_since == change->proposed_epoch)
            return -EALREADY; /* ours, whose answer was lost */
        parts->parts.etcd_id = move->etcd_id;
        parts->parts.etcd_since = parts->parts.epoch;
        return 0;
    }
    int index = map_node_by_name(&client->map, move->home);
    if (index < 0)
        return -ENOENT;
    if (!kept)
        return client->map.home == index ? -EALREADY : KHO_ENOTHOME;
    if (parts->nodes[index].state != MAP_NODE_UP)
        return -EINVAL;
    parts->parts.home = (uint16_t)index;
    parts->parts.etcd_id = parts->parts.etcd_since = 0;
    return change_may_take_office(client, (uint32_t)index, change->now);
}

static void move_changed(struct client *client, struct change *change, int status,
                         struct kho_now now)
{
    struct move *move = change->owner;
    /* Decided, though a majority of the nodes wasn't reached: etcd is given it all the same. */
    bool decided = status == 0 || (status == KHO_EUNAVAILABLE && map_in_etcd(&client->map));
    bool back = status == 0 && !map_in_etcd(&client->map); /* another admin has undone it since */
    move->brought = status == 0;
    if (!decided || move->bringing || move->home[0] != '\0' || move->forced || back)
        admin_call_end(client, &move->base, status, now);
    else
        move_settle(client, move, now);
}

/* Runs CHANGE, or BRING if `bringing`. In BRING the edit finds nothing left to change. */
static void move_change(struct client *client, struct move *move, bool bringing, struct kho_now now)
{
    move->bringing = bringing;
    admin_call_prepare_change(&move->base, &move->change, move_edit, move_changed);
    move->change.seize = move->forced;
    int rc = change_start(client, &move->change, now);
    if (rc == KHO_EUNAVAILABLE && move->home[0] != '\0') { /* it may only not have been heard yet */
        move_pause(client, move, rc, now);
        return;
    }
    if (rc != 0)
        admin_call_end(client, &move->base, rc, now);
    admin_call_set_timer(client, &move->base);
}

/* --- Stage ------------------------------------------------------------------------------------ */

static void move_staged(struct client *client, struct keeper *keeper, int status,
                        struct kho_now now)
{
    struct move *move = keeper->owner;
    move->etcd_id = keeper->etcd_id;
    if (status == 0)
        move_change(client, move, false, now);
    else
        move_again(client, move, status, now);
}

static void move_stage(struct client *client, struct move *move, struct kho_now now)
{
    move->keeper = (struct keeper){
        .want = KEEPER_STAGE, .seize = move->force, .end = move_staged, .owner = move};
    int rc = keeper_start(client, &move->keeper);
    if (rc != 0)
        admin_call_end(client, &move->base, rc, now);
    else
        call_timer_set(client, &move->base.call, move->base.call.deadline_ns);
}

/* --- The call --------------------------------------------------------------------------------- */

static void move_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct move *move = move_of(base);
    bool kept = map_in_etcd(&client->map);
    move->forced = kept && move->force && move->home[0] == '\0';
    if (move->home[0] != '\0')
        move_change(client, move, false, now);
    else if (kept && !move->force)
        move_settle(client, move, now);
    else
        move_stage(client, move, now);
}

static const struct admin_kind move_kind = {
    .start = move_start,
    .stop = move_stop,
};

int client_move(struct client *client, const struct kho_cluster_move *wanted, uint32_t deadline_ms,
                void *context, struct kho_now now, kho_call_id *ret_call)
{
    size_t len = wanted->home != NULL ? strlen(wanted->home) : 0;
    if ((wanted->home != NULL && (len < 1 || len > 32)))
        return -EINVAL;
    if (!client->has_provider)
        return KHO_EETCD;
    struct move *move = client_allocate_zeroed(client, sizeof *move);
    if (move == NULL)
        return -ENOMEM;
    move->force = wanted->force != 0;
    if (len > 0)
        memcpy(move->home, wanted->home, len);
    return admin_call_submit(client, &move->base, &move_kind, CLIENT_MOVE, deadline_ms, context,
                             now, ret_call);
}
