/* erasure.c: models R14. If a receipt is complete, no disk holds the erased value.
 *
 * A key has two replicas among three nodes, and a rebalance may move it from node 0 to node 2,
 * after which node 0 may leave the map. The replicas start with the value in an old segment. A
 * client deletes the key, and asks for boundaries and progress in any order and as often as it
 * likes. A node that takes no steps is absent. A node's files are reduced to two places: the
 * segments below its boundary, and those from its boundary on. erasure_segments.c shows which of
 * the former need no recompaction.
 *
 * The value can come back from a commit in flight, from compaction's buffer, by a restart that has
 * lost the tombstone, and by a repair from another node. It can also come from a client that still
 * has it, as a retried put or a delayed copy, at any time and any number of times.
 *
 * One case is not covered, and the model shows that it is the only one. After a node has signed its
 * progress, it loses the tombstone, or gains the partition in a later epoch than the receipt's. It
 * then receives the value from such a client. No statement can exclude that, since it can equally
 * happen after the receipt is complete. The node's generation shows that it may have happened.
 *
 * The implementation is in node/store/store_erase.c, node/store/store_write.c and
 * client/lib/erasure/. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3 };
enum content { ABSENT, VALUE, TOMBSTONE };
/* The epochs: replicas 0 and 1; all three; replicas 1 and 2; node 0 has left the map. */
enum epoch { BEFORE, JOINT, AFTER, REMOVED };

enum exposure { UNEXPOSED, GAINED_PARTITION, LOST_TOMBSTONE };

enum erasure_clause {
    HAS_TOMBSTONE,
    NO_MARKER,
    AWAITS_COMMITS,
    DROPS_COPIES,
    NOT_BELOW_DAMAGED,
    DAMAGE_RAISES,
    GAIN_RAISES,
    OLDEST_FILE,
    ALL_NODES,
    ONE_EPOCH,
    CHALLENGE,
    LOST_LISTED
};

static const struct clause erasure_clauses[] = {
    [HAS_TOMBSTONE] = {"has-tombstone", "a replica signs a boundary only with the tombstone",
                       "damage", NULL},
    [NO_MARKER] = {"no-marker", "a replica with a damage marker signs no boundary", "damage", NULL},
    [AWAITS_COMMITS] = {"awaits-commits", "a boundary waits for the commits in flight", "damage",
                        NULL},
    [DROPS_COPIES] = {"drops-copies", "a boundary makes compaction drop its dead copies", "damage",
                      NULL},
    [NOT_BELOW_DAMAGED] = {"below-damaged", "no value is stored below a damaged tombstone",
                           "damage", NULL},
    [DAMAGE_RAISES] = {"damage-raises", "damage raises the generation", "damage", NULL},
    [GAIN_RAISES] = {"gain-raises", "gaining a partition raises the generation", "rebalance", NULL},
    [OLDEST_FILE] = {"oldest-file", "progress counts only once the older files are gone", "damage",
                     NULL},
    [ALL_NODES] = {"all-nodes", "nodes that are not replicas sign too", "rebalance", NULL},
    [ONE_EPOCH] = {"one-epoch", "all progress is signed in one epoch", "rebalance", NULL},
    [CHALLENGE] = {"challenge", "all progress is signed after the last boundary", "damage", NULL},
    [LOST_LISTED] = {"lost-listed", "a node that left unerased keeps the receipt open", "rebalance",
                     NULL},
};

struct bounds {
    uint8_t faults, last_epoch;
    bool compacts;
};

static const struct scenario erasure_scenarios[] = {
    {"damage", "commits and compaction in progress, and two tombstones that are damaged or lost",
     &(const struct bounds){.faults = 2, .last_epoch = BEFORE, .compacts = true}},
    {"rebalance", "a rebalance, the removal of a node, and one tombstone that is damaged or lost",
     &(const struct bounds){.faults = 1, .last_epoch = REMOVED}},
};

