/* engine.c: the breadth-first search (engine.h).
 *
 * Only the states at the current and the next depth of the search (a "level") are stored in full.
 * For every other state, the search keeps its hash, its predecessor and the step between them,
 * which is enough to replay a trace. If memory runs out, the program aborts, because an incomplete
 * search could be mistaken for a successful one. */
#include "tests/model/engine/engine.h"

#include <internal/base/base.h>

#include <stdarg.h>
#include <xxhash.h>

struct level {
    uint8_t *states;
    uint64_t count, capacity;
};

/* How a state was reached: the number of its predecessor, and of the step from there. */
struct origin {
    uint32_t from;
    uint16_t step;
} __attribute__((packed));

/* A successor state that has yet to be looked up in the table of visited states. Lookups are
 * batched so that their cache misses overlap. */
struct successor {
    uint64_t hash;
    struct origin origin;
    uint8_t state[SEARCH_STATE_MAX];
};
enum { SUCCESSORS_MAX = 32 };

struct search {
    const struct model *model;
    const struct scenario *scenario;
    uint64_t disabled_clauses;
    uint64_t *seen; /* state hashes, with open addressing; 0 marks a free slot */
    uint64_t seen_mask;
    struct origin *origins;
    uint64_t count, origins_capacity, states_max;
    struct level current, next;
    struct successor successors[SUCCESSORS_MAX];
    uint32_t successor_count;
    uint32_t from; /* the state that is being expanded */
    uint32_t step; /* the number of its steps so far */
    uint64_t violation_at;
    const char *violation;
    bool stop;
    /* While a trace is replayed: the wanted step, its description, and the resulting state. */
    bool replaying;
    uint32_t wanted_step;
    bool found;
    char step_text[200];
    uint8_t replayed_state[SEARCH_STATE_MAX];
};

static void *checked_alloc(void *memory)
{
    if (memory == NULL) {
        fprintf(stderr, "kho-models: out of memory; use a scenario with fewer states\n");
        abort();
    }
    return memory;
}

/* --- Visited states --------------------------------------------------------------------------- */

static void seen_insert_unchecked(struct search *search, uint64_t hash)
{
    uint64_t at = hash & search->seen_mask;
    while (search->seen[at] != 0)
        at = (at + 1) & search->seen_mask;
    search->seen[at] = hash;
}

static void seen_grow(struct search *search)
{
    uint64_t *old = search->seen, slots = search->seen_mask + 1;
    search->seen_mask = slots * 2 - 1;
    search->seen = checked_alloc(calloc(slots * 2, sizeof *search->seen));
    for (uint64_t i = 0; i < slots; i++)
        if (old[i] != 0)
            seen_insert_unchecked(search, old[i]);
    free(old);
}

/* Adds a state's hash. Returns false if it was already present. */
static bool seen_add(struct search *search, uint64_t hash)
{
    uint64_t at = hash & search->seen_mask;
    for (; search->seen[at] != 0; at = (at + 1) & search->seen_mask)
        if (search->seen[at] == hash)
            return false;
    search->seen[at] = hash;
    if (search->count + 1 > search->seen_mask / 4 * 3)
        seen_grow(search);
    return true;
}

static void level_add(struct search *search, const void *state)
{
    struct level *level = &search->next;
    size_t size = search->model->state_size;
    if (level->count == level->capacity) {
        level->capacity = level->capacity == 0 ? 1024 : level->capacity * 2;
        level->states = checked_alloc(realloc(level->states, level->capacity * size));
    }
    memcpy(level->states + level->count++ * size, state, size);
}

static void state_add(struct search *search, const struct successor *successor)
{
    if (!seen_add(search, successor->hash))
        return;
    if (search->count == search->origins_capacity) {
        search->origins_capacity =
            search->origins_capacity == 0 ? 1024 : search->origins_capacity * 2;
        search->origins = checked_alloc(
            realloc(search->origins, search->origins_capacity * sizeof *search->origins));
    }
    KHO_ASSERT(search->count < UINT32_MAX);
    search->origins[search->count] = successor->origin;
    search->violation = search->model->violation(successor->state);
    if (search->violation != NULL)
        search->violation_at = search->count;
    search->count++;
    search->stop = search->violation != NULL || search->count >= search->states_max;
    level_add(search, successor->state);
}

static void successors_flush(struct search *search)
{
    for (uint32_t i = 0; i < search->successor_count && !search->stop; i++)
        state_add(search, &search->successors[i]);
    search->successor_count = 0;
}

static void successor_queue(struct search *search, const void *state, uint32_t step)
{
    struct successor *successor = &search->successors[search->successor_count++];
    uint64_t hash = XXH3_64bits(state, search->model->hashed_bytes);
    successor->hash = hash + (hash == 0);
    successor->origin = (struct origin){.from = search->from, .step = (uint16_t)step};
    memcpy(successor->state, state, search->model->state_size);
    __builtin_prefetch(&search->seen[successor->hash & search->seen_mask]);
    if (search->successor_count == SUCCESSORS_MAX)
        successors_flush(search);
}

/* --- Steps ------------------------------------------------------------------------------------ */

