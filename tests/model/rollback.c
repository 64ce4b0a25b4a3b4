/* rollback.c: models R16. One node that returns to a snapshot never revives a purged deletion, and
 * a node that was not rolled back is never taken for one that was.
 *
 * All nodes start with the value of one key, which is then deleted. One node, which may be the map
 * authority, gets a snapshot at any time and returns to it at any later time. Any map that was ever
 * committed can be replayed to any node, including the maps that a rolled-back authority derives
 * from its outdated one. An admin takes its map from any node, and may abandon its work at any
 * step. A repair copies the value to a replica that has purged the key, if both serve one map.
 *
 * The implementation is in client/admin/repair/witness.c, node/store/store_rollback.c and
 * node/server/admin/map_limits.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, AUTHORITY = 0, ALL = (1 << NODES) - 1, MAPS_MAX = 6 };

enum rollback_clause {
    REFUSE,
    DIRECT,
    NO_RESTAMP,
    DURABLE,
    OWN_EPOCH,
    MAJORITY,
    ALL_NODES,
    NO_FORK,
    BACKED
};

static const struct clause rollback_clauses[] = {
    [REFUSE] = {"refuse", "a shard that is behind its witness serves nothing", "replica", NULL},
    [DIRECT] = {"direct", "a relayed map does not raise the stamp", "replica", NULL},
    [NO_RESTAMP] = {"no-restamp", "a shard that is behind its witness refuses a stamp", "replica",
                    NULL},
    [DURABLE] = {"durable", "a stamp is acknowledged only once it is durable", "replica", NULL},
    [OWN_EPOCH] = {"own-epoch", "an admin stamps only in an epoch that it has just begun",
                   "replica", NULL},
    [MAJORITY] = {"majority", "an admin stamps only once a majority has its map", "authority",
                  NULL},
    [ALL_NODES] = {"all-nodes", "a purge needs a new witness of every replica", "replica", NULL},
    [NO_FORK] = {"no-fork", "a node refuses a map that lowers the authority's witness", "authority",
                 NULL},
    [BACKED] = {"backed", "a commit needs a majority without a newer map", "changes", NULL},
};

struct bounds {
    uint8_t victim, maps;
    bool keeps_changes; /* only then does BACKED apply, because purges must not rely on it */
};

static const struct scenario rollback_scenarios[] = {
    {"replica", "a replica returns to a snapshot, and old maps are replayed",
     &(const struct bounds){.victim = 1, .maps = 5}},
    {"authority", "the authority returns to a snapshot, and commits further maps",
     &(const struct bounds){.victim = AUTHORITY, .maps = MAPS_MAX}},
    {"changes", "the authority returns to a state before a map that all nodes had",
     &(const struct bounds){.victim = AUTHORITY, .maps = 4, .keeps_changes = true}},
};

enum record { VALUE, TOMBSTONE, PURGED };
enum phase { IDLE, RAISING, DISTRIBUTING, STAMPING, WITNESSED, PURGING };
enum fault { NO_SNAPSHOT, HAS_SNAPSHOT, ROLLED_BACK };

struct map {
    uint8_t epoch, witness[NODES];
    uint8_t changes; /* one bit for this map and for each of its ancestors */
};

struct node {
    uint8_t map; /* an index into state.maps */
    uint8_t stamp, durable_stamp, record;
};

struct state {
    struct map maps[MAPS_MAX]; /* all that were ever committed */
    struct node nodes[NODES], snapshot;
    struct admin {
        uint8_t phase, map, stamped;
        bool purges;
    } admin;
    uint8_t map_count, fault;
    uint8_t settled; /* the changes that all nodes had before the rollback */
    bool revived;
};

static bool is_behind(const struct state *s, uint32_t i)
{
    return s->nodes[i].stamp < s->maps[s->nodes[i].map].witness[i];
}

static bool serves(const struct search *search, const struct state *s, uint32_t i, uint8_t map)
{
    return s->nodes[i].map == map && !(search_enabled(search, REFUSE) && is_behind(s, i));
}

static bool all_have_tombstone(const struct search *search, const struct state *s, uint8_t map)
{
    for (uint32_t i = 0; i < NODES; i++)
        if (!serves(search, s, i, map) || s->nodes[i].record != TOMBSTONE)
            return false;
    return true;
}

