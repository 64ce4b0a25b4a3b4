/* mapchange.c: models R5 for rebalancing. While the replica set of a partition changes, no
 * acknowledged write is lost and reads are monotonic, even if any participant stops midway.
 *
 * Modelled:
 *
 * - the sequence of maps: the old placement alone, a joint map with both placements, and then the
 *   new placement alone, or the old one again if the change is cancelled;
 * - a third ("other") placement. It replaces the new one in the joint map because the joining node
 *   has died, or it starts a new change after a cancelled one;
 * - the same replicas joining a second time;
 * - puts, rewrites and gets (clients.h);
 * - nodes and clients that adopt maps at their own time, and clients that return to an older map;
 * - commits that are in flight when a node stores a newer map, and late messages of an older map;
 * - one or two admins, who list old replicas, copy, commit the end of the change, and may die;
 * - a new replica that loses the key meanwhile, responds "unknown", and is repaired under another
 *   joint map while the admin continues. This repair is one step; damage.c has the details.
 *
 * Not modelled:
 *
 * - the hash of a map, because a single map authority never commits two maps of one epoch;
 * - how a map reaches a node, and how a lost authority is replaced (authority.c);
 * - the purge watermarks of a new replica, and the data of a former one (watermarks.c);
 * - damage together with a third placement.
 *
 * The implementation is in:
 *
 * - client/lib/base/quorum.h, used by client/lib/kv/quorum/: majorities in both placements;
 * - client/lib/rpc/epoch.c: chooses the epoch that a client works in;
 * - client/lib/kv/key_op.c: restarts an operation;
 * - node/server/dispatch.c: refuses requests of another epoch;
 * - node/server/data/handle_write.c: does not acknowledge a write accepted in a lower epoch;
 * - client/admin/repair/repair_partition.c: proves which replicas were listed, which have all the
 * data
 *   ("complete"), and which have no newer version than a repaired replica, and so are dominated;
 * - client/admin/repair/repair.c: ends the change only if the placements, and the epochs in which
 * their replicas joined, are those of the proof (the map's epoch may have risen since);
 * - node/server/admin/handle_admin.c and client/lib/map/map_update.c: the compare-and-swap of the
 * map;
 * - client/admin/membership/membership_edit.c: cancels a change, and keeps the old placement
 * beside a third one. */
#include "tests/model/clients.h"

enum { NODES = 6, MAJORITY = 2, ADMINS = 2 };

/* The maps. Of two maps with the same epoch, at most one is committed. */
enum {
    OLD_ALONE,
    JOINT,
    JOINT_RAISED,
    NEW_ALONE,
    CANCELLED,
    JOINT_OTHER,
    OTHER_ALONE,
    OTHER_CANCELLED,
    MAPS
};
/* The placements, as bits. OTHER is a third placement, which replaces NEW before the change to NEW
 * is complete. */
enum { OLD = 1, NEW = 2, OTHER = 4 };

enum mapchange_clause {
    JOINT_PROMISES,
    JOINT_WRITE,
    JOINT_READ,
    JOINT_REWRITE,
    FENCE,
    FENCE_BOTH,
    LIST_FENCED,
    COPY_FROM_TWO,
    FINISH_MAJORITY,
    COUNT_IN_EPOCH,
    LOWER_REFUSED,
    HIGHER_REFUSED,
    LATE_NOT_ACKED,
    DOMINATE_OLD,
    ONE_AUTHORITY,
    OLD_STAYS,
    SAME_PLACEMENT,
    SAME_JOIN
};

struct mapchange_bounds {
    uint8_t puts, rewrites, admins, admin_deaths, damages;
    bool disjoint;  /* all three replicas are replaced, instead of one */
    bool preloaded; /* two old replicas acknowledged a record before the start */
    /* A node accepts a write in one step and makes it durable in a later one. At most one commit in
     * the cluster is between these steps. */
    bool commit_in_flight;
    bool cancel;          /* the change may be cancelled */
    bool damage_any;      /* any replica may be damaged, not only a new one */
    bool starts_joint;    /* all nodes start with the joint map */
    bool starts_copied;   /* as `starts_joint`, and all copying is already done */
    bool third_placement; /* OTHER may replace the new placement, also after a cancellation */
    /* The change was cancelled after all copying, and may restart with the same replicas. */
    bool rejoin;
};

