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
#include "change.h"

#define MOVE_PAUSE_NS (200 * CLIENT_MS_NS)

enum move_phase { MOVE_WAIT, MOVE_STAGE, MOVE_CHANGE, MOVE_SETTLE, MOVE_BRING, MOVE_ENDED };

/* Allowed moves, as bits of the phases that may follow. */
static const uint8_t move_moves[] = {
    [MOVE_WAIT] = 1u << MOVE_STAGE | 1u << MOVE_CHANGE | 1u << MOVE_SETTLE | 1u << MOVE_ENDED,
    [MOVE_STAGE] = 1u << MOVE_WAIT | 1u << MOVE_CHANGE | 1u << MOVE_ENDED,
    [MOVE_CHANGE] = 1u << MOVE_WAIT | 1u << MOVE_SETTLE | 1u << MOVE_ENDED,
    [MOVE_SETTLE] = 1u << MOVE_WAIT | 1u << MOVE_BRING | 1u << MOVE_ENDED,
    [MOVE_BRING] = 1u << MOVE_ENDED,
    [MOVE_ENDED] = 0,
};

struct move {
    struct call call;
    enum move_phase phase;
    char home[33]; /* empty: to etcd */
    bool force, forced;
    bool brought; /* a majority of the nodes has the map that hands over */
    uint64_t etcd_id;
    int cause; /* of the last failure that is tried again */
    struct keeper keeper;
    struct change change;
};

static void move_change(struct client *client, struct move *move, enum move_phase phase,
                        struct kho_now now);

static struct move *move_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct move, call);
}

static void move_to(struct move *move, enum move_phase to)
{
    KHO_ASSERT((move_moves[move->phase] & (1u << to)) != 0);
    move->phase = to;
}

static void move_end(struct client *client, struct move *move, int status)
{
    keeper_stop(&move->keeper);
    change_stop(client, &move->change);
    move_to(move, MOVE_ENDED);
    call_end(client, &move->call, status);
}

static void move_timer_set(struct client *client, struct move *move)
{
    if (move->phase != MOVE_ENDED)
        call_timer_set(client, &move->call, kho_min(move->call.deadline_ns, move->change.wake_ns));
}

static void move_pause(struct client *client, struct move *move, int cause, struct kho_now now)
{
    move->cause = cause;
    move_to(move, MOVE_WAIT);
    call_timer_set(client, &move->call,
                   kho_min(now.mono_ns + MOVE_PAUSE_NS, move->call.deadline_ns));
}

/* Etcd said this: begun again, or the end. */
static void move_again(struct client *client, struct move *move, int status, struct kho_now now)
{
    if (status == KHO_EETCDAWAY || status == KHO_EEPOCHOLD)
        move_pause(client, move, status == KHO_EETCDAWAY ? status : 0, now);
    else
        move_end(client, move, status);
}

/* --- Settle ----------------------------------------------------------------------------------- */

static void move_settled(struct client *client, struct keeper *keeper, int status,
                         struct kho_now now)
{
    struct move *move = keeper->owner;
    if (status != 0)
        move_again(client, move, status, now);
    else if (move->brought)
        move_end(client, move, 0);
    else
        move_change(client, move, MOVE_BRING, now);
}

static void move_settle(struct client *client, struct move *move)
{
    move_to(move, MOVE_SETTLE);
    move->keeper = (struct keeper){.want = KEEPER_SETTLE, .end = move_settled, .owner = move};
    int rc = keeper_start(client, &move->keeper);
    if (rc != 0)
        move_end(client, move, rc);
    else
        call_timer_set(client, &move->call, move->call.deadline_ns);
}

/* --- Change ----------------------------------------------------------------------------------- */

