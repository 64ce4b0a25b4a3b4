/* watermarks.c: models R7. Deleted records stay deleted although their tombstones are eventually
 * purged, and a write that follows a delete is not mistaken for the deleted record.
 *
 * Modelled:
 *
 * - a put of the value X, a delete and a rewrite, which collect promises (R8), and whose messages
 *   are delayed or resent;
 * - faulty writers that send a write again in a later epoch, against R8.6. Only they can be below
 *   the watermark, so they show what the nodes' refusal of stale writes is for;
 * - a slow copier of X (a repair), which sends with each copy the target's purge
 *   generation that it was given before it read X;
 * - the purge: each node is checked for the tombstone before and after the map's purge watermark
 *   rises, and then each node purges it;
 * - another key's tombstone, which also raises the watermark;
 * - an older tombstone that one replica still has;
 * - restarts, which purge again the tombstones that they find in the log;
 * - older versions that remain in segments and reappear when nothing shadows them;
 * - a replica that loses its newest entry, responds "unknown", and is repaired in a raised epoch;
 * - a replica that is replaced by an empty one, and the return of the former replica.
 *
 * Gets are not modelled as operations. Instead, each state is checked for what a get would return
 * from every pair of replicas.
 *
 * Not modelled: the single steps of an epoch change (see damage.c and mapchange.c; here all nodes
 * change at once), and the age of a tombstone, because any message may be delayed without limit
 * here.
 *
 * The implementation is in:
 *
 * - node/store/store_write.c: refuses stale writes and compares purge generations;
 * - client/lib/reconcile/reconcile.c: gets the purge generations before it reads the source;
 * - client/lib/kv/quorum/write.c: decides whether a refused write may get a new version;
 * - client/admin/repair/purge.c: checks the replicas, raises the watermark, and purges;
 * - node/store/maintenance/purge_check.c: finds tombstones that shadow no older version;
 * - node/store/store_purge.c: purges, and purges again at startup;
 * - node/store/store_map.c and node/store/recovery/index_load.c: discard a former replica's
 *   data. */
#include "tests/model/watermarks.h"

static const struct clause watermarks_clauses[] = {
    [FIRST_HAND_WATERMARK] =
        {"first-hand-watermark",
         "a first-hand write at or below the watermark of an absent key is refused", "resend",
         NULL},
    [DELETE_WATERMARK] = {"delete-watermark",
                          "a first-hand delete at or below the watermark is always refused",
                          "others", NULL},
    [COPY_EPOCH] = {"copy-epoch", "a copy is written under the epoch of its source", "damage",
                    NULL},
    [PURGE_GENERATION] =
        {"purge-generation",
         "a copy is refused if the target has purged a tombstone since the source was read",
         "purge",
         "the watermark rises in its own epoch before any purge, so an earlier copy has an older "
         "epoch; this clause is kept as a second guard (see copy-guards)"},
    [COPY_GUARDS] =
        {"copy-guards",
         "copy-epoch or purge-generation protects a replica that has purged a tombstone", "purge",
         NULL},
    [ABOVE_WATERMARK] = {"above-watermark", "a new version is above the watermark", "resend",
                         "without it a put is refused as stale for ever, but nothing is lost"},
    [ALL_HAVE] = {"all-have", "a tombstone is purged once all replicas have it", "purge", NULL},
    [OLDER_GONE] = {"older-gone",
                    "a replica purges a tombstone only if its segments hold no older version",
                    "purge", NULL},
    [OLDER_GONE_EVERYWHERE] =
        {"older-gone-all",
         "a tombstone is purged only if no replica's segments hold an older version", "damage",
         NULL},
    [CHECKED_BEFORE] = {"checked-before", "all replicas are checked before the watermark rises",
                        "damage", NULL},
    [CHECKED_AGAIN] = {"checked-again",
                       "all replicas are checked again after the watermark has risen", "damage",
                       NULL},
    [CURRENT_EPOCH] = {"epoch", "checks from before another epoch change do not count", "twice",
                       NULL},
    [JOINER_WATERMARK] = {"joiner-watermark", "a joining replica has the watermark from the start",
                          "join", NULL},
    [FORMER_DISCARDS] = {"former-discards", "a former replica discards what it held", "return",
                         NULL},
    [RETRY_ALL_REFUSED] = {"retry-refused",
                           "a stale write gets a new version only if no replica can have it",
                           "stale-rewrite", NULL},
    [RETRY_SENT_ONCE] = {"retry-once", "a stale write gets a new version only if it was sent once",
                         "retry", NULL},
    [PROMISE_REFUSES] = {"promise-refuses", "a write below a promise is refused", "rewrite", NULL},
};

