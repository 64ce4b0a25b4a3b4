/* authority.c: R5: relaying maps never creates a second map authority, and it lets the cluster lose
 * one node whichever map changes were missed or interrupted.
 *
 * Modelled: the home node n0, which commits up to two maps; two admins who each force a new home
 * node (n1 and n2) because they believe that n0 is lost; the map with which a new home node seals
 * its forced map; n0 returning and committing again; and clients that relay maps. An admin may stop
 * after any step. At any time one node may die and all admins stop, and then the relay alone has to
 * restore a quorum for every set of three replicas. Etcd behaves like a home node that stays.
 * Not modelled: records (mapchange.c has them, and lets a node store a committed map at any time),
 * and forced maps that follow another change.
 *
 * The second promise excludes conflicts that only `kho repair` resolves: the newest maps differ
 * within one epoch, or they come from a home node that was replaced by force.
 *
 * The rule in the code: client/relay.c (evidence, and finishing a forced change), client/push.c
 * push_ask_withheld() and client/change.c change_spread_told() (the new home node gets a forced map
 * last), client/change.c change_seal(), node/serve_admin.c map_check_relayed(). */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES_MAX = 5, OLD_HOME = 0, NOBODY = 0xFF };
enum { FIRST, NEXT, LATER, FORCED_A, FORCED_B, SEALED_A, SEALED_B, MAPS };

static const struct {
    const char *name;
    uint8_t epoch, term, home, parent;
} maps[MAPS] = {
    [FIRST] = {"first", 2, 1, OLD_HOME, NOBODY},  [NEXT] = {"next", 3, 1, OLD_HOME, FIRST},
    [LATER] = {"later", 4, 1, OLD_HOME, NEXT},    [FORCED_A] = {"forced A", 3, 3, 1, NOBODY},
    [FORCED_B] = {"forced B", 3, 3, 2, NOBODY},   [SEALED_A] = {"sealed A", 4, 3, 1, FORCED_A},
    [SEALED_B] = {"sealed B", 4, 3, 2, FORCED_B},
};

enum authority_clause { RELAY, MARKED, HOME_LAST, FINISH, TERM };

static const struct clause authority_clauses[] = {
    [RELAY] = {"relay", "clients relay a committed map", "missed", NULL},
    [MARKED] = {"marked", "one copy of a map that is marked as committed is evidence", "missed",
                NULL},
    [HOME_LAST] = {"home-last",
                   "without evidence, a map's home node gets it only as a majority's last",
                   "admins", NULL},
    [FINISH] = {"finish", "clients finish a forced change that blocks a quorum", "lost", NULL},
    [TERM] = {"term", "a node refuses a relayed map of an earlier term", "lost", NULL},
};

struct authority_bounds {
    uint8_t nodes, admins;
};

static const struct world authority_worlds[] = {
    {"missed", "3 nodes: changes are missed or interrupted", &(struct authority_bounds){3, 0}},
    {"lost", "3 nodes: an admin replaces the home node, which returns",
     &(struct authority_bounds){3, 1}},
    {"rivals", "3 nodes: two admins do so", &(struct authority_bounds){3, 2}},
    {"even", "4 nodes: two admins do so", &(struct authority_bounds){4, 2}},
    {"admins", "5 nodes: two admins do so", &(struct authority_bounds){5, 2}},
};

enum { NOTHING_BROKEN, TWO_AUTHORITIES, REINSTATED, NO_QUORUM };

struct state {
    uint8_t holds[NODES_MAX];
    uint8_t nodes;
    uint8_t seated; /* bit: this new home node has held a map that names it */
    uint8_t dead;   /* the node that died, after which admins do nothing; or NOBODY */
    uint8_t broken;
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
    if (node == maps[map].home && node != OLD_HOME)
        next.seated |= (uint8_t)(1u << node);
    if (__builtin_popcount(next.seated) > 1)
        next.broken = TWO_AUTHORITIES;
    if (maps[map].term < maps[s->holds[node]].term)
        next.broken = REINSTATED;
    search_step(search, &next, "n%u stores the %s map: %s", node, maps[map].name, how);
}

