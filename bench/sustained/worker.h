/* worker.h: the processes that write or read records, as the workers of a service do.
 *
 * A *writer* keeps three puts of 256 records in flight. Writer `index` has the records whose number
 * modulo RUN_WRITERS is `index`. A *reader* keeps four gets of four records in flight. It is a
 * process of its own, because a writer's gets would wait behind its puts on the same connections.
 *
 * All calls have the default deadline. A worker counts them in the tally `index`. If a call fails,
 * the worker goes on after a pause. */
#ifndef KHO_BENCH_SUSTAINED_WORKER_H
#define KHO_BENCH_SUSTAINED_WORKER_H

#include "bench/sustained/run.h"

enum {
    WORKER_PUTS = 3,
    WORKER_PUT_RECORDS = 256,
    WORKER_GETS = 4,
    WORKER_GET_RECORDS = 4,
    /* With fewer records, a writer would hardly find any that it is not already writing. */
    WORKER_RECORDS_MIN = 2 * RUN_WRITERS * WORKER_PUTS * WORKER_PUT_RECORDS
};

/* Writes each record of writer `index` once, in random order, and repeats the puts that fail.
 * Returns once all have been acknowledged. */
void worker_write_all(struct run *run, unsigned index);

/* Works until STAGE_STOPPING: as a writer if `index` is below RUN_WRITERS, and otherwise as a
 * reader, which judges every result. Both choose their records by a Zipfian distribution, but the
 * most written records are the least read ones. Otherwise, the popular records would always be too
 * new for any cache. */
void worker_mix(struct run *run, unsigned index);

#endif
