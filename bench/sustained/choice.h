/* choice.h: chooses the records that a worker writes or reads next.
 *
 * Writer `index` has the records whose number modulo RUN_WRITERS is `index`. It may draw one
 * whose put is still in flight, even twice for one call. If the load is skewed, the most written
 * records are the least read ones. Otherwise, the popular records would always be too new for any
 * cache. */
#ifndef KHO_BENCH_SUSTAINED_CHOICE_H
#define KHO_BENCH_SUSTAINED_CHOICE_H

#include "bench/data/zipf.h"
#include "bench/sustained/run.h"

struct choice {
    const struct run *run;
    unsigned index;
    struct rng rng;
    struct zipf zipf;

    /* If each record is written once: a stack of those that still need a put. Otherwise NULL. */
    uint32_t *unwritten;
    size_t unwritten_count;
};

/* Prepares the choices of worker `index`. With `each_once`, it writes each of its records once, in
 * random order. Otherwise it draws from the load's distribution until STAGE_STOPPING. Exits the
 * process if there is no memory. */
void choice_init(struct choice *choice, const struct run *run, unsigned index, bool each_once);
void choice_fini(struct choice *choice);

/* Stores the numbers of the records for the next call, and returns their count, which is at most
 * `wanted`. It is 0 if the work has ended. */
size_t choice_next(struct choice *choice, enum call_kind kind, size_t wanted,
                   uint32_t *ret_numbers);
/* Notes that the put of a record has failed. With `each_once`, the record is chosen again. */
void choice_note_failed_put(struct choice *choice, uint32_t number);

#endif