static void install(const struct search *search, struct state *s, uint32_t i, uint8_t map)
{
    s->nodes[i].map = map;
    if (!search_enabled(search, DIRECT))
        s->nodes[i].stamp = s->nodes[i].durable_stamp = s->maps[map].epoch;
}

/* Commits the successor of the map `base`, with new witnesses for the nodes in `stamped`. Returns
 * false if the authority holds another map, or the scenario allows no further one. */
static bool commit(const struct search *search, struct state *s, uint8_t base, uint8_t stamped)
{
    const struct bounds *bounds = search_bounds(search);
    if (s->nodes[AUTHORITY].map != base || s->map_count == bounds->maps)
        return false;
    struct map next = s->maps[base];
    if (bounds->keeps_changes) {
        uint32_t backers = 0;
        for (uint32_t i = 0; i < NODES; i++)
            backers += s->maps[s->nodes[i].map].epoch <= next.epoch;
        if (2 * backers <= NODES && search_enabled(search, BACKED))
            return false;
        next.changes |= (uint8_t)(1u << s->map_count);
    }
    for (uint32_t i = 0; i < NODES; i++)
        if ((stamped >> i & 1) != 0)
            next.witness[i] = next.epoch;
    next.epoch++;
    s->maps[s->map_count] = next;
    install(search, s, AUTHORITY, s->map_count++);
    return true;
}

static void replay_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct map *held = &s->maps[s->nodes[i].map];
    for (uint8_t m = 0; m < s->map_count; m++) {
        bool fork = s->maps[m].witness[AUTHORITY] < held->witness[AUTHORITY];
        if (s->maps[m].epoch <= held->epoch || (fork && search_enabled(search, NO_FORK)))
            continue;
        struct state next = *s;
        install(search, &next, i, m);
        search_step(search, &next, "n%u gets map %u, of epoch %u", i, m, s->maps[m].epoch);
    }
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state crashed = *s, deleted = *s, copied = *s;
    crashed.nodes[i].stamp = node->durable_stamp;
    search_step(search, &crashed, "n%u crashes and restarts", i);
    if (node->record != VALUE || !serves(search, s, i, node->map))
        return;
    deleted.nodes[i].record = TOMBSTONE;
    search_step(search, &deleted, "n%u stores the tombstone", i);
    copied.revived = true;
    for (uint32_t k = 0; k < NODES; k++)
        if (s->nodes[k].record == PURGED && serves(search, s, k, node->map))
            search_step(search, &copied, "a repair copies the value from n%u to n%u", i, k);
}

static void fault_steps(struct search *search, const struct state *s)
{
    uint32_t victim = ((const struct bounds *)search_bounds(search))->victim;
    struct state next = *s;
    if (s->fault == NO_SNAPSHOT) {
        next.snapshot = s->nodes[victim];
        next.fault = HAS_SNAPSHOT;
        search_step(search, &next, "n%u gets a snapshot", victim);
    } else if (s->fault == HAS_SNAPSHOT) {
        next.settled = UINT8_MAX;
        for (uint32_t i = 0; i < NODES; i++)
            next.settled &= s->maps[s->nodes[i].map].changes;
        next.nodes[victim] = s->snapshot;
        next.snapshot = (struct node){0};
        next.fault = ROLLED_BACK;
        search_step(search, &next, "n%u returns to its snapshot", victim);
    } else if (commit(search, &next, s->nodes[AUTHORITY].map, 0)) {
        search_step(search, &next, "another admin changes the authority's map");
    }
}

static void idle_steps(struct search *search, const struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state purging = *s, periodic = *s;
        purging.admin = (struct admin){.phase = RAISING, .map = s->nodes[i].map, .purges = true};
        if (all_have_tombstone(search, s, s->nodes[i].map))
            search_step(search, &purging, "the admin finds the tombstone on all replicas");
        periodic.admin = (struct admin){.phase = RAISING, .map = s->nodes[i].map};
        search_step(search, &periodic, "the admin starts an advance, with the map of n%u", i);
    }
}

static bool majority_has(const struct state *s, uint8_t map)
{
    uint32_t holders = 0;
    for (uint32_t i = 0; i < NODES; i++)
        holders += s->nodes[i].map == map;
    return 2 * holders > NODES;
}

