/* scan.h: a process that reads all records back. */
#ifndef KHO_BENCH_SUSTAINED_SCAN_H
#define KHO_BENCH_SUSTAINED_SCAN_H

#include "bench/sustained/run.h"

/* Scans the collection while nobody writes, and counts a verdict on every record in the tally
 * `index`. A record that the scan omits is lost, and one that it repeats is wrong. Pages that fail
 * are repeated. */
void scan_check_all(struct run *run, unsigned index);

#endif
