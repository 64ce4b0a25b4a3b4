/* mapchange.h: the state, clauses and bounds of the model that mapchange.c describes. */
#ifndef KHO_TESTS_MODEL_MAPCHANGE_H
#define KHO_TESTS_MODEL_MAPCHANGE_H

#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 6, MAJORITY = 2, PUTS = 2, GETS = 2, OPS = PUTS + GETS, ADMINS = 2 };
enum { COUNTER_MAX = 3 };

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
    JOINT_QUERY,
    JOINT_WRITE,
    JOINT_READ,
    JOINT_WRITE_BACK,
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
    uint8_t puts, gets, admins, admin_deaths, damages;
    bool disjoint;  /* all three replicas are replaced, instead of one */
    bool preloaded; /* two old replicas acknowledged version 2 before the start */
    /* A node accepts a write in one step and makes it durable in a later one. At most one commit in
     * the cluster is between these steps. */
    bool commit_in_flight;
    bool cancel;          /* the change may be cancelled */
    bool damage_any;      /* any replica may be damaged, not only a new one */
    bool starts_joint;    /* all nodes start with the joint map */
    bool starts_copied;   /* as `starts_joint`, and all copying is already done */
    bool third_placement; /* OTHER may replace the new placement, also after a cancellation */
    bool older_maps;      /* clients may return to an older map */
    /* The change was cancelled after all copying, and may restart with the same replicas. */
    bool rejoin;
};

enum { NOT_SENT, IN_TRANSIT, IN_FLIGHT, ACKED };
enum { IDLE, QUERYING, WRITING, DONE };

struct node {
    uint8_t member_of; /* bits of the placements that it is in; 0 if the scenario does not use it */
    uint8_t version;
    uint8_t map;
    uint8_t damaged;        /* it responds "unknown" */
    uint8_t listed_by;      /* bit per admin that has listed it */
    uint8_t known_complete; /* bit per admin that knows that it has at least the listed version */
    uint8_t reported_version[OPS];
    uint8_t write_state[OPS];
    /* Per put: a write that was sent before the put restarted and has not arrived yet. The value is
     * the map that it was sent under, plus 1; or ABANDONED_COMMIT for a commit in flight that no
     * client waits for; or 0 for none. */
    uint8_t delayed_write[PUTS];
};
enum { ABANDONED_COMMIT = MAPS + 1 };

struct op {
    uint8_t phase, version, required_version, map;
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t highest_listed[ADMINS]; /* the highest version that the admin listed */
    uint8_t newest_version;         /* the newest version that was acknowledged or read */
    uint8_t committed;              /* bit per committed map */
    uint8_t admin_deaths, damages, violation;
    uint8_t old_replaced; /* the joint map pairs OTHER with NEW instead of OLD */
    uint8_t node_names[NODES];
    uint8_t admins[ADMINS];
};

enum { NO_VIOLATION, STALE_READ, VERSION_TOO_LOW };

static const char *const map_names[MAPS] = {
    "old", "joint", "raised joint", "new", "cancelled", "other joint", "other", "other cancelled"};
static const uint8_t epochs[MAPS] = {0, 1, 2, 3, 3, 4, 5, 5};
static const struct {
    uint8_t previous, current;
} placements[MAPS] = {
    [OLD_ALONE] = {OLD, OLD},       [JOINT] = {OLD, NEW},          [JOINT_RAISED] = {OLD, NEW},
    [NEW_ALONE] = {NEW, NEW},       [CANCELLED] = {OLD, OLD},      [JOINT_OTHER] = {OLD, OTHER},
    [OTHER_ALONE] = {OTHER, OTHER}, [OTHER_CANCELLED] = {OLD, OLD}};

static inline bool is_put(uint32_t op)
{
    return op < PUTS;
}
static inline bool is_joint(uint32_t map)
{
    return placements[map].previous != placements[map].current;
}
static inline uint8_t placement_before(const struct state *s, uint32_t map)
{
    return map == JOINT_OTHER && s->old_replaced ? NEW : placements[map].previous;
}
static inline bool is_member(const struct state *s, const struct node *node, uint32_t map)
{
    return (node->member_of & (placement_before(s, map) | placements[map].current)) != 0;
}
static inline bool is_committed(const struct state *s, uint32_t map)
{
    return (s->committed >> map & 1) != 0;
}

/* Returns true if the set of nodes has a majority in both placements of the map, or in either one
 * if `in_both` is false. */
static inline bool is_quorum(const struct state *s, uint32_t set, uint32_t map, bool in_both)
{
    uint32_t previous = 0, current = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        if ((set >> i & 1) == 0)
            continue;
        previous += (s->nodes[i].member_of & placement_before(s, map)) != 0;
        current += (s->nodes[i].member_of & placements[map].current) != 0;
    }
    return in_both ? previous >= MAJORITY && current >= MAJORITY
                   : previous >= MAJORITY || current >= MAJORITY;
}

/* Returns true if the node serves a request under this map (node/server/dispatch.c). */
static inline bool serves(struct search *search, const struct node *node, uint32_t map)
{
    if (node->map == map)
        return true;
    if (epochs[node->map] > epochs[map])
        return !search_enabled(search, LOWER_REFUSED);
    return epochs[node->map] < epochs[map] && !search_enabled(search, HIGHER_REFUSED);
}

static inline void node_store(struct node *node, uint8_t version)
{
    node->version = (uint8_t)kho_max(node->version, version);
}

/* Explores every step that an operation or one of its messages can take. */
void mapchange_op_steps(struct search *search, const struct state *s, uint32_t op);

#endif
