/* engine.c: the walk (engine.h).
 *
 * Two levels of whole states are kept, this one and the next; of all states their hash, whence they
 * came and by which step. That is enough to walk a story again. Memory that runs out ends the
 * program: a walk that stopped early would look like one that found nothing. */
#include "tests/model/engine.h"

#include <base/base.h>

#include <stdarg.h>
#include <xxhash.h>

struct level {
    uint8_t *states;
    uint64_t count, room;
};

/* Whence a state came: the number of the state before it, and of the step from there. */
struct origin {
    uint32_t from;
    uint16_t step;
} __attribute__((packed));

/* A state that a step led to. Some are gathered, so that the cache misses of their look-ups
 * overlap. */
struct arrival {
    uint64_t hash;
    struct origin origin;
    uint8_t state[SEARCH_STATE_MAX];
};
enum { ARRIVALS = 32 };

struct search {
    const struct model *model;
    const struct world *world;
    uint32_t without;
    uint64_t *seen; /* open addressing; 0 is free */
    uint64_t seen_mask;
    struct origin *origins;
    uint64_t count, origins_room, states_max;
    struct level now, next;
    struct arrival arrivals[ARRIVALS];
    uint32_t arrived;
    uint32_t from; /* the state that is being expanded */
    uint32_t step; /* its steps so far */
    uint64_t broken_at;
    const char *broken;
    bool stop;
    /* A story is being walked: the step that is wanted, its sentence, where it leads. */
    bool telling;
    uint32_t wanted;
    bool found;
    char line[200];
    uint8_t picked[SEARCH_STATE_MAX];
};

static void *there(void *memory)
{
    if (memory == NULL) {
        fprintf(stderr, "kho-models: there is no memory for so many states\n");
        abort();
    }
    return memory;
}

/* --- States that were seen -------------------------------------------------------------------- */

static void seen_put(struct search *search, uint64_t hash)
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
    search->seen = there(calloc(slots * 2, sizeof *search->seen));
    for (uint64_t i = 0; i < slots; i++)
        if (old[i] != 0)
            seen_put(search, old[i]);
    free(old);
}

/* False: the state was there. */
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
    if (level->count == level->room) {
        level->room = level->room == 0 ? 1024 : level->room * 2;
        level->states = there(realloc(level->states, level->room * size));
    }
    memcpy(level->states + level->count++ * size, state, size);
}

static void state_add(struct search *search, const struct arrival *arrival)
{
    if (!seen_add(search, arrival->hash))
        return;
    if (search->count == search->origins_room) {
        search->origins_room = search->origins_room == 0 ? 1024 : search->origins_room * 2;
        search->origins =
            there(realloc(search->origins, search->origins_room * sizeof *search->origins));
    }
    KHO_ASSERT(search->count < UINT32_MAX);
    search->origins[search->count] = arrival->origin;
    search->broken = search->model->broken(arrival->state);
    if (search->broken != NULL)
        search->broken_at = search->count;
    search->count++;
    search->stop = search->broken != NULL || search->count >= search->states_max;
    level_add(search, arrival->state);
}

static void arrivals_add(struct search *search)
{
    for (uint32_t i = 0; i < search->arrived && !search->stop; i++)
        state_add(search, &search->arrivals[i]);
    search->arrived = 0;
}

static void state_arrives(struct search *search, const void *state, uint32_t step)
{
    struct arrival *arrival = &search->arrivals[search->arrived++];
    uint64_t hash = XXH3_64bits(state, search->model->state_hashed);
    arrival->hash = hash + (hash == 0);
    arrival->origin = (struct origin){.from = search->from, .step = (uint16_t)step};
    memcpy(arrival->state, state, search->model->state_size);
    __builtin_prefetch(&search->seen[arrival->hash & search->seen_mask]);
    if (search->arrived == ARRIVALS)
        arrivals_add(search);
}

/* --- Steps ------------------------------------------------------------------------------------ */

void search_step(struct search *search, void *next, const char *format, ...)
{
    uint32_t step = search->step++;
    KHO_ASSERT(step <= UINT16_MAX);
    if (search->stop || (search->telling && step != search->wanted))
        return;
    if (search->telling) {
        va_list args;
        va_start(args, format);
        vsnprintf(search->line, sizeof search->line, format, args);
        va_end(args);
    }
    search->model->sort(next);
    if (!search->telling) {
        state_arrives(search, next, step);
        return;
    }
    search->found = true;
    memcpy(search->picked, next, search->model->state_size);
}

