/* clocks.c: models R15. Whatever the wall clocks have shown, a service can get a promise from any
 * two replicas, and no service can push the promises further than a wall clock has gone.
 *
 * Each wall clock jumps freely. A hostile service asks for any ballot, and relays clocks at any
 * time. A ballot may be LEAD above a replica's wall clock or limit clock. Time stands still, except
 * that the honest service may wait for one tick. No step lowers a promise, so `ballots` applies
 * unchanged.
 *
 * The implementation is in node/store/store_promise.c and client/lib/rpc/clock_relay.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, LEAD = 1, WALL_MAX = 3, RESTARTS_MAX = 2, COUNTER_MAX = 8 };

enum clocks_clause { FOLLOW_PROMISES, FOLLOW_MARK, WITHOUT_LEAD, RELAY, SIGNED };

static const struct clause clocks_clauses[] = {
    [FOLLOW_PROMISES] = {"follow-promises", "a promise raises the limit clock", "jumps", NULL},
    [FOLLOW_MARK] = {"follow-mark", "a restart sets the limit clock to the promise mark", "jumps",
                     NULL},
    [WITHOUT_LEAD] = {"without-lead", "the lead of a ballot does not raise the limit clock",
                      "jumps", NULL},
    [RELAY] = {"relay", "a service passes a limit clock on to other replicas", "jumps", NULL},
    [SIGNED] = {"signed", "a replica adopts only a clock that a node has signed", "jumps", NULL},
};

static const struct scenario clocks_scenarios[] = {
    {"jumps", "the wall clocks jump, a service is hostile, and two nodes restart", NULL},
};

struct replica {
    uint8_t wall, clock, promise;
    uint8_t unused[5]; /* nodes_sort() needs 8 bytes */
};

struct state {
    struct replica nodes[NODES];
    uint8_t restarts, violation;
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, BLOCKED, PUSHED };

static uint8_t time_of(const struct replica *replica)
{
    return (uint8_t)kho_max(replica->wall, replica->clock);
}

static void step(struct search *search, struct state next, uint32_t node, const char *what,
                 uint32_t value)
{
    for (uint32_t pair = 0; pair < NODES * NODES; pair++) {
        const struct replica *a = &next.nodes[pair / NODES], *b = &next.nodes[pair % NODES];
        if (b->promise > kho_max(time_of(a), search_enabled(search, RELAY) ? b->clock : 0) + LEAD)
            next.violation = BLOCKED;
        if (a->promise > WALL_MAX + LEAD * (1 + next.restarts))
            next.violation = PUSHED;
    }
    search_step(search, &next, "n%d %s %u", next.node_names[node], what, value);
}

static void steps_with_value(struct search *search, const struct state *s, uint32_t i,
                             uint8_t value)
{
    const struct replica *replica = &s->nodes[i];
    struct state jumped = *s, promised = *s, adopted = *s;
    jumped.nodes[i].wall = promised.nodes[i].promise = adopted.nodes[i].clock = value;
    if (value <= WALL_MAX)
        step(search, jumped, i, "sets its wall clock to", value);

    uint64_t time = search_enabled(search, WITHOUT_LEAD) ? kho_min(value, time_of(replica)) : value;
    if (search_enabled(search, FOLLOW_PROMISES))
        promised.nodes[i].clock = (uint8_t)kho_max(replica->clock, time);
    if (value > replica->promise && value <= time_of(replica) + LEAD)
        step(search, promised, i, "promises", value);

    bool stated = !search_enabled(search, SIGNED);
    for (uint32_t k = 0; k < NODES; k++)
        stated |= value <= s->nodes[k].clock;
    if (stated && value > replica->clock)
        step(search, adopted, i, "adopts the clock", value);
}

static void clocks_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        for (uint8_t value = 0; value <= COUNTER_MAX; value++)
            steps_with_value(search, s, i, value);
        struct state next = *s;
        next.nodes[i].clock = search_enabled(search, FOLLOW_MARK) ? s->nodes[i].promise : 0;
        if (next.restarts++ < RESTARTS_MAX)
            step(search, next, i, "restarts with the clock", next.nodes[i].clock);
    }
}

static void clocks_begin(void *state, const void *bounds)
{
    (void)bounds;
    *(struct state *)state = (struct state){.node_names = {0, 1, 2}};
}

static void clocks_sort(void *state)
{
    struct state *s = state;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *clocks_violation(const void *state)
{
    static const char *const descriptions[] = {
        [BLOCKED] = "a replica refuses a service's ballot above the promise of another one",
        [PUSHED] = "a service has pushed a promise beyond all wall clocks"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_clocks = {
    .name = "clocks",
    .rules = "R15",
    .scenarios = clocks_scenarios,
    .scenario_count = KHO_COUNT_OF(clocks_scenarios),
    .clauses = clocks_clauses,
    .clause_count = KHO_COUNT_OF(clocks_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = clocks_begin,
    .expand = clocks_expand,
    .canonicalize = clocks_sort,
    .violation = clocks_violation,
};
