/* authority.c: models R5 for map relays. It checks two guarantees:
 *
 * - Relaying maps never creates a second map authority.
 * - The cluster keeps its quorums if one node dies, whichever map changes were missed or
 *   interrupted.
 *
 * A forced map is one with which an admin replaces a lost authority. The new authority then "seals"
 * that map by committing an ordinary map on top of it. A map's term is the epoch of the latest
 * forced map in its history, or 1 if there was none.
 *
 * Modelled:
 *
 * - the map authority n0, which commits up to two maps;
 * - two admins who each force a new authority (n1 and n2) because they believe that n0 is lost;
 * - the map with which a new authority seals its forced map;
 * - n0 returning and committing again;
 * - clients that relay maps.
 *
 * An admin may stop after any step. At any time one node may die and all admins stop. The relay
 * alone must then restore a quorum for every set of three replicas. Etcd behaves like an authority
 * that is never lost.
 *
 * Not modelled: records (mapchange.c has them, and lets a node store a committed map at any time),
 * and forced maps that follow another change.
 *
 * The second guarantee excludes conflicts that only `kho repair` resolves: the newest maps differ
 * within one epoch, or they come from an authority that was replaced by force.
 *
 * The implementation is in client/lib/map/relay.c (evidence that a map is committed, and finishing
 * a forced change), client/lib/map/map_push.c and client/lib/map/map_force.c (the new authority
 * gets a forced map last, and seals it), and node/server/admin/handle_admin.c (the check of a
 * relayed map). */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES_MAX = 5, OLD_AUTHORITY = 0, NO_NODE = 0xFF };
enum { FIRST_MAP, SECOND_MAP, THIRD_MAP, FORCED_A, FORCED_B, SEALED_A, SEALED_B, MAPS };

static const struct {
    const char *name;
    uint8_t epoch, term, authority, parent;
} maps[MAPS] = {
    [FIRST_MAP] = {"first", 2, 1, OLD_AUTHORITY, NO_NODE},
    [SECOND_MAP] = {"next", 3, 1, OLD_AUTHORITY, FIRST_MAP},
    [THIRD_MAP] = {"later", 4, 1, OLD_AUTHORITY, SECOND_MAP},
    [FORCED_A] = {"forced A", 3, 3, 1, NO_NODE},
    [FORCED_B] = {"forced B", 3, 3, 2, NO_NODE},
    [SEALED_A] = {"sealed A", 4, 3, 1, FORCED_A},
    [SEALED_B] = {"sealed B", 4, 3, 2, FORCED_B},
};

enum authority_clause { RELAY, MARKED_IS_EVIDENCE, AUTHORITY_LAST, FINISH_FORCED, REFUSE_OLD_TERM };

static const struct clause authority_clauses[] = {
    [RELAY] = {"relay", "clients relay a committed map", "missed", NULL},
    [MARKED_IS_EVIDENCE] = {"marked", "one copy of a map that is marked as committed is evidence",
                            "missed", NULL},
    [AUTHORITY_LAST] =
        {"authority-last",
         "without evidence, a map's authority gets it last, when that completes a majority",
         "admins", NULL},
    [FINISH_FORCED] = {"finish", "clients finish a forced change that blocks a quorum", "lost",
                       NULL},
    [REFUSE_OLD_TERM] = {"term", "a node refuses a relayed map of an earlier term", "lost", NULL},
};

struct authority_bounds {
    uint8_t nodes, admins;
};

static const struct scenario authority_scenarios[] = {
    {"missed", "3 nodes: changes are missed or interrupted", &(struct authority_bounds){3, 0}},
    {"lost", "3 nodes: an admin replaces the authority, which returns",
     &(struct authority_bounds){3, 1}},
    {"rivals", "3 nodes: two admins each replace the authority", &(struct authority_bounds){3, 2}},
    {"even", "4 nodes: two admins each replace the authority", &(struct authority_bounds){4, 2}},
    {"admins", "5 nodes: two admins each replace the authority", &(struct authority_bounds){5, 2}},
};

enum { NO_VIOLATION, TWO_AUTHORITIES, REPLACED_AUTHORITY_FOLLOWED, NO_QUORUM };

struct state {
    uint8_t held_map[NODES_MAX];
    uint8_t nodes;
    uint8_t was_forced_authority; /* bit per node: it has held a forced map that names it as the
                                     authority */
    uint8_t dead_node; /* the node that died, after which admins do nothing, or NO_NODE */
    uint8_t violation;
};

static bool is_forced(uint32_t map)
{
    return maps[map].term == maps[map].epoch;
}

static uint32_t count_holders(const struct state *s, uint32_t map)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < s->nodes; i++)
        count += s->held_map[i] == map;
    return count;
}

static bool may_store(const struct state *s, uint32_t node, uint32_t map)
{
    return node != s->dead_node && maps[map].epoch > maps[s->held_map[node]].epoch;
}

static void store_step(struct search *search, const struct state *s, uint32_t node, uint32_t map,
                       const char *reason)
{
    struct state next = *s;
    next.held_map[node] = (uint8_t)map;
    if (node == maps[map].authority && node != OLD_AUTHORITY)
        next.was_forced_authority |= (uint8_t)(1u << node);
    if (__builtin_popcount(next.was_forced_authority) > 1)
        next.violation = TWO_AUTHORITIES;
    if (maps[map].term < maps[s->held_map[node]].term)
        next.violation = REPLACED_AUTHORITY_FOLLOWED;
    search_step(search, &next, "n%u stores the %s map: %s", node, maps[map].name, reason);
}