struct node {
    uint8_t index; /* enum content */
    uint8_t epoch;
    bool marker;
    bool damaged;           /* the index has the tombstone's version, but its bytes are corrupt */
    bool in_flight, buffer; /* a commit, or compaction's buffer, holds the value */
    bool below, above;      /* the files below the boundary hold it, or the later ones */
    bool boundary;          /* the receipt has a boundary, and the generation has not changed */
    uint8_t progress;       /* 1 + the epoch of its acceptable progress in the receipt, or 0 */
    uint8_t exposed;        /* enum exposure: what has happened to it since then */
    uint8_t excuse;         /* the exposure through which its value came back from a client */
};

struct state {
    struct node nodes[NODES];
    uint8_t epoch, faults;
    bool lost;        /* the map lists node 0 as a lost data directory */
    uint8_t complete; /* 1 + the epoch in which the receipt is complete, or 0 */
};

static bool is_replica(uint32_t i, uint8_t epoch)
{
    return i == 1 || (i == 0 ? epoch <= JOINT : epoch >= JOINT);
}

static bool holds_value(const struct node *node)
{
    return node->below || node->above || node->in_flight;
}

static void erasure_begin(void *state, const void *bounds)
{
    struct state *s = state;
    s->faults = ((const struct bounds *)bounds)->faults;
    for (uint32_t i = 0; i < 2; i++)
        s->nodes[i] = (struct node){.index = VALUE, .below = true};
}

/* --- A node ----------------------------------------------------------------------------------- */

static void accept_step(struct search *search, const struct state *s, uint32_t i, uint8_t excuse,
                        const char *sender)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->index != ABSENT && (!node->damaged || search_enabled(search, NOT_BELOW_DAMAGED)))
        return;
    node->in_flight = true;
    node->excuse = excuse;
    if (node->index == ABSENT)
        node->index = VALUE;
    search_step(search, &next, "node %u accepts the value from %s", i, sender);
}

static void write_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    if (!is_replica(i, node->epoch))
        return;
    accept_step(search, s, i, node->exposed, "a client");
    for (uint32_t k = 0; k < NODES; k++)
        if (s->nodes[k].index == VALUE && s->nodes[k].epoch == node->epoch)
            accept_step(search, s, i, s->nodes[k].excuse, "a repair");
    next.nodes[i].index = TOMBSTONE;
    next.nodes[i].damaged = false;
    search_step(search, &next, "node %u stores the tombstone", i);
    next.nodes[i].marker = false;
    search_step(search, &next, "a repair gives node %u the tombstone, and clears its marker", i);
}

static void disk_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    const struct bounds *bounds = search_bounds(search);
    struct state next = *s;
    if (node->in_flight) {
        next.nodes[i].in_flight = false;
        next.nodes[i].above = true;
        search_step(search, &next, "node %u writes the value to a new segment", i);
    }
    next = *s;
    if (bounds->compacts && node->index == VALUE && node->below) {
        next.nodes[i].buffer = true;
        search_step(search, &next, "compaction on node %u reads the value", i);
    }
    next = *s;
    if (node->buffer) {
        next.nodes[i].buffer = false;
        next.nodes[i].in_flight = true;
        search_step(search, &next, "compaction on node %u commits its copy", i);
    } else if (node->below) {
        next.nodes[i].below = false;
        next.nodes[i].above |= node->index == VALUE;
        search_step(search, &next, "node %u recompacts its older segments", i);
    }
}

/* Damage that recovery finds is the first of these steps, directly followed by the second. */
static void fault_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->damaged) {
        node->above |= node->in_flight;
        node->damaged = node->in_flight = node->buffer = false;
        node->index = holds_value(node) ? VALUE : ABSENT;
        node->exposed = node->progress != 0 && !node->boundary ? LOST_TOMBSTONE : UNEXPOSED;
        search_step(search, &next, "node %u restarts without its tombstone", i);
    } else if (s->faults > 0 && node->index == TOMBSTONE) {
        next.faults--;
        node->marker = node->damaged = true;
        node->boundary &= !search_enabled(search, DAMAGE_RAISES);
        search_step(search, &next, "node %u finds its tombstone corrupt", i);
    }
}

