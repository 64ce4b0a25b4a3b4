/* clocks.c: models R15. Whatever the wall clocks have shown, a service can get a promise from any
 * two replicas, unless one of them is alone far ahead. No service can push the promises further
 * than a wall clock has gone, and a compromised node can add only a DAY.
 *
 * Each wall clock jumps freely. A hostile service asks for any ballot, and relays clocks at any
 * time. A ballot may be LEAD above a replica's wall clock or limit clock. Time stands still, except
 * that the honest service may wait for one tick. No step lowers a promise, so `ballots` applies
 * unchanged.
 *
 * The implementation is in node/store/store_promise.c and client/lib/rpc/clock_relay.c. */
#include "tests/model/models.h"

#include <internal/base/base.h>

enum { NODES = 3, LEAD = 1, DAY = 1, WALL_MAX = 3, RESTARTS_MAX = 2, COUNTER_MAX = 8 };

enum clocks_clause { FOLLOW_PROMISES, FOLLOW_MARK, WITHOUT_LEAD, RELAY, SIGNED, SECOND_SIGNER };

static const struct clause clocks_clauses[] = {
    [FOLLOW_PROMISES] = {"follow-promises", "a promise raises the limit clock", "jumps", NULL},
    [FOLLOW_MARK] = {"follow-mark", "a restart sets the limit clock to the promise mark", "jumps",
                     NULL},
    [WITHOUT_LEAD] = {"without-lead", "the lead of a ballot does not raise the limit clock",
                      "jumps", NULL},
    [RELAY] = {"relay", "a service passes a limit clock on to other replicas", "jumps", NULL},
    [SIGNED] = {"signed", "a replica adopts only a clock that a node has signed", "jumps", NULL},
    [SECOND_SIGNER] = {"second-signer", "a clock that is over a day ahead needs two signers",
                       "liar", NULL},
};

struct bounds {
    uint8_t wall_max;
    uint8_t liars; /* further nodes, which sign any clock */
};

static const struct scenario clocks_scenarios[] = {
    {"jumps", "the wall clocks jump, a service is hostile, and two nodes restart",
     &(const struct bounds){WALL_MAX, 0}},
    {"liar", "a compromised node also signs any clock", &(const struct bounds){1, 1}},
};

struct replica {
    uint8_t wall, clock, promise;
    uint8_t unused[5]; /* nodes_sort() needs 8 bytes */
};

struct state {
    struct replica nodes[NODES];
    struct bounds bounds;
    uint8_t restarts, violation;
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, BLOCKED, PUSHED };

static uint8_t time_of(const struct replica *replica)
{
    return (uint8_t)kho_max(replica->wall, replica->clock);
}

/* Returns true if the replica adopts this clock from the statements that a client can collect. */
static bool adopts(struct search *search, const struct state *s, const struct replica *replica,
                   uint8_t value, uint32_t liars)
{
    uint32_t signers = liars;
    for (uint32_t k = 0; k < NODES; k++)
        signers += value <= s->nodes[k].clock;
    bool far = value > replica->wall + DAY && search_enabled(search, SECOND_SIGNER);
    return signers >= (far ? 2 : 1);
}

/* Returns true if `a` refuses the promise of `b` even after a relay, although `b` is at most a day
 * ahead, or another replica has promised as much. */
static bool is_blocked(struct search *search, const struct state *s, const struct replica *a,
                       const struct replica *b)
{
    uint32_t promised = 0;
    for (uint32_t k = 0; k < NODES; k++)
        promised += s->nodes[k].promise >= b->promise;
    if (b->promise <= time_of(a) + LEAD || (promised == 1 && b->promise > a->wall + DAY + LEAD))
        return false;
    return !search_enabled(search, RELAY) || !adopts(search, s, a, (uint8_t)(b->promise - LEAD), 0);
}

static void step(struct search *search, struct state next, uint32_t node, const char *what,
                 uint32_t value)
{
    for (uint32_t pair = 0; pair < NODES * NODES; pair++) {
        const struct replica *a = &next.nodes[pair / NODES], *b = &next.nodes[pair % NODES];
        if (is_blocked(search, &next, a, b))
            next.violation = BLOCKED;
        if (a->promise >
            next.bounds.wall_max + DAY * next.bounds.liars + LEAD * (1 + next.restarts))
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
    if (value <= s->bounds.wall_max)
        step(search, jumped, i, "sets its wall clock to", value);

    uint64_t time = search_enabled(search, WITHOUT_LEAD) ? kho_min(value, time_of(replica)) : value;
    if (search_enabled(search, FOLLOW_PROMISES))
        promised.nodes[i].clock = (uint8_t)kho_max(replica->clock, time);
    if (value > replica->promise && value <= time_of(replica) + LEAD)
        step(search, promised, i, "promises", value);

    bool stated =
        !search_enabled(search, SIGNED) || adopts(search, s, replica, value, s->bounds.liars);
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
    *(struct state *)state =
        (struct state){.bounds = *(const struct bounds *)bounds, .node_names = {0, 1, 2}};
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
        [PUSHED] = "a service or a node has pushed a promise beyond all wall clocks"};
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