/* --- Admins ----------------------------------------------------------------------------------- */

static void force_steps(struct search *search, const struct state *s, uint32_t map)
{
    uint32_t votes = count_holders(s, map) - (s->held_map[OLD_AUTHORITY] == map) + 1;
    for (uint32_t i = OLD_AUTHORITY + 1; i < s->nodes; i++)
        if (may_store(s, i, map) && (i != maps[map].authority || 2 * votes > s->nodes - 1u))
            store_step(search, s, i, map, "an admin forces it");
}

static void admin_steps(struct search *search, const struct state *s)
{
    const struct authority_bounds *bounds = search_bounds(search);
    for (uint32_t map = 0; map < MAPS; map++)
        if (s->held_map[maps[map].authority] == maps[map].parent)
            store_step(search, s, maps[map].authority, map, "it commits that map");
    for (uint32_t admin = 0; admin < bounds->admins; admin++)
        force_steps(search, s, FORCED_A + admin);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct state next = *s;
        next.dead_node = (uint8_t)i;
        search_step(search, &next, "n%u dies, and all admins stop", i);
    }
}

/* --- Clients ---------------------------------------------------------------------------------- */

/* Returns true if a client may relay the map to the node. The client sees only the maps of live
 * nodes. */
static bool may_relay(struct search *search, const struct state *s, uint32_t node, uint32_t map)
{
    uint32_t authority = maps[map].authority;
    uint32_t live_holders =
        count_holders(s, map) - (s->dead_node != NO_NODE && s->held_map[s->dead_node] == map);
    if (live_holders == 0 || !may_store(s, node, map) || !search_enabled(search, RELAY))
        return false;
    if (maps[map].term < maps[s->held_map[node]].term && search_enabled(search, REFUSE_OLD_TERM))
        return false;
    if ((!is_forced(map) && search_enabled(search, MARKED_IS_EVIDENCE)) ||
        (authority != s->dead_node && s->held_map[authority] == map) || 2 * live_holders > s->nodes)
        return true;
    /* The real client relays a forced map only when a quorum is blocked. The model relays it at any
     * time, to show that safety does not depend on that condition. */
    return is_forced(map) && search_enabled(search, FINISH_FORCED) &&
           (node != authority || 2 * (live_holders + 1) > s->nodes ||
            !search_enabled(search, AUTHORITY_LAST));
}

/* Returns true if the newest maps of the live nodes are in a conflict that needs `kho repair`. */
static bool has_conflict(const struct state *s)
{
    uint32_t newest_version = FIRST_MAP;
    bool conflict = false;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (i != s->dead_node && maps[s->held_map[i]].epoch > maps[newest_version].epoch)
            newest_version = s->held_map[i];
    for (uint32_t i = 0; i < s->nodes; i++)
        conflict |= i != s->dead_node && s->held_map[i] != newest_version &&
                    (maps[s->held_map[i]].epoch == maps[newest_version].epoch ||
                     maps[s->held_map[i]].term > maps[newest_version].term);
    return conflict;
}

/* Returns true if all live nodes hold the same map. Any two live nodes may be the two surviving
 * replicas of one of the dead node's partitions, and they form a quorum only if they are in the
 * same epoch. */
static bool has_quorums(const struct state *s)
{
    uint32_t map = s->held_map[s->dead_node == 0 ? 1 : 0];
    return count_holders(s, map) - (s->held_map[s->dead_node] == map) == s->nodes - 1u;
}

static void authority_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    bool relayed = false;
    for (uint32_t pair = 0; pair < s->nodes * (uint32_t)MAPS; pair++) {
        if (!may_relay(search, s, pair / MAPS, pair % MAPS))
            continue;
        relayed = true;
        store_step(search, s, pair / MAPS, pair % MAPS, "a client relays it");
    }
    if (s->dead_node == NO_NODE) {
        admin_steps(search, s);
    } else if (!relayed && !has_quorums(s) && !has_conflict(s)) {
        struct state next = *s;
        next.violation = NO_QUORUM;
        search_step(search, &next, "no client may relay anything");
    }
}

/* --- The model -------------------------------------------------------------------------------- */

static void authority_begin(void *state, const void *arg)
{
    const struct authority_bounds *bounds = arg;
    *(struct state *)state = (struct state){.nodes = bounds->nodes, .dead_node = NO_NODE};
}

/* Does nothing, because the scenarios are small enough without symmetry reduction. */
static void authority_sort(void *state)
{
    (void)state;
}

static const char *authority_violation(const void *state)
{
    static const char *const descriptions[] = {
        [TWO_AUTHORITIES] = "two new authorities may commit changes",
        [REPLACED_AUTHORITY_FOLLOWED] = "a node follows a replaced authority again",
        [NO_QUORUM] = "one node is lost, and the others stay in different epochs"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_authority = {
    .name = "authority",
    .rules = "R5",
    .scenarios = authority_scenarios,
    .scenario_count = KHO_COUNT_OF(authority_scenarios),
    .clauses = authority_clauses,
    .clause_count = KHO_COUNT_OF(authority_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = authority_begin,
    .expand = authority_expand,
    .canonicalize = authority_sort,
    .violation = authority_violation,
};