struct node {
    struct replica replica;
    uint8_t member_of; /* bits of the placements that it is in; 0 if the scenario does not use it */
    uint8_t map;
    uint8_t damaged;        /* it responds "unknown" */
    uint8_t listed_by;      /* bit per admin that has listed it */
    uint8_t known_complete; /* bit per admin that knows that it has at least the listed version */
};

struct state {
    struct clients clients;
    struct node nodes[NODES];
    uint8_t highest_listed[ADMINS]; /* the highest version that the admin listed */
    uint8_t listed_promise[ADMINS]; /* the highest promise of those replicas */
    uint8_t committed;              /* bit per committed map */
    uint8_t admin_deaths, damages;
    uint8_t old_replaced; /* the joint map pairs OTHER with NEW instead of OLD */
    uint8_t node_names[NODES];
    uint8_t admins[ADMINS];
};

static const char *const map_names[MAPS] = {
    "old", "joint", "raised joint", "new", "cancelled", "other joint", "other", "other cancelled"};
static const uint8_t epochs[MAPS] = {0, 1, 2, 3, 3, 4, 5, 5};
static const struct {
    uint8_t previous, current;
} placements[MAPS] = {[OLD_ALONE] = {OLD, OLD},       [JOINT] = {OLD, NEW},
                      [JOINT_RAISED] = {OLD, NEW},    [NEW_ALONE] = {NEW, NEW},
                      [CANCELLED] = {OLD, OLD},       [JOINT_OTHER] = {OLD, OTHER},
                      [OTHER_ALONE] = {OTHER, OTHER}, [OTHER_CANCELLED] = {OLD, OLD}};

static bool is_joint(uint32_t map)
{
    return placements[map].previous != placements[map].current;
}

static uint8_t placement_before(const struct state *s, uint32_t map)
{
    return map == JOINT_OTHER && s->old_replaced ? NEW : placements[map].previous;
}

static bool is_member(const struct state *s, const struct node *node, uint32_t map)
{
    return (node->member_of & (placement_before(s, map) | placements[map].current)) != 0;
}

static bool is_committed(const struct state *s, uint32_t map)
{
    return (s->committed >> map & 1) != 0;
}

/* Returns true if the node serves a request under this map (node/server/dispatch.c). */
static bool serves(struct search *search, const struct node *node, uint32_t map)
{
    if (node->map == map)
        return true;
    if (epochs[node->map] > epochs[map])
        return !search_enabled(search, LOWER_REFUSED);
    return epochs[node->map] < epochs[map] && !search_enabled(search, HIGHER_REFUSED);
}

static const struct clause mapchange_clauses[] = {
    [JOINT_PROMISES] = {"joint-promises", "a ballot needs promises in both placements", "versions",
                        NULL},
    [JOINT_WRITE] = {"joint-write", "a write needs a majority in both placements", "replace", NULL},
    [JOINT_READ] = {"joint-read", "a read needs a majority in both placements", "replace", NULL},
    [JOINT_REWRITE] = {"joint-rewrite", "a rewrite needs a majority in both placements", "rewrite",
                       NULL},
    [FENCE] = {"fence", "old replicas are listed while they hold the joint map", "replace", NULL},
    [FENCE_BOTH] = {"fence-both", "every listed replica holds the joint map, not just one of them",
                    "replace", NULL},
    [LIST_FENCED] = {"list-fenced",
                     "a replica without the joint map is not listed, even if two others hold it",
                     "replace", NULL},
    [COPY_FROM_TWO] = {"copy-from-two", "the copy reads from Q old replicas", "replace", NULL},
    [FINISH_MAJORITY] =
        {"finish-majority",
         "the change ends only when a majority of the new placement has all the data", "replace",
         NULL},
    [COUNT_IN_EPOCH] = {"count-in-epoch", "responses count only in their own epoch", "replace",
                        NULL},
    [LOWER_REFUSED] = {"lower-refused", "a node refuses requests below its epoch", "replace", NULL},
    [HIGHER_REFUSED] = {"higher-refused", "a node refuses requests above its epoch", "replace",
                        NULL},
    [LATE_NOT_ACKED] = {"late-not-acked",
                        "a write that was accepted in a lower epoch is not acknowledged", "flight",
                        NULL},
    [DOMINATE_OLD] = {"dominate-old",
                      "a damaged new replica must dominate replicas of the old placement", "damage",
                      NULL},
    [ONE_AUTHORITY] = {"one-authority", "a single authority commits all map changes", "rivals",
                       NULL},
    [OLD_STAYS] = {"old-stays",
                   "if the new placement is replaced, the old one stays in the joint map", "stays",
                   NULL},
    [SAME_PLACEMENT] =
        {"same-placement",
         "a proof of completeness counts only for the placement that it was made for", "other",
         NULL},
    [SAME_JOIN] = {"same-join",
                   "a proof of completeness does not count after the replicas have joined again",
                   "again", NULL},
};