static int move_edit(struct client *client, struct change *change, struct change_parts *parts)
{
    struct move *move = change->owner;
    bool kept = map_in_etcd(&client->map);
    if (move->home[0] == '\0') {
        if (move->phase == MOVE_BRING || (kept && !move->force))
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
    (void)now;
    /* Decided, though a majority of the nodes wasn't reached: etcd is given it all the same. */
    bool decided = status == 0 || (status == KHO_EUNAVAILABLE && map_in_etcd(&client->map));
    bool back = status == 0 && !map_in_etcd(&client->map); /* another admin has undone it since */
    move->brought = status == 0;
    if (!decided || move->phase == MOVE_BRING || move->home[0] != '\0' || move->forced || back)
        move_end(client, move, status);
    else
        move_settle(client, move);
}

static void move_wake(struct client *client, struct change *change)
{
    move_timer_set(client, change->owner);
}

/* `phase`: CHANGE, or BRING, in which the edit finds nothing left to change. */
static void move_change(struct client *client, struct move *move, enum move_phase phase,
                        struct kho_now now)
{
    move_to(move, phase);
    move->change.edit = move_edit;
    move->change.end = move_changed;
    move->change.wake = move_wake;
    move->change.owner = move;
    move->change.deadline_ns = move->call.deadline_ns;
    move->change.lost_home = -1;
    move->change.seize = move->forced;
    int rc = change_start(client, &move->change, now);
    if (rc == KHO_EUNAVAILABLE && move->home[0] != '\0') { /* it may only not have been heard yet */
        move_pause(client, move, rc, now);
        return;
    }
    if (rc != 0)
        move_end(client, move, rc);
    move_timer_set(client, move);
}

/* --- Stage ------------------------------------------------------------------------------------ */

static void move_staged(struct client *client, struct keeper *keeper, int status,
                        struct kho_now now)
{
    struct move *move = keeper->owner;
    move->etcd_id = keeper->etcd_id;
    if (status == 0)
        move_change(client, move, MOVE_CHANGE, now);
    else
        move_again(client, move, status, now);
}

static void move_stage(struct client *client, struct move *move)
{
    move_to(move, MOVE_STAGE);
    move->keeper = (struct keeper){
        .want = KEEPER_STAGE, .seize = move->force, .end = move_staged, .owner = move};
    int rc = keeper_start(client, &move->keeper);
    if (rc != 0)
        move_end(client, move, rc);
    else
        call_timer_set(client, &move->call, move->call.deadline_ns);
}

/* --- The call --------------------------------------------------------------------------------- */

static void move_start(struct client *client, struct move *move, struct kho_now now)
{
    bool kept = map_in_etcd(&client->map);
    move->forced = kept && move->force && move->home[0] == '\0';
    if (move->home[0] != '\0')
        move_change(client, move, MOVE_CHANGE, now);
    else if (kept && !move->force)
        move_settle(client, move);
    else
        move_stage(client, move);
}

static void move_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct move *move = move_of(call);
    if (move->phase == MOVE_CHANGE || move->phase == MOVE_BRING)
        change_tick(client, &move->change, now);
    if (move->phase == MOVE_ENDED)
        return;
    if (now.mono_ns >= call->deadline_ns)
        move_end(client, move,
                 move->cause != 0                                    ? move->cause
                 : !client_has_map(client) && client->map_error != 0 ? client->map_error
                                                                     : KHO_EDEADLINE);
    else if (move->phase == MOVE_WAIT && client_has_map(client))
        move_start(client, move, now);
    else
        move_timer_set(client, move);
}

static void move_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    move_end(client, move_of(call), KHO_ECANCELED);
}

static void move_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    if (move_of(call)->phase == MOVE_WAIT)
        call_timer_set(client, call, now.mono_ns);
}

static void move_release(struct client *client, struct call *call)
{
    struct move *move = move_of(call);
    keeper_stop(&move->keeper);
    change_stop(client, &move->change);
    client_release(client, move);
}

static const struct call_kind move_kind = {
    .timer = move_timer,
    .cancel = move_cancel,
    .map_changed = move_map_changed,
    .release = move_release,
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
    move->phase = MOVE_WAIT;
    move->change.wake_ns = CLIENT_NEVER;
    move->force = wanted->force != 0;
    if (len > 0)
        memcpy(move->home, wanted->home, len);
    int rc = call_begin(client, &move->call, &move_kind, CLIENT_MOVE, deadline_ms, context, now);
    if (rc != 0) {
        client_release(client, move);
        return rc;
    }
    if (ret_call != NULL)
        *ret_call = move->call.done.call;
    if (client_has_map(client))
        call_timer_set(client, &move->call, now.mono_ns);
    return 0;
}