static void epoch_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->epoch == s->epoch || (i == 0 && s->epoch == REMOVED))
        return;
    if (!is_replica(i, node->epoch) && is_replica(i, s->epoch)) {
        node->boundary &= !search_enabled(search, GAIN_RAISES);
        node->exposed = node->progress != 0 ? GAINED_PARTITION : UNEXPOSED;
    }
    if (!is_replica(i, s->epoch)) {
        node->index = ABSENT;
        node->damaged = node->marker = false;
    }
    node->epoch = s->epoch;
    search_step(search, &next, "node %u enters epoch %u", i, s->epoch);
}

/* --- The receipt ------------------------------------------------------------------------------ */

static void boundary_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (is_replica(i, node->epoch) &&
        ((node->index != TOMBSTONE && search_enabled(search, HAS_TOMBSTONE)) ||
         (node->marker && search_enabled(search, NO_MARKER))))
        return;
    if (node->in_flight && search_enabled(search, AWAITS_COMMITS))
        return;
    node->buffer &= node->index == VALUE || !search_enabled(search, DROPS_COPIES);
    node->below |= node->above;
    node->above = false;
    node->boundary = true;
    for (uint32_t k = 0; k < NODES; k++) {
        if (k != i && !search_enabled(search, CHALLENGE))
            continue;
        next.nodes[k].progress = 0;
        next.nodes[k].exposed = next.nodes[k].excuse = UNEXPOSED;
    }
    search_step(search, &next, "node %u signs a boundary", i);
}

static void progress_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (!node->boundary || (node->below && search_enabled(search, OLDEST_FILE)))
        return;
    node->progress = node->epoch + 1;
    node->exposed = node->excuse = UNEXPOSED;
    search_step(search, &next, "node %u signs its progress in epoch %u", i, node->epoch);
}

static bool completes_in(const struct search *search, const struct state *s, uint8_t epoch)
{
    if (epoch == REMOVED && s->lost && search_enabled(search, LOST_LISTED))
        return false;
    for (uint32_t i = epoch == REMOVED; i < NODES; i++) {
        uint8_t progress = s->nodes[i].progress;
        if ((is_replica(i, epoch) || search_enabled(search, ALL_NODES)) &&
            (progress == 0 || (progress != epoch + 1 && search_enabled(search, ONE_EPOCH))))
            return false;
    }
    return true;
}

static void erasure_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    const struct bounds *bounds = search_bounds(search);
    if (s->complete != 0)
        return;
    for (uint32_t i = s->epoch == REMOVED; i < NODES; i++) {
        write_steps(search, s, i);
        disk_steps(search, s, i);
        fault_steps(search, s, i);
        epoch_step(search, s, i);
        boundary_step(search, s, i);
        progress_step(search, s, i);
    }
    for (uint8_t epoch = BEFORE; epoch <= s->epoch; epoch++) {
        struct state next = *s;
        next.complete = epoch + 1;
        if (completes_in(search, s, epoch))
            search_step(search, &next, "the receipt is complete in epoch %u", epoch);
    }
    if (s->epoch < bounds->last_epoch) {
        struct state next = *s;
        next.epoch++;
        next.lost = next.epoch == REMOVED && s->nodes[0].progress != AFTER + 1;
        search_step(search, &next, "an admin commits epoch %u", next.epoch);
    }
}

static void erasure_canonicalize(void *state)
{
    (void)state; /* the nodes have different parts in the rebalance */
}

static const char *erasure_violation(const void *state)
{
    const struct state *s = state;
    for (uint32_t i = 0; i < NODES && s->complete != 0; i++) {
        uint8_t excuse = s->nodes[i].excuse;
        bool excused =
            excuse == LOST_TOMBSTONE || (excuse == GAINED_PARTITION && s->complete == BEFORE + 1);
        if (holds_value(&s->nodes[i]) && !excused)
            return "the receipt is complete, although a node has the value";
    }
    return NULL;
}

const struct model model_erasure = {
    .name = "erasure",
    .rules = "R14",
    .scenarios = erasure_scenarios,
    .scenario_count = KHO_COUNT_OF(erasure_scenarios),
    .clauses = erasure_clauses,
    .clause_count = KHO_COUNT_OF(erasure_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = erasure_begin,
    .expand = erasure_expand,
    .canonicalize = erasure_canonicalize,
    .violation = erasure_violation,
};
