/* erasure_groups.c: models how a receipt for a group finds its keys (R14.8). If the receipt is
 * complete, no disk holds an older record of the group.
 *
 * A write in doubt has left a record on node 2 alone, so the receipt does not name its key. Each
 * attempt lists the group on some nodes, and then asks some of those for boundaries. A run ends
 * once a listing shows the key, because erasure.c covers the keys that a receipt names.
 *
 * Until then, a repair may spread the record. It may vanish from all listings, because it is
 * deleted and purged or its collection is dropped. Node 2 may leave the map, and its disk is then
 * destroyed.
 *
 * The implementation is in client/lib/erasure/erase.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3 };
enum boundary { MISSING, OF_EARLIER_ATTEMPT, OF_THIS_ATTEMPT };

enum groups_clause { LAST_RENEWS, LEAVING_REOPENS };

static const struct clause groups_clauses[] = {
    [LAST_RENEWS] = {"last-renews", "the last missing boundary voids those of earlier attempts",
                     "late", NULL},
    [LEAVING_REOPENS] = {"leaving-reopens", "a node that leaves unsigned voids another boundary",
                         "late", NULL},
};

static const struct scenario groups_scenarios[] = {
    {"late", "one node has a key that the others lack, and may leave", NULL},
};

struct node {
    bool live;         /* a listing would show the record */
    bool below, above; /* the files below the boundary hold it, or the later ones */
    bool listed;       /* in this attempt */
    uint8_t boundary;  /* enum boundary */
};

struct state {
    struct node nodes[NODES];
    uint8_t members; /* the map has the nodes below this number */
    bool signing;    /* the attempt's listing has ended */
    bool all_listed; /* in this call, all nodes have listed the group before any has signed */
};

static void groups_begin(void *state, const void *bounds)
{
    struct state *s = state;
    (void)bounds;
    s->members = NODES;
    s->nodes[2] = (struct node){.live = true, .above = true};
}

static uint32_t missing_count(const struct state *s)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < s->members; i++)
        count += s->nodes[i].boundary == MISSING;
    return count;
}

static void attempt_begin(struct state *s)
{
    s->signing = false;
    for (struct node *node = s->nodes; node < s->nodes + s->members; node++) {
        node->listed = false;
        if (node->boundary == OF_THIS_ATTEMPT)
            node->boundary = OF_EARLIER_ATTEMPT;
    }
}

static void sign_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    bool is_last = node->boundary == MISSING && missing_count(s) == 1;
    node->boundary = OF_THIS_ATTEMPT;
    node->below |= node->above;
    node->above = false;
    for (uint32_t k = 0; k < NODES && is_last && !s->all_listed; k++)
        if (next.nodes[k].boundary == OF_EARLIER_ATTEMPT && search_enabled(search, LAST_RENEWS))
            next.nodes[k].boundary = MISSING;
    search_step(search, &next, "node %u signs a boundary", i);
}

static void node_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    if (!s->signing && !node->live) {
        next.nodes[i].listed = true;
        search_step(search, &next, "node %u lists the group", i);
    } else if (s->signing && node->listed) {
        sign_step(search, s, i);
    }
    next = *s;
    if (node->below) {
        next.nodes[i].below = false;
        next.nodes[i].above |= node->live;
        search_step(search, &next, "node %u recompacts its older segments", i);
    }
    next = *s;
    if (!node->live && (s->nodes[0].live || s->nodes[1].live || s->nodes[2].live)) {
        next.nodes[i].live = next.nodes[i].above = true;
        search_step(search, &next, "a repair copies the record to node %u", i);
    }
}

static void client_steps(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint32_t listed = 0;
    for (uint32_t i = 0; i < s->members; i++)
        listed += s->nodes[i].listed;
    if (!s->signing) {
        next.signing = true;
        next.all_listed |= listed == s->members && missing_count(s) == s->members;
        search_step(search, &next, "the listing ends");
    }
    next = *s;
    attempt_begin(&next);
    search_step(search, &next, "the call makes another attempt");
    next.all_listed = false;
    search_step(search, &next, "another call begins");
}

static void groups_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    struct state next = *s;
    for (uint32_t i = 0; i < s->members; i++) {
        node_steps(search, s, i);
        next.nodes[i].live = false;
    }
    search_step(search, &next, "the record is purged or dropped");
    client_steps(search, s);
    if (s->members < NODES)
        return;
    next = *s;
    next.members--;
    next.nodes[2] = (struct node){0};
    attempt_begin(&next);
    if (missing_count(s) > 0 && missing_count(&next) == 0 && !s->all_listed &&
        search_enabled(search, LEAVING_REOPENS))
        next.nodes[0].boundary = MISSING;
    search_step(search, &next, "node 2 leaves the map");
}

static void groups_canonicalize(void *state)
{
    (void)state; /* the nodes have different parts */
}

static const char *groups_violation(const void *state)
{
    const struct state *s = state;
    bool complete = missing_count(s) == 0, held = false;
    for (uint32_t i = 0; i < s->members; i++) {
        complete &= !s->nodes[i].below;
        held |= s->nodes[i].above;
    }
    return complete && held ? "the receipt is complete, although a node has the record" : NULL;
}

const struct model model_erasure_groups = {
    .name = "erasure-groups",
    .rules = "R14.8",
    .scenarios = groups_scenarios,
    .scenario_count = KHO_COUNT_OF(groups_scenarios),
    .clauses = groups_clauses,
    .clause_count = KHO_COUNT_OF(groups_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = groups_begin,
    .expand = groups_expand,
    .canonicalize = groups_canonicalize,
    .violation = groups_violation,
};