#define BOUNDS(...) (&(struct mapchange_bounds){__VA_ARGS__})

static const struct scenario mapchange_scenarios[] = {
    {"replace", "one replica is replaced: a put, an admin dies",
     BOUNDS(.puts = 1, .admins = 1, .admin_deaths = 1)},
    {"flight", "one replica is replaced: a put, a commit in flight",
     BOUNDS(.puts = 1, .admins = 1, .commit_in_flight = true)},
    {"rewrite", "one replica is replaced: a put, a rewrite",
     BOUNDS(.puts = 1, .rewrites = 1, .admins = 1)},
    {"versions", "all are replaced: an acknowledged record, a rewrite",
     BOUNDS(.rewrites = 1, .admins = 1, .disjoint = true, .preloaded = true)},
    {"admins", "two admins: a put", BOUNDS(.puts = 1, .admins = 2)},
    {"cancel", "two admins, of whom one may die, the change may be cancelled: a record, a rewrite",
     BOUNDS(.rewrites = 1, .admins = 2, .admin_deaths = 1, .preloaded = true, .cancel = true)},
    {"disjoint", "all are replaced: an acknowledged record, two admins",
     BOUNDS(.admins = 2, .disjoint = true, .preloaded = true)},
    {"damage", "all are replaced, and a new replica loses the record",
     BOUNDS(.admins = 1, .damages = 1, .disjoint = true, .preloaded = true)},
    {"any-damage", "one replica is replaced, any may lose the record: a record, a rewrite",
     BOUNDS(.rewrites = 1, .admins = 1, .damages = 1, .preloaded = true, .damage_any = true)},
    {"rivals", "all is copied; one admin finishes, another cancels: a put",
     BOUNDS(.puts = 1, .admins = 1, .cancel = true, .starts_copied = true)},
    {"other", "all is copied, and the joining node is replaced: a put",
     BOUNDS(.puts = 1, .admins = 1, .starts_copied = true, .third_placement = true)},
    {"stays", "the joining node is replaced, or the change is cancelled and restarted: a record",
     BOUNDS(.admins = 1, .preloaded = true, .starts_joint = true, .cancel = true,
            .third_placement = true)},
    {"again", "all is copied, and the change is cancelled and repeated: a put",
     BOUNDS(.puts = 1, .admins = 1, .rejoin = true)},
};

/* --- Clients ---------------------------------------------------------------------------------- */

