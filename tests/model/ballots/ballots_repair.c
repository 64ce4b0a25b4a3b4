/* ballots_repair.c: losses, new epochs, repair, rebalancing and purging in the model of R8 and R9.
 *
 * A repair pass has no steps for moving records, because the copies and rewrites of ballots_write.c
 * can happen at any time. Its other requests come at the worst possible time. It lists versions and
 * promises at the very start of its epoch, when they are lowest. It fences a target at the very
 * end, so that the fence prevents as little as possible. */
#include "tests/model/ballots/ballots.h"

static bool has_marker(const struct state *s)
{
    for (uint32_t i = 0; i < node_count(s); i++)
        if (s->nodes[i].health != INTACT)
            return true;
    return false;
}

/* --- Epochs ----------------------------------------------------------------------------------- */

static void pass_reset(struct state *s)
{
    s->pass = (struct pass){0};
    for (uint32_t i = 0; i < node_count(s); i++)
        s->nodes[i].listed = s->nodes[i].complete = false;
}

/* Ends everything that counts only in one epoch. A ballot that was not sent may start again. */
static void epoch_end(struct search *search, struct state *s)
{
    bool promises_end = search_enabled(search, PROMISES_IN_EPOCH);
    for (uint32_t b = 1; b <= BALLOTS_MAX; b++) {
        if (s->ballots[b].phase == PREPARING && promises_end)
            s->ballots[b] = (struct ballot){0};
        if (s->ballots[b].phase == SENT && search_enabled(search, WRITE_IN_EPOCH))
            s->ballots[b].phase = EXPIRED;
    }
    for (uint32_t i = 0; i < node_count(s); i++) {
        struct node *node = &s->nodes[i];
        node->reported = 0;
        if (promises_end)
            node->promised = node->voted = 0;
        if (!is_replica(s, i))
            *node = (struct node){0};
    }
    if (!s->round.listed)
        round_reset(s);
    pass_reset(s);
    s->marker_new = false;
}

/* Lists the `nodes`. Returns false if their listings would prove nothing. */
static bool pass_list(struct search *search, struct state *s, uint32_t nodes)
{
    for (uint32_t i = 0; i < node_count(s); i++) {
        struct node *node = &s->nodes[i];
        if (!set_has(nodes, i))
            continue;
        if (node->health == DAMAGED ||
            (node->health == SUSPECT && search_enabled(search, SUSPECT_NOT_LISTED)))
            return false;
        node->listed = true;
        s->pass.version = (uint8_t)kho_max(s->pass.version, node->version);
        s->pass.promise = (uint8_t)kho_max(s->pass.promise, node->promise);
    }
    return true;
}

/* `s` has a new map, for the reason `cause`. If there is anything to repair, a pass lists R - Q + 1
 * replicas of the previous placement. Listing more could only raise the results. */
static void epoch_steps(struct search *search, struct state *s, const char *cause)
{
    epoch_end(search, s);
    if (s->rebalance != JOINT && !has_marker(s)) {
        STEP(search, s, "new epoch: %s", cause);
        return;
    }
    uint32_t placement = previous_placement(s);
    uint32_t counted = search_enabled(search, OLD_OWN_OVERLAP) ? placement : current_placement(s);
    uint32_t needed = set_count(placement) - set_count(counted) / 2;
    for (uint32_t nodes = placement; nodes != 0; nodes = (nodes - 1) & placement) {
        struct state next = *s;
        if (set_count(nodes) == needed && pass_list(search, &next, nodes))
            STEP(search, &next, "new epoch: %s; repair lists version %d and promise %d on %u nodes",
                 cause, next.pass.version, next.pass.promise, needed);
    }
}

/* --- Losses ----------------------------------------------------------------------------------- */

/* Returns a copy of the state in which node i has a new damage marker. */
static struct state with_marker(const struct state *s, uint32_t i, enum health health)
{
    struct state next = *s;
    next.nodes[i].health = health & 3;
    next.marker_new = true;
    next.loss_pending = false;
    for (uint32_t k = 0; k < node_count(s); k++)
        next.nodes[k].older = 0;
    return next;
}

/* Node i goes back to the older version in its log, or to none. */
static void version_loss_steps(struct search *search, const struct state *s, uint32_t i,
                               uint8_t older, const char *verb)
{
    for (uint32_t keeps_older = 0; keeps_older <= (older != 0); keeps_older++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        node->version = keeps_older ? older : 0;
        node->older = 0;
        node->value_lost = false;
        STEP(search, &next, "n%d %s version %d, and is left with %d", s->node_names[i], verb,
             s->nodes[i].version, node->version);
    }
}

static void loss_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    struct state next;
    if (bounds->loss == LOSS_DISK) {
        char cause[40];
        next = with_marker(s, i, DAMAGED);
        next.nodes[i] =
            (struct node){.health = DAMAGED, .promised = node->promised, .voted = node->voted};
        snprintf(cause, sizeof cause, "n%d is readmitted with an empty disk", s->node_names[i]);
        epoch_steps(search, &next, cause);
    } else if (node->version == 0) {
        return;
    } else if (bounds->loss == LOSS_RECORD) {
        next = with_marker(s, i, DAMAGED);
        version_loss_steps(search, &next, i, node->older, "loses");
    } else if (bounds->loss == LOSS_TAIL) {
        next = with_marker(s, i, SUSPECT);
        next.nodes[i].in_flight = 0;
        version_loss_steps(search, &next, i, node->older, "restarts as a suspect without");
    } else {
        next = with_marker(s, i, VALUE_DAMAGED);
        next.nodes[i].value_lost = true;
        next.nodes[i].older = node->older;
        search_step(search, &next, "n%d loses the value of version %d", s->node_names[i],
                    node->version);
    }
}

