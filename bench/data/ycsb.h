/* ycsb.h: the core workloads A to F of YCSB (Cooper et al., "Benchmarking cloud serving systems
 * with YCSB", SoCC 2010). */
#ifndef KHO_BENCH_DATA_YCSB_H
#define KHO_BENCH_DATA_YCSB_H

#include "bench/data/key_choice.h"

/* The percentage of each type of operation in a workload. */
struct ycsb_mix {
    char letter;
    unsigned read, update, insert, scan, modify; /* `modify` is a read-modify-write */
    enum key_choice_kind distribution;
};

/* Returns the workload with that letter, or NULL if there is none. */
const struct ycsb_mix *ycsb_find(const char *letter);

#endif