static void stamping_steps(struct search *search, const struct state *s)
{
    const struct admin *admin = &s->admin;
    for (uint32_t i = 0; i < NODES; i++) {
        if (s->nodes[i].map != admin->map ||
            (is_behind(s, i) && search_enabled(search, NO_RESTAMP)))
            continue;
        struct state next = *s;
        next.nodes[i].stamp = s->maps[admin->map].epoch;
        if (search_enabled(search, DURABLE))
            next.nodes[i].durable_stamp = next.nodes[i].stamp;
        next.admin.stamped |= (uint8_t)(1u << i);
        search_step(search, &next, "n%u acknowledges the stamp %u", i, next.nodes[i].stamp);
    }
    struct state next = *s;
    if (2 * __builtin_popcount(admin->stamped) <= NODES ||
        !commit(search, &next, admin->map, admin->stamped))
        return;
    bool purges = admin->purges && (admin->stamped == ALL || !search_enabled(search, ALL_NODES));
    next.admin = purges ? (struct admin){.phase = WITNESSED, .map = s->map_count}
                        : (struct admin){.phase = IDLE};
    search_step(search, &next, "the admin commits the witnesses in map %u", s->map_count);
}

static void admin_steps(struct search *search, const struct state *s)
{
    struct state next = *s, abandoned = *s;
    abandoned.admin = (struct admin){.phase = IDLE};
    search_step(search, &abandoned, "the admin stops");
    switch ((enum phase)s->admin.phase) {
    case IDLE:
        idle_steps(search, s);
        break;
    case RAISING:
        next.admin.phase = DISTRIBUTING;
        if (!search_enabled(search, OWN_EPOCH))
            search_step(search, &next, "the admin keeps the epoch");
        next.admin.map = s->map_count;
        if (commit(search, &next, s->admin.map, 0))
            search_step(search, &next, "the admin begins an epoch with map %u", s->map_count);
        break;
    case DISTRIBUTING:
        next.admin.phase = STAMPING;
        if (majority_has(s, s->admin.map) || !search_enabled(search, MAJORITY))
            search_step(search, &next, "the admin starts to stamp");
        break;
    case STAMPING:
        stamping_steps(search, s);
        break;
    case WITNESSED:
        next.admin.phase = PURGING;
        if (all_have_tombstone(search, s, s->admin.map))
            search_step(search, &next, "the admin finds the tombstone on all replicas again");
        break;
    case PURGING:
        for (uint32_t i = 0; i < NODES; i++) {
            next = *s;
            next.nodes[i].record = PURGED;
            if (serves(search, s, i, s->admin.map) && s->nodes[i].record == TOMBSTONE)
                search_step(search, &next, "n%u purges the tombstone", i);
        }
        break;
    }
}

static void rollback_expand(struct search *search, const void *state)
{
    for (uint32_t i = 0; i < NODES; i++) {
        replay_steps(search, state, i);
        node_steps(search, state, i);
    }
    fault_steps(search, state);
    admin_steps(search, state);
}

static void rollback_begin(void *state, const void *bounds)
{
    (void)bounds;
    *(struct state *)state = (struct state){.maps[0].epoch = 1, .map_count = 1};
}

/* The nodes have different roles, so none are interchangeable. */
static void rollback_sort(void *state)
{
    (void)state;
}

static const char *rollback_violation(const void *state)
{
    const struct state *s = state;
    uint32_t behind = 0;
    for (uint32_t i = 0; i < NODES; i++)
        behind += is_behind(s, i);
    if (behind > (s->fault == ROLLED_BACK))
        return "a node that was not rolled back is behind its witness";
    for (uint32_t i = 0; i < NODES; i++)
        if (i != AUTHORITY && (s->settled & ~s->maps[s->nodes[i].map].changes) != 0)
            return "a change that all nodes had was undone";
    return s->revived ? "a purged deletion was revived" : NULL;
}

const struct model model_rollback = {
    .name = "rollback",
    .rules = "R16",
    .scenarios = rollback_scenarios,
    .scenario_count = KHO_COUNT_OF(rollback_scenarios),
    .clauses = rollback_clauses,
    .clause_count = KHO_COUNT_OF(rollback_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = rollback_begin,
    .expand = rollback_expand,
    .canonicalize = rollback_sort,
    .violation = rollback_violation,
};