static const struct scenario watermarks_scenarios[] = {
    {"purge", "a put, a delete, a copier",
     &(struct watermarks_bounds){.copier = true, .arbitrary_clocks = true}},
    {"rewrite", "a put, a delete, a rewrite", &(struct watermarks_bounds){.rewrite = true}},
    {"rewrite-damage", "X is stored; a delete, a rewrite, a replica loses its newest entry",
     &(struct watermarks_bounds){.preloaded = true, .rewrite = true, .damages = 1}},
    {"rewrite-join", "X is stored; a delete, a rewrite, a replica is replaced by an empty one",
     &(struct watermarks_bounds){.preloaded = true, .rewrite = true, .joins = 1}},
    {"resend", "a put that is sent again, a delete",
     &(struct watermarks_bounds){.outlives_epoch = true, .resend = true, .arbitrary_clocks = true}},
    {"others", "a put, a delete, a copier, a replica purges another key's tombstone",
     &(struct watermarks_bounds){.outlives_epoch = true, .copier = true, .other_key_purges = 1}},
    {"damage", "X is stored; a delete, a copier, a replica loses its newest entry",
     &(struct watermarks_bounds){
         .preloaded = true, .copier = true, .arbitrary_clocks = true, .damages = 1}},
    {"twice", "X is stored; a delete, a copier, two losses of a newest entry, exact clocks",
     &(struct watermarks_bounds){
         .outlives_epoch = true, .preloaded = true, .copier = true, .damages = 2}},
    {"join", "a put, a delete, a replica is replaced by an empty one",
     &(struct watermarks_bounds){.outlives_epoch = true, .joins = 1}},
    {"return", "X is stored; a delete, a replica is replaced, and comes back",
     &(struct watermarks_bounds){.preloaded = true, .arbitrary_clocks = true, .joins = 2}},
    {"stale",
     "one replica still has an old tombstone; a put that is stale on the others, a delete, a "
     "copier",
     &(struct watermarks_bounds){
         .outlives_epoch = true, .late_put = true, .copier = true, .retry_stale = true}},
    {"stale-rewrite", "the same stale put, a delete, a rewrite",
     &(struct watermarks_bounds){.late_put = true, .rewrite = true, .retry_stale = true}},
    {"retry", "a put that is sent again, refused as stale and given a new version; a delete",
     &(struct watermarks_bounds){
         .outlives_epoch = true, .retry_stale = true, .resend = true, .arbitrary_clocks = true}},
};

/* --- Epochs ----------------------------------------------------------------------------------- */

static void copier_restart(struct state *s)
{
    s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].copied = s->nodes[i].generation_changed = false;
}

/* All nodes and clients adopt a new epoch. Responses, the copier's read and the purge's checks from
 * the old epoch no longer count. */
static void epoch_change(struct search *search, struct state *s)
{
    watermarks_end_epoch(search, s);
    if (search_enabled(search, COPY_EPOCH) && search_enabled(search, COPY_GUARDS))
        copier_restart(s);
    if (search_enabled(search, CURRENT_EPOCH))
        checks_reset(s);
}

/* --- The copier ------------------------------------------------------------------------------- */

/* Returns true if the node refuses the copy because of a purge (node/store/store_write.c). */
static bool copy_refused(struct search *search, const struct state *s, const struct node *node)
{
    return s->copier_version != 0 && node->generation_changed && node->current == 0 &&
           counter_of(s->copier_version) <= node->purged_counter &&
           search_enabled(search, PURGE_GENERATION) && search_enabled(search, COPY_GUARDS);
}

/* The copier reads X from node i or, once it has read X, writes it to node i. It fetches the
 * targets' purge generations immediately before the read. Fetching them earlier need not be
 * modelled, because that would only cause more refusals. */
static void copier_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    if (node->copied)
        return;
    next.nodes[i].copied = true;
    if (copy_refused(search, s, node)) {
        copier_restart(&next);
        STEP(search, &next, "n%d refuses the copy of %s, since it has purged a tombstone",
             s->node_names[i], version_text(s->copier_version));
    } else if (s->copier_version != 0) {
        node_store(&next.nodes[i], s->copier_version);
        STEP(search, &next, "n%d accepts the copy of %s", s->node_names[i],
             version_text(s->copier_version));
    } else if (is_value(node->current) && is_chosen(s, node->current) && !node->damaged) {
        next.copier_version = node->current;
        STEP(search, &next, "the copier reads %s from n%d", version_text(node->current),
             s->node_names[i]);
    }
}

