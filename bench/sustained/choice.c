/* choice.c: shuffles a writer's records, or draws from all records (choice.h). */
#include "bench/sustained/choice.h"

#include <stdlib.h>

#include <uv.h>

/* This is the "inside-out" form of the Fisher-Yates shuffle. */
static void shuffle_own_records(struct choice *choice)
{
    uint32_t count = choice->run->records->count;
    choice->unwritten = run_allocate(count / RUN_WRITERS + 1, sizeof(uint32_t));

    for (uint32_t number = choice->index; number < count; number += RUN_WRITERS) {
        size_t last = choice->unwritten_count++;
        size_t place = rng_below(&choice->rng, last + 1);
        choice->unwritten[last] = choice->unwritten[place];
        choice->unwritten[place] = number;
    }
}

void choice_init(struct choice *choice, const struct run *run, unsigned index, bool each_once)
{
    *choice = (struct choice){.run = run, .index = index};

    /* Each phase needs another order. If a pass repeated the previous one, whole segments would
     * become dead one after the other, and compaction would have nothing to copy. */
    choice->rng = rng_from_seed(uv_hrtime() * RUN_WORKERS + index);
    zipf_init(&choice->zipf, run->records->count);
    if (each_once)
        shuffle_own_records(choice);
}

void choice_fini(struct choice *choice)
{
    free(choice->unwritten);
}

static uint32_t draw_rank(struct choice *choice)
{
    const struct records *records = choice->run->records;
    return (uint32_t)(records->is_skewed ? zipf_draw(&choice->zipf, &choice->rng)
                                         : rng_below(&choice->rng, records->count));
}

/* Draws one of the writer's own records. */
static uint32_t draw_for_put(struct choice *choice)
{
    for (;;) {
        uint32_t number = choice->run->records->count - 1 - draw_rank(choice);
        if (number % RUN_WRITERS == choice->index)
            return number;
    }
}

/* Chooses the next record of a call. Returns false if there is none. */
static bool choose(struct choice *choice, enum call_kind kind, uint32_t *ret_number)
{
    if (choice->unwritten != NULL) {
        if (choice->unwritten_count == 0)
            return false;
        *ret_number = choice->unwritten[--choice->unwritten_count];
        return true;
    }

    if (choice->run->stage >= STAGE_STOPPING)
        return false;
    *ret_number = kind == CALL_PUT ? draw_for_put(choice) : draw_rank(choice);
    return true;
}

size_t choice_next(struct choice *choice, enum call_kind kind, size_t wanted, uint32_t *ret_numbers)
{
    size_t count = 0;
    while (count < wanted && choose(choice, kind, &ret_numbers[count]))
        count++;
    return count;
}

void choice_note_failed_put(struct choice *choice, uint32_t number)
{
    if (choice->unwritten != NULL)
        choice->unwritten[choice->unwritten_count++] = number;
}