/* --- Admins ----------------------------------------------------------------------------------- */

static void force_steps(struct search *search, const struct state *s, uint32_t map)
{
    uint32_t votes = holders(s, map) - (s->holds[OLD_HOME] == map) + 1;
    for (uint32_t i = OLD_HOME + 1; i < s->nodes; i++)
        if (may_store(s, i, map) && (i != maps[map].home || 2 * votes > s->nodes - 1u))
            store_step(search, s, i, map, "an admin forces it");
}

static void admin_steps(struct search *search, const struct state *s)
{
    const struct authority_bounds *bounds = search_bounds(search);
    for (uint32_t map = 0; map < MAPS; map++)
        if (s->holds[maps[map].home] == maps[map].parent)
            store_step(search, s, maps[map].home, map, "it commits that map");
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
    uint32_t home = maps[map].home;
    uint32_t seen = holders(s, map) - (s->dead != NOBODY && s->holds[s->dead] == map);
    if (seen == 0 || !may_store(s, node, map) || !search_keeps(search, RELAY))
        return false;
    if (maps[map].term < maps[s->holds[node]].term && search_keeps(search, TERM))
        return false;
    if ((!is_forced(map) && search_keeps(search, MARKED)) ||
        (home != s->dead && s->holds[home] == map) || 2 * seen > s->nodes)
        return true;
    /* The code waits until a quorum is blocked. Safety does not depend on that. */
    return is_forced(map) && search_keeps(search, FINISH) &&
           (node != home || 2 * (seen + 1) > s->nodes || !search_keeps(search, HOME_LAST));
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

/* Any two live nodes may share a partition with the dead one, so all of them have to agree. */
static bool has_quorums(const struct state *s)
{
    uint32_t map = s->holds[s->dead == 0 ? 1 : 0];
    return holders(s, map) - (s->holds[s->dead] == map) == s->nodes - 1u;
}

static void authority_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    bool relayed = false;
    for (uint32_t cell = 0; cell < s->nodes * (uint32_t)MAPS; cell++) {
        if (!may_relay(search, s, cell / MAPS, cell % MAPS))
            continue;
        relayed = true;
        store_step(search, s, cell / MAPS, cell % MAPS, "a client relays it");
    }
    if (s->dead == NOBODY) {
        admin_steps(search, s);
    } else if (!relayed && !has_quorums(s) && !has_conflict(s)) {
        struct state next = *s;
        next.broken = NO_QUORUM;
        search_step(search, &next, "no client may relay anything");
    }
}

/* --- The model -------------------------------------------------------------------------------- */

static void authority_begin(void *state, const void *with)
{
    const struct authority_bounds *bounds = with;
    *(struct state *)state = (struct state){.nodes = bounds->nodes, .dead = NOBODY};
}

/* The worlds are small enough without symmetry. */
static void authority_sort(void *state)
{
    (void)state;
}

static const char *authority_broken(const void *state)
{
    static const char *const promises[] = {
        [TWO_AUTHORITIES] = "two new home nodes may commit changes",
        [REINSTATED] = "a node follows a home node again that was replaced",
        [NO_QUORUM] = "one node is lost, and the others stay in different epochs"};
    return promises[((const struct state *)state)->broken];
}

const struct model model_authority = {
    .name = "authority",
    .rules = "R5",
    .worlds = authority_worlds,
    .world_count = KHO_COUNT_OF(authority_worlds),
    .clauses = authority_clauses,
    .clause_count = KHO_COUNT_OF(authority_clauses),
    .state_size = sizeof(struct state),
    .state_hashed = sizeof(struct state),
    .begin = authority_begin,
    .expand = authority_expand,
    .sort = authority_sort,
    .broken = authority_broken,
};