/* A repair copies a chosen tombstone to a replica that lacks it, unless that replica has purged
 * it. */
static void reconcile_step(struct search *search, const struct state *s, uint32_t from, uint32_t to)
{
    struct state next = *s;
    const struct node *source = &s->nodes[from], *node = &s->nodes[to];
    uint8_t version = source->current;
    if (version <= node->current || !is_tombstone(version) || !is_chosen(s, version) ||
        source->damaged || (node->current == 0 && counter_of(version) <= node->purged_counter))
        return;
    node_store(&next.nodes[to], version);
    STEP(search, &next, "%s is copied from n%d to n%d", version_text(version), s->node_names[from],
         s->node_names[to]);
}

/* --- Purging ---------------------------------------------------------------------------------- */

/* Returns true if the node has the tombstone and no older version. */
static bool is_purgeable(struct search *search, const struct state *s, const struct node *node)
{
    bool older = node->older != 0 && search_enabled(search, OLDER_GONE_EVERYWHERE) &&
                 search_enabled(search, OLDER_GONE);
    return !node->damaged && !older && node->current == s->ops[DELETE].version;
}

/* The purge checks that node i has the tombstone and no older version. Every node is checked twice,
 * before and after the watermark rises. */
static void check_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    bool first = !s->watermark_raised;
    if (!search_enabled(search, first ? CHECKED_BEFORE : CHECKED_AGAIN) ||
        (first ? s->nodes[i].checked : s->nodes[i].rechecked))
        return;
    if (is_purgeable(search, s, &s->nodes[i])) {
        if (first)
            next.nodes[i].checked = true;
        else
            next.nodes[i].rechecked = true;
        STEP(search, &next, "the purge confirms%s that n%d has the tombstone",
             first ? "" : " again", s->node_names[i]);
    } else if (!first) {
        checks_reset(&next);
        STEP(search, &next, "n%d fails the second check, so all checks start over",
             s->node_names[i]);
    }
}

/* Commits a map with a higher watermark, which all nodes adopt. */
static void raise_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint8_t checked[NODES];
    for (uint32_t i = 0; i < NODES; i++)
        checked[i] = s->nodes[i].checked;
    epoch_change(search, &next);
    for (uint32_t i = 0; i < NODES; i++)
        next.nodes[i].checked = checked[i];
    next.watermark_raised = true;
    next.watermark = (uint8_t)kho_max(s->watermark, counter_of(s->ops[DELETE].version));
    STEP(search, &next, "the watermark rises to %d", next.watermark);
}

/* Records a purge on the node, as node/store/store_purge.c does. */
static void node_record_purge(const struct state *s, struct node *node, uint8_t counter)
{
    if (counter <= node->purged_counter)
        return;
    node->purged_counter = counter;
    node->generation_changed |= s->copier_version != 0;
}

/* Node i purges the tombstone, at any time after the checks. Once one node has purged it, the
 * others may do so too, even if the checks have been reset since. */
static void purge_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t tombstone = s->ops[DELETE].version;
    if (node->current != tombstone || (node->older != 0 && search_enabled(search, OLDER_GONE)))
        return;
    node->current = node->older;
    node->older = 0;
    node_record_purge(&next, node, counter_of(tombstone));
    next.purged_tombstone = (uint8_t)kho_max(s->purged_tombstone, tombstone);
    STEP(search, &next, "n%d purges %s, and has %s now", s->node_names[i], version_text(tombstone),
         version_text(node->current));
}

static void tombstone_steps(struct search *search, const struct state *s)
{
    uint32_t checked = 0, rechecked = 0,
             all_replicas = search_enabled(search, ALL_HAVE) ? NODES : MAJORITY;
    if (s->ops[DELETE].phase < WRITING)
        return;
    for (uint32_t i = 0; i < NODES; i++) {
        checked += s->nodes[i].checked;
        rechecked += s->nodes[i].rechecked;
    }
    if (!s->watermark_raised &&
        (checked >= all_replicas || !search_enabled(search, CHECKED_BEFORE)))
        raise_step(search, s);
    bool agreed = s->watermark_raised &&
                  (rechecked >= all_replicas || !search_enabled(search, CHECKED_AGAIN));
    for (uint32_t i = 0; i < NODES; i++) {
        check_steps(search, s, i);
        if (agreed || s->purged_tombstone == s->ops[DELETE].version)
            purge_step(search, s, i);
    }
}

/* A restart drops any tombstone whose counter is at most `purged_counter`. If a segment still holds
 * an older version of the key, that version becomes current. */