/* A quorum has a majority in both placements of the map. Without its clause, either one will do. */
static bool is_quorum(const struct view *view, enum quorum quorum, uint32_t map, uint32_t votes,
                      uint32_t responded)
{
    static const uint8_t clauses[] = {[FOR_PROMISES] = JOINT_PROMISES,
                                      [FOR_READ] = JOINT_READ,
                                      [FOR_PUT] = JOINT_WRITE,
                                      [FOR_REWRITE] = JOINT_REWRITE};
    const struct state *s = (const struct state *)view->state;
    uint32_t previous = 0, current = 0;
    KHO_ASSERT(votes == responded); /* no replica is suspect */
    for (uint32_t i = 0; i < NODES; i++) {
        if ((votes >> i & 1) == 0)
            continue;
        previous += (s->nodes[i].member_of & placement_before(s, map)) != 0;
        current += (s->nodes[i].member_of & placements[map].current) != 0;
    }
    if (quorum == FOR_COPIES)
        return previous >= MAJORITY;
    return search_enabled(view->search, clauses[quorum])
               ? previous >= MAJORITY && current >= MAJORITY
               : previous >= MAJORITY || current >= MAJORITY;
}

static void client_steps(struct search *search, const struct state *s)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    struct view view = {.search = search,
                        .state = &s->clients,
                        .state_size = sizeof *s,
                        .node_size = sizeof s->nodes[0],
                        .node_count = NODES,
                        .node_names = s->node_names,
                        .map_names = map_names,
                        .puts = bounds->puts,
                        .rewrites = bounds->rewrites,
                        .commits = bounds->commit_in_flight,
                        .mixes_maps = !search_enabled(search, COUNT_IN_EPOCH),
                        .maps = s->committed,
                        .is_quorum = is_quorum};
    for (uint32_t i = 0; i < NODES; i++) {
        const struct node *node = &s->nodes[i];
        view.silent |= (uint32_t)node->damaged << i;
        for (uint32_t map = 0; map < MAPS; map++) {
            if (!is_committed(s, map) || !is_member(s, node, map))
                continue;
            view.serving[map] |= (uint32_t)serves(search, node, map) << i;
            if (epochs[node->map] <= epochs[map] || !search_enabled(search, LATE_NOT_ACKED))
                view.acking[map] |= 1u << i;
        }
    }
    clients_steps(&view);
}

/* --- Nodes ------------------------------------------------------------------------------------ */

/* Repairs node i, whose map has a later epoch than the one in which it was damaged. The node must
 * dominate two other replicas, that is, get a version at least as new as theirs. They are replicas
 * of the current placement, or of the old placement if the map is joint. */
static void repair_steps(struct search *search, const struct state *s, uint32_t i)
{
    uint32_t holders = 0, map = s->nodes[i].map;
    uint8_t placement =
        search_enabled(search, DOMINATE_OLD) ? placements[map].previous : placements[map].current;
    for (uint32_t k = 0; k < NODES; k++)
        holders |= (uint32_t)(k != i && s->nodes[k].map == map) << k;
    for (uint32_t set = holders; set != 0; set = (set - 1) & holders) {
        struct state next = *s;
        uint32_t others = 0;
        uint8_t highest = s->nodes[i].replica.version;
        for (uint32_t k = 0; k < NODES; k++) {
            if ((set >> k & 1) == 0)
                continue;
            others += (s->nodes[k].member_of & placement) != 0;
            highest = (uint8_t)kho_max(highest, s->nodes[k].replica.version);
        }
        if (others != MAJORITY || !clients_copy(&s->clients, highest, &next.nodes[i].replica))
            continue;
        next.nodes[i].damaged = 0;
        search_step(search, &next, "n%d is repaired, has version %d, and responds again",
                    s->node_names[i], next.nodes[i].replica.version);
    }
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    if (node->member_of == 0)
        return;
    for (uint32_t map = JOINT; map < MAPS; map++) {
        struct state next = *s;
        if (!is_committed(s, map) || epochs[map] <= epochs[node->map])
            continue;
        next.nodes[i].map = (uint8_t)map;
        /* A replica that joins again discards its earlier data. */
        if (is_committed(s, CANCELLED) && (node->member_of & OLD) == 0 &&
            epochs[node->map] < epochs[JOINT_OTHER] && epochs[map] >= epochs[JOINT_OTHER])
            next.nodes[i].replica.version = 0;
        search_step(search, &next, "n%d stores the %s map", s->node_names[i], map_names[map]);
    }
    if ((node->member_of == NEW || bounds->damage_any) && node->replica.version != 0 &&
        node->map == JOINT && s->damages < bounds->damages) {
        struct state next = *s;
        next.damages++;
        next.nodes[i].replica.version = 0;
        next.nodes[i].damaged = true;
        search_step(search, &next, "n%d loses version %d, and is marked as damaged",
                    s->node_names[i], node->replica.version);
    }
    if (node->damaged && (node->map == JOINT_RAISED || node->map == NEW_ALONE))
        repair_steps(search, s, i);
    if (node->damaged && s->committed == (1u << OLD_ALONE | 1u << JOINT)) {
        struct state next = *s;
        next.committed |= 1u << JOINT_RAISED;
        search_step(search, &next, "repair raises the epoch, and the map stays joint");
    }
}