/* --- Repair ----------------------------------------------------------------------------------- */

static bool has_listed_version(const struct state *s, const struct node *node)
{
    return node->version >= s->pass.version && !node->value_lost;
}

static void fence(struct state *s, uint32_t i)
{
    s->nodes[i].promise = (uint8_t)kho_max(s->nodes[i].promise, s->pass.promise);
}

/* Node i has a marker from an earlier epoch, and the pass has listed enough other replicas. */
static void marker_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    const struct ballots_bounds *bounds = search_bounds(search);
    struct state next = *s;
    if (bounds->loss == LOSS_DISK && !set_has(previous_placement(s), i)) {
        /* A joining replica that was wiped is no worse than one that has just joined. */
        next.nodes[i].health = INTACT;
        STEP(search, &next, "repair clears the marker of n%d, which is joining", s->node_names[i]);
    } else if (has_listed_version(s, node)) {
        next.nodes[i].health = INTACT;
        if (search_enabled(search, REPAIR_FENCES))
            fence(&next, i);
        if (s->rebalance != JOINT)
            pass_reset(&next);
        STEP(search, &next, "repair clears the marker of n%d", s->node_names[i]);
    } else if (node->value_lost && node->version > s->pass.version && node->in_flight == 0) {
        if (search_enabled(search, DISCARD_UNKNOWN))
            next.nodes[i].health = DAMAGED;
        next.marker_new = search_enabled(search, DISCARD_NEW_MARKER);
        version_loss_steps(search, &next, i, node->older, "discards");
    }
}

/* --- Rebalancing ------------------------------------------------------------------------------ */

/* A replica stays complete for the pass even if it loses the version afterwards. */
void pass_update(struct state *s)
{
    for (uint32_t i = s->moves; s->rebalance == JOINT && i < node_count(s); i++)
        if (s->nodes[i].health != DAMAGED && has_listed_version(s, &s->nodes[i]))
            s->nodes[i].complete = true;
}

/* The new placement stands alone once a majority of it is complete and fenced. */
static void finish_steps(struct search *search, const struct state *s)
{
    uint32_t placement = new_placement(s);
    for (uint32_t nodes = placement; nodes != 0; nodes = (nodes - 1) & placement) {
        if (set_count(nodes) != s->new_count / 2u + 1)
            continue;
        struct state next = *s;
        bool complete = true;
        for (uint32_t i = s->moves; i < node_count(s); i++) {
            if (!set_has(nodes, i))
                continue;
            complete &= s->nodes[i].complete;
            if (search_enabled(search, MOVE_FENCES))
                fence(&next, i);
        }
        next.rebalance = FINISHED;
        if (complete)
            epoch_steps(search, &next, "the rebalance is finished");
    }
}

static void rebalance_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    if (s->rebalance == NOT_BEGUN) {
        next.rebalance = search_enabled(search, GROW_JOINT) ? JOINT : FINISHED;
        next.old_majority =
            (uint8_t)((search_enabled(search, OLD_OWN_MAJORITY) ? s->old_count : s->new_count) / 2 +
                      1);
        next.new_majority =
            (uint8_t)((search_enabled(search, NEW_OWN_MAJORITY) ? s->new_count : s->old_count) / 2 +
                      1);
        epoch_steps(search, &next, "a rebalance begins");
    } else if (s->rebalance == JOINT) {
        next.rebalance = CANCELLED;
        epoch_steps(search, &next, "the rebalance is cancelled");
        finish_steps(search, s);
    }
}

/* --- Purging ---------------------------------------------------------------------------------- */

/* The watermark rises to a tombstone that all replicas have, and each purges it at its own time. */
static void purge_steps(struct search *search, const struct state *s)
{
    uint8_t version = s->nodes[0].version;
    bool all_have_it = version != 0 && s->ballots[version].tombstone;
    for (uint32_t i = 0; i < node_count(s); i++) {
        const struct node *node = &s->nodes[i];
        all_have_it &= node->version == version;
        if (s->watermark != 0 && node->version == s->watermark && !node->purged) {
            struct state next = *s;
            next.nodes[i].purged = true;
            search_step(search, &next, "n%d purges tombstone %d", s->node_names[i], s->watermark);
        }
    }
    if (s->watermark == 0 && all_have_it) {
        struct state next = *s;
        next.watermark = version;
        epoch_steps(search, &next, "the purge watermark rises to the tombstone");
    }
}

void repair_steps(struct search *search, const struct state *s)
{
    const struct ballots_bounds *bounds = search_bounds(search);
    for (uint32_t i = 0; i < node_count(s); i++) {
        if (s->loss_pending && is_replica(s, i))
            loss_steps(search, s, i);
        if (s->nodes[i].health != INTACT && !s->nodes[i].listed && !s->marker_new)
            marker_steps(search, s, i);
    }
    if (s->marker_new) {
        struct state next = *s;
        epoch_steps(search, &next, "a replica has a new marker");
    }
    if (old_placement(s) != new_placement(s))
        rebalance_steps(search, s);
    if (bounds->deletes)
        purge_steps(search, s);
}
