/* worker.h: the processes that write or read records, as the workers of a service do.
 *
 * A *writer* keeps three puts in flight, each of up to 256 records (records.h). A *reader* keeps
 * four gets of four records in flight. It is a process of its own, because a writer's gets would
 * wait behind its puts on the same connections. choice.h describes which records they choose.
 *
 * All calls have the default deadline. A worker counts them in the tally `index`. If a call fails,
 * the worker goes on after a pause. */
#ifndef KHO_BENCH_SUSTAINED_WORKER_H
#define KHO_BENCH_SUSTAINED_WORKER_H

#include "bench/sustained/run.h"

enum { WORKER_PUTS = 3, WORKER_GETS = 4, WORKER_GET_RECORDS = 4 };

/* Writes each record of writer `index` once, in random order, and repeats the puts that fail.
 * Returns once all have been acknowledged. */
void worker_write_all(struct run *run, unsigned index);

/* Works until STAGE_STOPPING: as a writer if `index` is below RUN_WRITERS, and otherwise as a
 * reader, which judges every result. */
void worker_mix(struct run *run, unsigned index);

/* Puts one record after the other, until STAGE_STOPPING. */
void worker_put_singly(struct run *run, unsigned index);

#endif
