/* limits.c: models R6 and R7 against a buggy client. No sequence of requests makes a key
 * unwritable, and none purges a fresh tombstone.
 *
 * The buggy client sends any counter to any replica, either as a first-hand write (a new version
 * from its writer) or as a copy (from a repair). A replica has three limits, which are
 * scaled down here:
 *
 * - A first-hand write may be at most a day (here 1) above the higher of the clock and the key's
 *   counter.
 * - Any write may be at most a century (here 4) above the clock.
 * - Beyond that century, a write may still be one step (here 1) above the key's counter.
 *
 * The model assumes what holds for the real numbers: in one tick, the clock advances further than
 * all requests of that tick can raise a counter step by step. All clocks agree. These rules treat a
 * put and a delete alike.
 *
 * The implementation is in include/internal/proto/version.h and node/store/store_write.c (the
 * limits of a counter), client/lib/kv/quorum/draw.c (`insist`, which gives a ballot the limits of
 * a copy), and node/store/store_purge.c (the age of a tombstone). */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

/* DAY, CENTURY and STEP are the three limits. The clock advances by TICK_LENGTH per tick. */
enum {
    NODES = 3,
    DAY = 1,
    CENTURY = 4,
    STEP = 1,
    TICK_LENGTH = 6,
    REQUESTS_PER_TICK = 5,
    TICKS_MAX = 1,
    COUNTER_MAX = 24
};

enum limits_clause { COPY_LIMIT, KEY_STEP, RESEND_AS_COPY, PURGE_AGE };

static const struct clause limits_clauses[] = {
    [COPY_LIMIT] = {"copy-limit", "a copy is at most a century above the clock", "counters", NULL},
    [KEY_STEP] = {"key-step", "a copy may also be one step above the replica's counter of the key",
                  "counters", NULL},
    [RESEND_AS_COPY] =
        {"resend-as-copy",
         "a write that follows a far-future version is resent as a copy if it is refused",
         "counters", NULL},
    [PURGE_AGE] = {"purge-age", "a replica purges only what is old by its own clock", "purge",
                   NULL},
};

struct limits_bounds {
    bool purge;
};

static const struct scenario limits_scenarios[] = {
    {"counters", "a buggy client writes any counter", &(struct limits_bounds){.purge = false}},
    {"purge", "two replicas have a fresh tombstone, and a buggy client purges",
     &(struct limits_bounds){.purge = true}},
};

struct replica {
    uint8_t counter; /* 0: the key is absent */
    uint8_t tombstone;
    uint8_t unused[6]; /* nodes_sort() needs 8 bytes */
};

struct state {
    struct replica nodes[NODES];
    uint8_t ticks, requests, violation;
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, UNWRITABLE, UNWRITABLE_NOW, DELETED_IS_BACK };

static uint32_t clock_at(uint32_t ticks)
{
    return 2 + ticks * TICK_LENGTH;
}

static bool accepts(struct search *search, uint32_t stored_counter, uint32_t counter, bool copy,
                    uint32_t clock)
{
    uint64_t limit =
        kho_max(clock + CENTURY, stored_counter + (search_enabled(search, KEY_STEP) ? STEP : 0));
    if (counter > COUNTER_MAX)
        return false;
    if (copy)
        return counter <= limit || !search_enabled(search, COPY_LIMIT);
    return counter <= limit && counter <= kho_max(clock, stored_counter) + DAY;
}

/* Returns true if a correct put succeeds on these two replicas while the third is down. */
static bool put_succeeds(struct search *search, uint32_t counter_a, uint32_t counter_b,
                         uint32_t clock)
{
    uint32_t highest = (uint32_t)kho_max(counter_a, counter_b),
             lowest = (uint32_t)kho_min(counter_a, counter_b);
    uint32_t counter = (uint32_t)kho_max(highest + 1, clock);
    bool resent = counter == highest + 1 && search_enabled(search, RESEND_AS_COPY);
    return accepts(search, highest, counter, false, clock) &&
           (accepts(search, lowest, counter, false, clock) ||
            (resent && accepts(search, lowest, counter, true, clock)));
}

static void counters_check(struct search *search, struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        uint32_t counter_a = s->nodes[i].counter, counter_b = s->nodes[(i + 1) % NODES].counter;
        if (!put_succeeds(search, counter_a, counter_b, clock_at(s->ticks + 1u)))
            s->violation = UNWRITABLE;
        else if (counter_a == counter_b &&
                 !put_succeeds(search, counter_a, counter_b, clock_at(s->ticks)))
            s->violation = UNWRITABLE_NOW;
    }
}

static void write_steps(struct search *search, const struct state *s, uint32_t i, bool copy)
{
    for (uint32_t counter = s->nodes[i].counter + 1u; counter <= COUNTER_MAX; counter++) {
        if (!accepts(search, s->nodes[i].counter, counter, copy, clock_at(s->ticks)))
            continue;
        struct state next = *s;
        next.nodes[i].counter = (uint8_t)counter;
        next.requests++;
        counters_check(search, &next);
        search_step(search, &next, "n%d accepts counter %u %s", s->node_names[i], counter,
                    copy ? "as a copy" : "first-hand");
    }
}

/* Node i purges its tombstone if that is at least a day old. The map's purge watermark is not
 * checked, because the model assumes that the buggy client has raised it. */
static void purge_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    bool old = s->nodes[i].counter + (uint32_t)DAY <= clock_at(s->ticks);
    if (!s->nodes[i].tombstone || (!old && search_enabled(search, PURGE_AGE)))
        return;
    next.nodes[i] = (struct replica){0};
    for (uint32_t k = 0; k < NODES; k++)
        if (next.nodes[k].counter != 0 && !next.nodes[k].tombstone)
            next.violation = DELETED_IS_BACK;
    search_step(search, &next, "n%d purges the tombstone", s->node_names[i]);
}

static void limits_begin(void *state, const void *bounds)
{
    struct state *s = state;
    *s = (struct state){.node_names = {0, 1, 2}};
    if (!((const struct limits_bounds *)bounds)->purge)
        return;
    s->nodes[0] = (struct replica){.counter = 1};
    s->nodes[1] = s->nodes[2] =
        (struct replica){.counter = (uint8_t)clock_at(0), .tombstone = true};
}

static void limits_expand(struct search *search, const void *state)
{
    const struct limits_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        if (bounds->purge) {
            purge_step(search, s, i);
        } else if (s->requests < REQUESTS_PER_TICK) {
            write_steps(search, s, i, false);
            write_steps(search, s, i, true);
        }
    }
    if (!bounds->purge && s->ticks < TICKS_MAX) {
        struct state next = *s;
        next.ticks++;
        next.requests = 0;
        search_step(search, &next, "the clock ticks");
    }
}

static void limits_sort(void *state)
{
    struct state *s = state;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *limits_violation(const void *state)
{
    static const char *const descriptions[] = {
        [UNWRITABLE] = "a put fails on two replicas, even a tick later",
        [UNWRITABLE_NOW] = "a put fails on two replicas that have the same version",
        [DELETED_IS_BACK] = "a get returns the record, although its delete was acknowledged"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_limits = {
    .name = "limits",
    .rules = "R6, R7",
    .scenarios = limits_scenarios,
    .scenario_count = KHO_COUNT_OF(limits_scenarios),
    .clauses = limits_clauses,
    .clause_count = KHO_COUNT_OF(limits_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = limits_begin,
    .expand = limits_expand,
    .canonicalize = limits_sort,
    .violation = limits_violation,
};