static void restart_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->current == 0 || !is_tombstone(node->current) ||
        counter_of(node->current) > node->purged_counter)
        return;
    node->current = node->older;
    node->older = 0;
    STEP(search, &next, "n%d starts again without %s, and has %s", s->node_names[i],
         version_text(s->nodes[i].current), version_text(node->current));
}

static void segment_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    uint32_t purged = 0;
    for (uint32_t k = 0; k < NODES; k++)
        purged += s->nodes[k].purged_other_key;
    if (node->older != 0) {
        next.nodes[i].older = 0;
        STEP(search, &next, "n%d removes %s by compaction", s->node_names[i],
             version_text(node->older));
    }
    next = *s;
    if (node->purged_other_key || purged == bounds->other_key_purges)
        return;
    if (!s->raised_for_other_key) {
        for (uint32_t k = 0; k < NODES; k++)
            if (s->nodes[k].damaged ||
                (s->nodes[k].current != 0 && is_tombstone(s->nodes[k].current)))
                /* All keys share the watermark. It cannot rise for another key while this key has a
                 * damaged replica or a tombstone, which would have to be checked first. */
                return;
        next.raised_for_other_key = true;
        epoch_change(search, &next);
        next.watermark = (uint8_t)kho_max(s->watermark, OTHER_KEY_WATERMARK);
        STEP(search, &next, "the watermark rises to %d for another key's tombstone",
             next.watermark);
        return;
    }
    next.nodes[i].purged_other_key = true;
    node_record_purge(&next, &next.nodes[i], OTHER_KEY_WATERMARK);
    STEP(search, &next, "n%d purges another key's tombstone@%d", s->node_names[i],
         OTHER_KEY_WATERMARK);
}

/* --- Damage and joining replicas -------------------------------------------------------------- */

static bool any_damaged(const struct state *s)
{
    bool damaged = false;
    for (uint32_t i = 0; i < NODES; i++)
        damaged |= s->nodes[i].damaged;
    return damaged;
}

static void damage_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (s->damages == bounds->damages || node->current == 0 || any_damaged(s))
        return;
    next.damages++;
    next.epoch_raised = false;
    node->current = node->older;
    node->older = 0;
    node->damaged = true;
    STEP(search, &next, "n%d loses %s, has %s now, and is marked as damaged", s->node_names[i],
         version_text(s->nodes[i].current), version_text(node->current));
}

static void join_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    bool former_returns = s->joins == 1;
    if (s->joins == bounds->joins || any_damaged(s) || (former_returns && !node->joined))
        return;
    if (!former_returns) {
        next.former[0] = node->current;
        next.former[1] = node->older;
    }
    bool keeps = former_returns && !search_enabled(search, FORMER_DISCARDS);
    next.joins++;
    next.epoch_raised = true;
    node->current = keeps ? s->former[0] : 0;
    node->older = keeps ? s->former[1] : 0;
    node->purged_counter = node->promise = 0;
    node->joined = true;
    node->damaged = true;
    for (uint32_t op = 0; op < OPS; op++)
        if (node->write_state[op] > IN_TRANSIT)
            node->write_state[op] = NOT_SENT;
    node->checked = node->rechecked = 0;
    epoch_change(search, &next);
    STEP(search, &next, "n%d is replaced by %s, which has %s", s->node_names[i],
         former_returns ? "the former replica" : "an empty one", version_text(node->current));
}

/* Repairs node i: raises the epoch, lists the other replicas, and copies their newest version. */
static void repair_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t listed = 0;
    if (!s->nodes[i].damaged)
        return;
    if (!s->epoch_raised) {
        next.epoch_raised = true;
        epoch_change(search, &next);
        STEP(search, &next, "repair raises the epoch");
        return;
    }
    for (uint32_t k = 0; k < NODES; k++) {
        listed += s->nodes[k].listed;
        if (k == i || s->nodes[k].listed)
            continue;
        next = *s;
        next.nodes[k].listed = true;
        next.listed_version = (uint8_t)kho_max(s->listed_version, s->nodes[k].current);
        next.listed_promise = (uint8_t)kho_max(s->listed_promise, s->nodes[k].promise);
        STEP(search, &next, "repair lists n%d: %s", s->node_names[k],
             version_text(s->nodes[k].current));
    }
    /* A version that is not chosen must be rewritten first (R8.9). */
    if (listed < NODES - 1 ||
        (s->listed_version > s->nodes[i].current && !is_chosen(s, s->listed_version)))
        return;
    next = *s;
    bool already_purged = is_tombstone(s->listed_version) && node->current == 0 &&
                          counter_of(s->listed_version) <= node->purged_counter;
    if (s->listed_version != 0 && !already_purged)
        node_store(node, s->listed_version);
    node->damaged = false;
    node->promise = (uint8_t)kho_max(node->promise, s->listed_promise);
    next.listed_version = next.listed_promise = next.epoch_raised = 0;
    for (uint32_t k = 0; k < NODES; k++)
        next.nodes[k].listed = false;
    STEP(search, &next, "repair is done with n%d, which has %s now", s->node_names[i],
         version_text(node->current));
}

