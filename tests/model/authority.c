/* authority.c: models R5 for map relays. It checks two guarantees:
 *
 * - Relaying maps never creates a second map authority.
 * - The cluster can lose one node, whichever map changes were missed or interrupted.
 *
 * A forced map is one with which an admin replaces a lost authority. The new authority seals it by
 * committing an ordinary map on top of it. A map's term is the epoch of the latest forced map in
 * its history, or 1 if there was none.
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
 * The implementation is in client/map/relay.c (evidence that a map is committed, and finishing a
 * forced change), client/map/map_push.c and client/map/map_update.c (the new authority gets a
 * forced map last, and seals it), and node/server/admin/handle_admin.c (the check of a relayed
 * map). */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES_MAX = 5, OLD_AUTHORITY = 0, NOBODY = 0xFF };
enum { FIRST, NEXT, LATER, FORCED_A, FORCED_B, SEALED_A, SEALED_B, MAPS };

static const struct {
    const char *name;
    uint8_t epoch, term, authority, parent;
} maps[MAPS] = {
    [FIRST] = {"first", 2, 1, OLD_AUTHORITY, NOBODY}, [NEXT] = {"next", 3, 1, OLD_AUTHORITY, FIRST},
    [LATER] = {"later", 4, 1, OLD_AUTHORITY, NEXT},   [FORCED_A] = {"forced A", 3, 3, 1, NOBODY},
    [FORCED_B] = {"forced B", 3, 3, 2, NOBODY},       [SEALED_A] = {"sealed A", 4, 3, 1, FORCED_A},
    [SEALED_B] = {"sealed B", 4, 3, 2, FORCED_B},
};

enum authority_clause { RELAY, MARKED, AUTHORITY_LAST, FINISH, TERM };

static const struct clause authority_clauses[] = {
    [RELAY] = {"relay", "clients relay a committed map", "missed", NULL},
    [MARKED] = {"marked", "one copy of a map that is marked as committed is evidence", "missed",
                NULL},
    [AUTHORITY_LAST] =
        {"authority-last",
         "without evidence, a map's authority gets it last, when that completes a majority",
         "admins", NULL},
    [FINISH] = {"finish", "clients finish a forced change that blocks a quorum", "lost", NULL},
    [TERM] = {"term", "a node refuses a relayed map of an earlier term", "lost", NULL},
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

enum { NO_VIOLATION, TWO_AUTHORITIES, REINSTATED, NO_QUORUM };

struct state {
    uint8_t holds[NODES_MAX];
    uint8_t nodes;
    uint8_t installed; /* bit per node: it has held a forced map that names it as the authority */
    uint8_t dead;      /* the node that died, after which admins do nothing, or NOBODY */
    uint8_t violation;
};

static bool is_forced(uint32_t map)
{
    return maps[map].term == maps[map].epoch;
}

static uint32_t holders(const struct state *s, uint32_t map)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < s->nodes; i++)
        count += s->holds[i] == map;
    return count;
}

static bool may_store(const struct state *s, uint32_t node, uint32_t map)
{
    return node != s->dead && maps[map].epoch > maps[s->holds[node]].epoch;
}

static void store_step(struct search *search, const struct state *s, uint32_t node, uint32_t map,
                       const char *how)
{
    struct state next = *s;
    next.holds[node] = (uint8_t)map;
    if (node == maps[map].authority && node != OLD_AUTHORITY)
        next.installed |= (uint8_t)(1u << node);
    if (__builtin_popcount(next.installed) > 1)
        next.violation = TWO_AUTHORITIES;
    if (maps[map].term < maps[s->holds[node]].term)
        next.violation = REINSTATED;
    search_step(search, &next, "n%u stores the %s map: %s", node, maps[map].name, how);
}

/* --- Admins ----------------------------------------------------------------------------------- */

static void force_steps(struct search *search, const struct state *s, uint32_t map)
{
    uint32_t votes = holders(s, map) - (s->holds[OLD_AUTHORITY] == map) + 1;
    for (uint32_t i = OLD_AUTHORITY + 1; i < s->nodes; i++)
        if (may_store(s, i, map) && (i != maps[map].authority || 2 * votes > s->nodes - 1u))
            store_step(search, s, i, map, "an admin forces it");
}

static void admin_steps(struct search *search, const struct state *s)
{
    const struct authority_bounds *bounds = search_bounds(search);
    for (uint32_t map = 0; map < MAPS; map++)
        if (s->holds[maps[map].authority] == maps[map].parent)
            store_step(search, s, maps[map].authority, map, "it commits that map");
    for (uint32_t admin = 0; admin < bounds->admins; admin++)
        force_steps(search, s, FORCED_A + admin);
    for (uint32_t i = 0; i < s->nodes; i++) {
        struct state next = *s;
        next.dead = (uint8_t)i;
        search_step(search, &next, "n%u dies, and all admins stop", i);
    }
}

/* --- Clients ---------------------------------------------------------------------------------- */

/* Returns true if a client may relay the map to the node. It sees only the nodes that are alive. */
static bool may_relay(struct search *search, const struct state *s, uint32_t node, uint32_t map)
{
    uint32_t authority = maps[map].authority;
    uint32_t seen = holders(s, map) - (s->dead != NOBODY && s->holds[s->dead] == map);
    if (seen == 0 || !may_store(s, node, map) || !search_enabled(search, RELAY))
        return false;
    if (maps[map].term < maps[s->holds[node]].term && search_enabled(search, TERM))
        return false;
    if ((!is_forced(map) && search_enabled(search, MARKED)) ||
        (authority != s->dead && s->holds[authority] == map) || 2 * seen > s->nodes)
        return true;
    /* The real client relays a forced map only when a quorum is blocked. The model relays it at any
     * time, to show that safety does not depend on that condition. */
    return is_forced(map) && search_enabled(search, FINISH) &&
           (node != authority || 2 * (seen + 1) > s->nodes ||
            !search_enabled(search, AUTHORITY_LAST));
}

/* Returns true if the newest maps of the live nodes are in a conflict that needs `kho repair`. */
static bool has_conflict(const struct state *s)
{
    uint32_t newest = FIRST;
    bool conflict = false;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (i != s->dead && maps[s->holds[i]].epoch > maps[newest].epoch)
            newest = s->holds[i];
    for (uint32_t i = 0; i < s->nodes; i++)
        conflict |= i != s->dead && s->holds[i] != newest &&
                    (maps[s->holds[i]].epoch == maps[newest].epoch ||
                     maps[s->holds[i]].term > maps[newest].term);
    return conflict;
}

/* Returns true if all live nodes hold the same map. That is required because any two of them may
 * share a partition with the dead node, and must then form its quorum. */
static bool has_quorums(const struct state *s)
{
    uint32_t map = s->holds[s->dead == 0 ? 1 : 0];
    return holders(s, map) - (s->holds[s->dead] == map) == s->nodes - 1u;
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
    if (s->dead == NOBODY) {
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
    *(struct state *)state = (struct state){.nodes = bounds->nodes, .dead = NOBODY};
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
        [REINSTATED] = "a node follows a replaced authority again",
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
    .state_hashed = sizeof(struct state),
    .begin = authority_begin,
    .expand = authority_expand,
    .sort = authority_sort,
    .violation = authority_violation,
};