void search_step(struct search *search, void *next, const char *format, ...)
{
    uint32_t step = search->step++;
    KHO_ASSERT(step <= UINT16_MAX);
    if (search->stop || (search->replaying && step != search->wanted_step))
        return;
    if (search->replaying) {
        va_list args;
        va_start(args, format);
        vsnprintf(search->step_text, sizeof search->step_text, format, args);
        va_end(args);
    }
    if (search->model->canonicalize != NULL)
        search->model->canonicalize(next);
    if (!search->replaying) {
        successor_queue(search, next, step);
        return;
    }
    search->found = true;
    memcpy(search->replayed_state, next, search->model->state_size);
}

bool search_enabled(const struct search *search, uint32_t clause)
{
    return (search->disabled_clauses >> clause & 1) == 0;
}

const void *search_bounds(const struct search *search)
{
    return search->scenario->bounds;
}

/* Defines an arbitrary total order of node states. It compares their 8-byte words, and then their
 * last eight bytes. */
static bool node_is_greater(const uint8_t *a, const uint8_t *b, size_t size)
{
    uint64_t x, y;
    for (size_t at = 0; at + sizeof x <= size; at += sizeof x) {
        memcpy(&x, a + at, sizeof x);
        memcpy(&y, b + at, sizeof y);
        if (x != y)
            return kho_load64(&x) > kho_load64(&y);
    }
    memcpy(&x, a + size - sizeof x, sizeof x);
    memcpy(&y, b + size - sizeof y, sizeof y);
    return kho_load64(&x) > kho_load64(&y);
}

void nodes_sort(void *nodes, size_t size, uint8_t *node_names, uint32_t count)
{
    uint8_t *bytes = nodes, saved[SEARCH_STATE_MAX];
    KHO_ASSERT(size >= 8 && size <= sizeof saved);
    for (uint32_t i = 1; i < count; i++) {
        uint32_t to = i;
        uint8_t name = node_names[i];
        if (!node_is_greater(bytes + (i - 1) * size, bytes + i * size, size))
            continue;
        memcpy(saved, bytes + i * size, size);
        while (to > 0 && node_is_greater(bytes + (to - 1) * size, saved, size)) {
            memcpy(bytes + to * size, bytes + (to - 1) * size, size);
            node_names[to] = node_names[to - 1];
            to--;
        }
        memcpy(bytes + to * size, saved, size);
        node_names[to] = name;
    }
}

/* --- The search ------------------------------------------------------------------------------- */

static void search_begin(struct search *search, const struct model *model,
                         const struct scenario *scenario, uint64_t disabled_clauses, uint8_t *state)
{
    KHO_ASSERT(model->state_size <= SEARCH_STATE_MAX && model->clause_count <= CLAUSES_MAX);
    *search =
        (struct search){.model = model, .scenario = scenario, .disabled_clauses = disabled_clauses};
    memset(state, 0, model->state_size);
    model->init_state(state, scenario->bounds);
    if (model->canonicalize != NULL)
        model->canonicalize(state);
}

static void trace_reconstruct(const struct search *search, struct search_result *result)
{
    uint32_t steps = 0;
    for (uint64_t at = search->violation_at; at != 0; at = search->origins[at].from)
        steps++;
    KHO_ASSERT(steps == result->depth && steps <= SEARCH_TRACE_MAX);
    for (uint64_t at = search->violation_at; at != 0; at = search->origins[at].from)
        result->trace[--steps] = search->origins[at].step;
}

void search_run(const struct model *model, const struct scenario *scenario,
                uint64_t disabled_clauses, uint64_t states_max, struct search_result *ret)
{
    struct search search;
    uint8_t first[SEARCH_STATE_MAX];
    search_begin(&search, model, scenario, disabled_clauses, first);
    search.states_max = states_max;
    search.seen_mask = (1u << 16) - 1;
    search.seen = checked_alloc(calloc(search.seen_mask + 1, sizeof *search.seen));
    successor_queue(&search, first, 0);
    successors_flush(&search);
    KHO_ASSERT(search.violation == NULL);
    *ret = (struct search_result){0};
    while (search.next.count > 0 && !search.stop) {
        struct level level = search.current;
        uint64_t base = search.count - search.next.count;
        search.current = search.next;
        search.next = level;
        search.next.count = 0;
        for (uint64_t i = 0; i < search.current.count && !search.stop; i++) {
            search.from = (uint32_t)(base + i);
            search.step = 0;
            model->expand(&search, search.current.states + i * model->state_size);
        }
        successors_flush(&search);
        ret->depth += search.next.count > 0;
    }
    ret->violation = search.violation;
    ret->complete = !search.stop;
    ret->states = search.count;
    if (search.violation != NULL)
        trace_reconstruct(&search, ret);
    free(search.seen);
    free(search.origins);
    free(search.current.states);
    free(search.next.states);
}

void search_replay(const struct model *model, const struct scenario *scenario,
                   uint64_t disabled_clauses, const struct search_result *result,
                   search_step_fn on_step, void *arg)
{
    struct search search;
    uint8_t state[SEARCH_STATE_MAX];
    search_begin(&search, model, scenario, disabled_clauses, state);
    search.replaying = true;
    for (uint32_t i = 0; i < result->depth; i++) {
        search.step = 0;
        search.wanted_step = result->trace[i];
        search.found = false;
        model->expand(&search, state);
        KHO_ASSERT(search.found);
        memcpy(state, search.replayed_state, model->state_size);
        on_step(arg, i + 1, search.step_text);
    }
    KHO_ASSERT(model->violation(state) == result->violation);
}