/* --- Admins ----------------------------------------------------------------------------------- */

/* Returns the current joint map, or else the most recent one. */
static uint32_t latest_joint_map(const struct state *s)
{
    return is_committed(s, JOINT_OTHER) ? JOINT_OTHER : JOINT;
}

/* Returns true if a compare-and-swap may replace the current map with this one. */
static bool may_commit(struct search *search, const struct state *s, uint32_t map)
{
    uint32_t current = OLD_ALONE;
    if (!is_committed(s, JOINT) || is_committed(s, map))
        return false;
    for (uint32_t i = 0; i < MAPS; i++)
        if (is_committed(s, i) && epochs[i] > epochs[current])
            current = i;
    if (map == JOINT_OTHER)
        return is_joint(current) || current == CANCELLED;
    return is_joint(current) || !search_enabled(search, ONE_AUTHORITY);
}

/* Returns true if node i serves a request under the current joint map. */
static bool serves_joint(struct search *search, const struct state *s, uint32_t i)
{
    return serves(search, &s->nodes[i], latest_joint_map(s)) ||
           (latest_joint_map(s) == JOINT && is_committed(s, JOINT_RAISED) &&
            serves(search, &s->nodes[i], JOINT_RAISED));
}

static bool may_list(struct search *search, const struct state *s, uint32_t i)
{
    uint8_t placement = placement_before(s, latest_joint_map(s)),
            epoch = epochs[latest_joint_map(s)];
    uint32_t fenced = 0;
    for (uint32_t k = 0; k < NODES; k++)
        fenced += (s->nodes[k].member_of & placement) != 0 && epochs[s->nodes[k].map] >= epoch;
    if ((s->nodes[i].member_of & placement) == 0 || s->nodes[i].damaged)
        return false;
    if (serves_joint(search, s, i) || !search_enabled(search, FENCE))
        return true;
    if (epochs[s->nodes[i].map] >= epoch)
        return false; /* this node has seen the end of the change */
    return (fenced >= 1 && !search_enabled(search, FENCE_BOTH)) ||
           (fenced >= 2 && !search_enabled(search, LIST_FENCED));
}

static void admin_copy_steps(struct search *search, const struct state *s, uint32_t admin)
{
    uint8_t bit = (uint8_t)(1u << admin), version = s->highest_listed[admin];
    uint8_t placement = placements[latest_joint_map(s)].current;
    uint32_t complete = 0, final_map = placement == NEW ? NEW_ALONE : OTHER_ALONE;
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if ((node->member_of & placement) == 0)
            continue;
        complete += (node->known_complete & bit) != 0;
        if ((node->known_complete & bit) != 0 || !serves_joint(search, s, i) ||
            !clients_copy(&s->clients, version, &node->replica))
            continue;
        node->known_complete |= bit;
        /* R8.9; ballots.c shows why the promises must be passed on. */
        node->replica.promise = (uint8_t)kho_max(node->replica.promise, s->listed_promise[admin]);
        search_step(search, &next, "admin %d copies version %d to n%d", s->admins[admin],
                    node->replica.version, s->node_names[i]);
    }
    if (complete >= (search_enabled(search, FINISH_MAJORITY) ? MAJORITY : 1) &&
        may_commit(search, s, final_map)) {
        struct state next = *s;
        next.committed |= (uint8_t)(1u << final_map);
        search_step(search, &next, "admin %d commits the %s placement alone", s->admins[admin],
                    map_names[final_map]);
    }
}

