/* engine.h: an explicit-state model checker, which visits every state that a model can reach.
 *
 * A model consists of a state, which is a struct of plain bytes, and a function that enumerates the
 * steps from a state. The search is breadth-first, so the first violation that it finds has a
 * shortest trace. The engine can replay that trace and describe each step. If a search ends without
 * a violation, it has visited every state of its scenario. The model then *holds* within the bounds
 * of that scenario, and nothing is known beyond them.
 *
 * States are identified by a 64-bit XXH3 hash (hash compaction, after Stern and Dill). A collision
 * would hide the successors of the second state. For n states its probability is below n^2 / 2^65,
 * which is one in 300,000 for ten million states. */
#ifndef KHO_TESTS_MODEL_ENGINE_ENGINE_H
#define KHO_TESTS_MODEL_ENGINE_ENGINE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { SEARCH_TRACE_MAX = 64, SEARCH_STATE_MAX = 256, CLAUSES_MAX = 64 };

struct search;

/* One condition of an invariant (R1 to R16 in INVARIANTS.md). A search with the clause disabled
 * should find a violation, which shows that the clause is needed. */
struct clause {
    const char *name;
    const char *text;     /* what the clause requires */
    const char *scenario; /* the scenario in which disabling it causes a violation */
    /* NULL, or why no scenario is large enough to show that the clause is needed (a "known
     * gap"). */
    const char *known_gap;
};

/* The bounds of a search, such as the number of operations and faults. */
struct scenario {
    const char *name;
    const char *text;
    const void *bounds; /* a struct that the model defines */
};

struct model {
    const char *name;
    const char *rules;
    const struct scenario *scenarios;
    uint32_t scenario_count;
    const struct clause *clauses;
    uint32_t clause_count;
    size_t state_size;
    /* How many leading bytes identify a state; the rest holds the node names for traces. */
    size_t hashed_bytes;
    void (*init_state)(void *state, const void *bounds);
    /* Calls search_step() for each step from the state. */
    void (*expand)(struct search *search, const void *state);
    /* Brings interchangeable nodes into a canonical order, so that states that differ only in the
     * names of such nodes are equal (symmetry reduction). NULL is allowed. */
    void (*canonicalize)(void *state);
    /* Returns a description of the guarantee that the state violates, or NULL. */
    const char *(*violation)(const void *state);
};

/* --- For models ------------------------------------------------------------------------------- */

/* Reports a step that leads to `next`, a modified copy of the state. `format` describes the step in
 * the present tense. */
void search_step(struct search *search, void *next, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Returns true if the clause with this index is enabled. */
bool search_enabled(const struct search *search, uint32_t clause);
/* Returns the bounds of the current scenario. */
const void *search_bounds(const struct search *search);

/* Sorts `count` node states of `size` bytes each (at least 8). `node_names` holds the number by
 * which traces refer to each node, and is reordered in the same way. The sort is stable. */
void nodes_sort(void *nodes, size_t size, uint8_t *node_names, uint32_t count);

/* --- For the runner --------------------------------------------------------------------------- */

struct search_result {
    const char *violation; /* the violated guarantee, or NULL */
    bool complete;         /* all states were visited without a violation */
    uint64_t states;
    uint32_t depth; /* length of the trace, or else the greatest depth reached */
    uint16_t trace[SEARCH_TRACE_MAX];
};

typedef void (*search_step_fn)(void *arg, uint32_t step, const char *line);

/* Searches `scenario` with all clauses enabled except those whose bit is set in `disabled_clauses`.
 * Stops at the first violation, or after `states_max` states. */
void search_run(const struct model *model, const struct scenario *scenario,
                uint64_t disabled_clauses, uint64_t states_max, struct search_result *ret);
/* Replays the trace of a violation, calls `on_step` for each step, and asserts that the trace ends
 * in that violation. */
void search_replay(const struct model *model, const struct scenario *scenario,
                   uint64_t disabled_clauses, const struct search_result *result,
                   search_step_fn on_step, void *arg);

#endif
