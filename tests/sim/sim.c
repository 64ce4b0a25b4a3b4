/* sim.c: a binary heap of events ordered by time and sequence, the trace, and the seeded
 * generators. */
#include "tests/sim/sim.h"

#include <stdarg.h>

void sim_init(struct sim *sim, uint64_t seed, bool print_trace)
{
    memset(sim, 0, sizeof *sim);
    sim->seed = seed;
    sim->print_trace = print_trace;
    sim->now_ns = SIM_S;
    sim_rng(sim, "sim", 0, &sim->rng);
}

void sim_fini(struct sim *sim)
{
    free(sim->heap);
    memset(sim, 0, sizeof *sim);
}

/* --- The queue -------------------------------------------------------------------------------- */

static bool event_precedes(const struct sim_event *a, const struct sim_event *b)
{
    return a->at_ns != b->at_ns ? a->at_ns < b->at_ns : a->order < b->order;
}

void sim_at(struct sim *sim, uint64_t at_ns, sim_callback call, void *owner, uint64_t arg)
{
    if (sim->heap_count == sim->heap_capacity) {
        sim->heap_capacity = sim->heap_capacity * 2 + 64;
        sim->heap = realloc(sim->heap, sim->heap_capacity * sizeof *sim->heap);
        KHO_ASSERT(sim->heap != NULL);
    }
    /* The new event has the highest order, so it passes only events with a later time. */
    at_ns = kho_max(at_ns, sim->now_ns);
    size_t i = sim->heap_count++;
    for (; i > 0 && at_ns < sim->heap[(i - 1) / 2].at_ns; i = (i - 1) / 2)
        sim->heap[i] = sim->heap[(i - 1) / 2];
    sim->heap[i] = (struct sim_event){at_ns, sim->next_order++, call, owner, arg};
}

void sim_after(struct sim *sim, uint64_t delay_ns, sim_callback call, void *owner, uint64_t arg)
{
    sim_at(sim, sim->now_ns + delay_ns, call, owner, arg);
}

static struct sim_event heap_pop(struct sim *sim)
{
    struct sim_event *heap = sim->heap, first = heap[0];
    size_t count = --sim->heap_count, i = 0;
    for (size_t child = 1; child < count; i = child, child = 2 * i + 1) {
        child += child + 1 < count && event_precedes(&heap[child + 1], &heap[child]);
        if (!event_precedes(&heap[child], &heap[count]))
            break;
        heap[i] = heap[child];
    }
    heap[i] = heap[count];
    return first;
}

bool sim_step(struct sim *sim)
{
    if (sim->failed || sim->heap_count == 0)
        return false;
    struct sim_event event = heap_pop(sim);
    sim->now_ns = event.at_ns;
    sim->steps++;
    event.call(event.owner, event.arg);
    return true;
}

bool sim_run(struct sim *sim, uint64_t until_ns, const bool *done)
{
    while ((done == NULL || !*done) && !sim->failed) {
        if (sim->heap_count == 0 || sim->heap[0].at_ns > until_ns) {
            sim->now_ns = kho_max(sim->now_ns, until_ns);
            break;
        }
        sim_step(sim);
    }
    return done != NULL && *done;
}

/* --- The trace -------------------------------------------------------------------------------- */

void sim_trace(struct sim *sim, const char *format, ...)
{
    if (sim->on_trace == NULL && !sim->print_trace)
        return;
    char line[512];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    if (sim->on_trace != NULL)
        sim->on_trace(sim->on_trace_arg, sim->now_ns, line);
    if (sim->print_trace)
        printf("%12.6f %s\n", (double)sim->now_ns / 1e9, line);
}

void sim_hash_add(struct sim *sim, uint64_t value)
{
    uint64_t state = (sim->hash + sim->now_ns) ^ value;
    sim->hash = kho_splitmix(&state);
}

void sim_free_poisoned(void *bytes, size_t len)
{
    if (bytes != NULL)
        memset(bytes, 0xA5, len);
    /* The barrier keeps the compiler from removing the memset() as a dead store. */
    __asm__ volatile("" : : "r"(bytes) : "memory");
    free(bytes);
}

void sim_fail(struct sim *sim, const char *format, ...)
{
    if (sim->failed)
        return;
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(sim->failure, sizeof sim->failure, format, arguments);
    va_end(arguments);
    sim_trace(sim, "FAILED: %s", sim->failure);
    sim->failed = true;
}

static const char *const fault_names[] = {
#define SIM_FAULT_NAME(name) #name,
    SIM_FAULTS(SIM_FAULT_NAME)
#undef SIM_FAULT_NAME
};

const char *sim_fault_name(enum sim_fault fault)
{
    return fault_names[fault];
}

void sim_fault(struct sim *sim, enum sim_fault fault)
{
    sim->faults[fault]++;
}

/* --- Random numbers --------------------------------------------------------------------------- */

void sim_rng(const struct sim *sim, const char *name, uint64_t number, struct kho_random *ret_rng)
{
    uint64_t named = XXH3_64bits_withSeed(name, strlen(name), sim->seed);
    kho_random_init(ret_rng, XXH3_64bits_withSeed(&number, sizeof number, named));
}

uint64_t rng_below(struct kho_random *rng, uint64_t bound)
{
    return kho_random_below(rng, bound);
}

uint64_t rng_between(struct kho_random *rng, uint64_t low, uint64_t high)
{
    return low + rng_below(rng, high - low + 1);
}

bool rng_chance(struct kho_random *rng, uint64_t ppm)
{
    /* A probability of 0 consumes no random number. */
    return ppm > 0 && rng_below(rng, 1000000) < ppm;
}

uint64_t rng_delay(struct kho_random *rng, uint64_t typical_ns)
{
    uint64_t tail = rng_below(rng, 1000);
    uint64_t delay = typical_ns / 2 + rng_below(rng, typical_ns);
    if (tail >= 998)
        delay *= 100;
    else if (tail >= 960)
        delay *= 10;
    return delay;
}