static void admin_restart(struct state *s, uint32_t admin)
{
    uint8_t others = (uint8_t)~(1u << admin);
    s->highest_listed[admin] = s->listed_promise[admin] = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].listed_by &= others;
        s->nodes[i].known_complete &= others;
    }
}

static void admin_steps(struct search *search, const struct state *s, uint32_t admin)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    uint8_t bit = (uint8_t)(1u << admin);
    uint32_t listed_by = 0, wanted = search_enabled(search, COPY_FROM_TWO) ? MAJORITY : 1;
    if (!may_commit(search, s, latest_joint_map(s) == JOINT ? NEW_ALONE : OTHER_ALONE))
        return;
    for (uint32_t i = 0; i < NODES; i++)
        listed_by += (s->nodes[i].listed_by & bit) != 0;
    for (uint32_t i = 0; i < NODES && listed_by < wanted; i++) {
        struct state next = *s;
        if ((s->nodes[i].listed_by & bit) != 0 || !may_list(search, s, i))
            continue;
        next.nodes[i].listed_by |= bit;
        next.highest_listed[admin] =
            (uint8_t)kho_max(s->highest_listed[admin], s->nodes[i].replica.version);
        next.listed_promise[admin] =
            (uint8_t)kho_max(s->listed_promise[admin], s->nodes[i].replica.promise);
        search_step(search, &next, "admin %d lists n%d: version %d", s->admins[admin],
                    s->node_names[i], s->nodes[i].replica.version);
    }
    if (listed_by >= wanted)
        admin_copy_steps(search, s, admin);
    if (listed_by > 0 && s->admin_deaths < bounds->admin_deaths) {
        struct state next = *s;
        next.admin_deaths++;
        admin_restart(&next, admin);
        search_step(search, &next, "admin %d dies, and another begins from the start",
                    s->admins[admin]);
    }
}

/* Commits JOINT_OTHER: either a dead joining node is replaced, or a cancelled change starts again.
 * In both cases the admins must discard their progress, because their listings and copies were made
 * for the earlier change. */
static void third_placement_step(struct search *search, const struct state *s)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    struct state next = *s;
    bool was_cancelled = is_committed(s, CANCELLED);
    if (!(bounds->third_placement || bounds->rejoin) || !may_commit(search, s, JOINT_OTHER))
        return;
    next.committed |= 1u << JOINT_OTHER;
    next.old_replaced = !was_cancelled && !search_enabled(search, OLD_STAYS);
    for (uint32_t admin = 0; admin < ADMINS; admin++)
        if (search_enabled(search, bounds->rejoin ? SAME_JOIN : SAME_PLACEMENT))
            admin_restart(&next, admin);
    search_step(search, &next,
                was_cancelled ? "the change restarts: the %s map is committed"
                              : "the joining node is replaced: the %s map is committed",
                map_names[JOINT_OTHER]);
}

static void change_steps(struct search *search, const struct state *s)
{
    const struct mapchange_bounds *bounds = search_bounds(search);
    struct state next = *s;
    if (!is_committed(s, JOINT)) {
        next.committed |= 1u << JOINT;
        search_step(search, &next, "the joint map is committed");
        return;
    }
    for (uint32_t admin = 0; admin < bounds->admins; admin++)
        admin_steps(search, s, admin);
    third_placement_step(search, s);
    uint32_t cancel_map = latest_joint_map(s) == JOINT ? CANCELLED : OTHER_CANCELLED;
    if (bounds->cancel && may_commit(search, s, cancel_map)) {
        next.committed |= (uint8_t)(1u << cancel_map);
        search_step(search, &next, "the change is cancelled: only the old placement remains");
    }
}

/* --- The model -------------------------------------------------------------------------------- */