/* --- The model -------------------------------------------------------------------------------- */

/* Sets up a state in which the put has chosen a version that is now below the watermark, but has
 * not been sent. Two replicas have purged an older tombstone of the key. The third will purge it at
 * its next restart. */
static void init_late_put(struct state *s)
{
    s->ops[PUT] = (struct op){.phase = WRITING, .version = 4};
    s->watermark = counter_of(s->ops[PUT].version);
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].write_state[PUT] = WAITING_TO_SEND;
        s->nodes[i].purged_counter = 1;
    }
    s->nodes[0].current = 2 + DELETE;
    s->chosen = 1u << 1;
}

static void watermarks_begin(void *state, const void *arg)
{
    const struct watermarks_bounds *bounds = arg;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->node_names[i] = (uint8_t)i;
        s->nodes[i].current = bounds->preloaded ? 2 : 0;
    }
    s->ops[REWRITE].phase = bounds->rewrite ? IDLE : DONE;
    if (bounds->late_put)
        init_late_put(s);
    if (!bounds->preloaded)
        return;
    s->ops[PUT] = (struct op){.phase = DONE, .version = 2};
    s->newest_version = 2;
    s->chosen = 1u << 1;
    s->x_was_visible = true;
}

static void watermarks_expand(struct search *search, const void *state)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    watermarks_op_steps(search, s, PUT);
    watermarks_op_steps(search, s, DELETE);
    watermarks_op_steps(search, s, REWRITE);
    tombstone_steps(search, s);
    for (uint32_t i = 0; i < NODES; i++) {
        /* The gets' history is costly, and watermarks_check() has its own test for a rewrite. */
        for (uint32_t k = i + 1; k < NODES && (!bounds->rewrite || bounds->retry_stale); k++)
            watermarks_get_steps(search, s, i, k);
        for (uint32_t k = 0; k < NODES; k++)
            reconcile_step(search, s, k, i);
        if (bounds->copier)
            copier_steps(search, s, i);
        segment_steps(search, s, i);
        restart_step(search, s, i);
        damage_steps(search, s, i);
        join_steps(search, s, i);
        repair_steps(search, s, i);
    }
}

/* Resets fields that no longer affect any step, so that equivalent states merge, and sorts the
 * nodes. */
static void watermarks_sort(void *state)
{
    struct state *s = state;
    bool copying = false, writing = false;
    for (uint32_t op = 0; op < OPS; op++)
        for (uint32_t i = 0; i < NODES; i++)
            writing |= s->ops[op].phase != DONE || s->nodes[i].write_state[op] == WAITING_TO_SEND ||
                       s->nodes[i].write_state[op] == IN_TRANSIT;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        for (uint32_t op = 0; op < OPS; op++)
            if (s->ops[op].phase == DONE && node->write_state[op] > IN_TRANSIT)
                node->write_state[op] = NOT_SENT;
        copying |= !node->copied;
        if (!writing)
            node->promise = s->listed_promise = 0;
    }
    if (!copying)
        s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].generation_changed &= s->copier_version != 0 && !s->nodes[i].copied;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *watermarks_violation(const void *state)
{
    static const char *const descriptions[] = {
        [DELETED_IS_BACK] = "a get returns X, although its delete was acknowledged",
        [REWRITE_UNDOES] = "a rewrite has undone a put or a delete",
        [LOST] = "a get misses X, which was acknowledged or read",
        [APPLIED_TWICE] = "X was read, was gone, and is back, though it was put once"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_watermarks = {
    .name = "watermarks",
    .rules = "R7",
    .scenarios = watermarks_scenarios,
    .scenario_count = KHO_COUNT_OF(watermarks_scenarios),
    .clauses = watermarks_clauses,
    .clause_count = KHO_COUNT_OF(watermarks_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = watermarks_begin,
    .expand = watermarks_expand,
    .canonicalize = watermarks_sort,
    .violation = watermarks_violation,
};