bool search_keeps(const struct search *search, uint32_t clause)
{
    return (search->without >> clause & 1) == 0;
}

const void *search_bounds(const struct search *search)
{
    return search->world->bounds;
}

/* Some order of columns: of their words, and of their last eight bytes. */
static bool column_after(const uint8_t *a, const uint8_t *b, size_t size)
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

void columns_sort(void *columns, size_t size, uint8_t *names, uint32_t count)
{
    uint8_t *bytes = columns, held[SEARCH_STATE_MAX];
    KHO_ASSERT(size >= 8 && size <= sizeof held);
    for (uint32_t i = 1; i < count; i++) {
        uint32_t to = i;
        uint8_t name = names[i];
        if (!column_after(bytes + (i - 1) * size, bytes + i * size, size))
            continue;
        memcpy(held, bytes + i * size, size);
        while (to > 0 && column_after(bytes + (to - 1) * size, held, size)) {
            memcpy(bytes + to * size, bytes + (to - 1) * size, size);
            names[to] = names[to - 1];
            to--;
        }
        memcpy(bytes + to * size, held, size);
        names[to] = name;
    }
}

/* --- The walk --------------------------------------------------------------------------------- */

static void search_begin(struct search *search, const struct model *model,
                         const struct world *world, uint32_t without, uint8_t *state)
{
    KHO_ASSERT(model->state_size <= SEARCH_STATE_MAX && model->clause_count <= CLAUSES_MAX);
    *search = (struct search){.model = model, .world = world, .without = without};
    memset(state, 0, model->state_size);
    model->begin(state, world->bounds);
    model->sort(state);
}

static void story_find(const struct search *search, struct search_result *result)
{
    uint32_t steps = 0;
    for (uint64_t at = search->broken_at; at != 0; at = search->origins[at].from)
        steps++;
    KHO_ASSERT(steps == result->depth && steps <= SEARCH_STORY_MAX);
    for (uint64_t at = search->broken_at; at != 0; at = search->origins[at].from)
        result->story[--steps] = search->origins[at].step;
}

void search_run(const struct model *model, const struct world *world, uint32_t without,
                uint64_t states_max, struct search_result *ret)
{
    struct search search;
    uint8_t first[SEARCH_STATE_MAX];
    search_begin(&search, model, world, without, first);
    search.states_max = states_max;
    search.seen_mask = (1u << 16) - 1;
    search.seen = there(calloc(search.seen_mask + 1, sizeof *search.seen));
    state_arrives(&search, first, 0);
    arrivals_add(&search);
    KHO_ASSERT(search.broken == NULL);
    *ret = (struct search_result){0};
    while (search.next.count > 0 && !search.stop) {
        struct level level = search.now;
        uint64_t base = search.count - search.next.count;
        search.now = search.next;
        search.next = level;
        search.next.count = 0;
        for (uint64_t i = 0; i < search.now.count && !search.stop; i++) {
            search.from = (uint32_t)(base + i);
            search.step = 0;
            model->expand(&search, search.now.states + i * model->state_size);
        }
        arrivals_add(&search);
        ret->depth += search.next.count > 0;
    }
    ret->broken = search.broken;
    ret->complete = !search.stop;
    ret->states = search.count;
    if (search.broken != NULL)
        story_find(&search, ret);
    free(search.seen);
    free(search.origins);
    free(search.now.states);
    free(search.next.states);
}

void search_tell(const struct model *model, const struct world *world, uint32_t without,
                 const struct search_result *result, search_told told, void *arg)
{
    struct search search;
    uint8_t state[SEARCH_STATE_MAX];
    search_begin(&search, model, world, without, state);
    search.telling = true;
    for (uint32_t i = 0; i < result->depth; i++) {
        search.step = 0;
        search.wanted = result->story[i];
        search.found = false;
        model->expand(&search, state);
        KHO_ASSERT(search.found);
        memcpy(state, search.picked, model->state_size);
        told(arg, i + 1, search.line);
    }
    KHO_ASSERT(model->broken(state) == result->broken);
}