static void mapchange_begin(void *state, const void *arg)
{
    static const uint8_t replace[NODES] = {OLD | NEW, OLD | NEW, OLD, NEW};
    static const uint8_t disjoint[NODES] = {OLD, OLD, OLD, NEW, NEW, NEW};
    static const uint8_t third_placement[NODES] = {OLD | NEW | OTHER, OLD | NEW | OTHER, OLD, NEW,
                                                   OTHER};
    static const uint8_t again[NODES] = {OLD | NEW | OTHER, OLD | NEW | OTHER, OLD, NEW | OTHER};
    const struct mapchange_bounds *bounds = arg;
    const uint8_t *memberships = bounds->disjoint          ? disjoint
                                 : bounds->third_placement ? third_placement
                                 : bounds->rejoin          ? again
                                                           : replace;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].member_of = memberships[i];
        s->node_names[i] = (uint8_t)i;
    }
    for (uint32_t admin = 0; admin < ADMINS; admin++)
        s->admins[admin] = (uint8_t)(admin + 1);
    s->committed = 1u << OLD_ALONE;
    bool all_copied = bounds->starts_copied || bounds->rejoin;
    for (uint32_t i = 0; i < NODES && (bounds->starts_joint || all_copied); i++) {
        struct node *node = &s->nodes[i];
        s->committed |= (uint8_t)(1u << JOINT | bounds->rejoin << CANCELLED);
        node->map = JOINT;
        node->listed_by = all_copied && (node->member_of & OLD) != 0;
        node->known_complete = all_copied && (node->member_of & NEW) != 0;
    }
    if (!bounds->preloaded)
        return;
    s->clients = (struct clients){.newest = PRELOADED, .chosen = 1u << PRELOADED};
    s->nodes[0].replica.version = s->nodes[bounds->third_placement ? 2 : 1].replica.version =
        PRELOADED;
}

static void mapchange_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    client_steps(search, s);
    for (uint32_t i = 0; i < NODES; i++)
        node_steps(search, s, i);
    change_steps(search, s);
}

/* Resets the admins' progress once the change is complete, so that equivalent states merge. */
static void admins_normalize(struct state *s)
{
    if (!is_committed(s, NEW_ALONE) && !is_committed(s, OTHER_ALONE))
        return;
    memset(s->highest_listed, 0, sizeof s->highest_listed);
    memset(s->listed_promise, 0, sizeof s->listed_promise);
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].listed_by = s->nodes[i].known_complete = 0;
}

/* Returns a rough measure of an admin's progress, for sorting. */
static uint32_t admin_progress(const struct state *s, uint32_t admin)
{
    uint32_t progress = s->highest_listed[admin];
    for (uint32_t i = 0; i < NODES; i++)
        progress = progress * 4 + (s->nodes[i].listed_by >> admin & 1) * 2u +
                   (s->nodes[i].known_complete >> admin & 1);
    return progress;
}

static uint8_t bits_swapped(uint8_t bits)
{
    return (uint8_t)((bits >> 1 & 1) | (bits & 1) << 1);
}

static void pair_swap(uint8_t pair[ADMINS])
{
    uint8_t first = pair[0];
    pair[0] = pair[1];
    pair[1] = first;
}

/* Puts the admin with more progress first, because the two are interchangeable. Returns true if
 * they were swapped. */
static bool admins_sort(struct state *s)
{
    if (admin_progress(s, 0) >= admin_progress(s, 1))
        return false;
    pair_swap(s->admins);
    pair_swap(s->highest_listed);
    pair_swap(s->listed_promise);
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].listed_by = bits_swapped(s->nodes[i].listed_by);
        s->nodes[i].known_complete = bits_swapped(s->nodes[i].known_complete);
    }
    return true;
}

static void mapchange_sort(void *state)
{
    struct state *s = state;
    admins_normalize(s);
    /* A node's state includes `member_of`, so nodes of different placements are never confused. */
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
    if (admins_sort(s))
        nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

const struct model model_mapchange = {
    .name = "mapchange",
    .rules = "R5",
    .scenarios = mapchange_scenarios,
    .scenario_count = KHO_COUNT_OF(mapchange_scenarios),
    .clauses = mapchange_clauses,
    .clause_count = KHO_COUNT_OF(mapchange_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = mapchange_begin,
    .expand = mapchange_expand,
    .canonicalize = mapchange_sort,
    .violation = clients_violation,
};
