/* baseline_cpu.h: the CPU baseline for small records: the minimum computation that any log must
 * do. */
#ifndef KHO_BENCH_ENGINE_BASELINE_CPU_H
#define KHO_BENCH_ENGINE_BASELINE_CPU_H

#include <stdint.h>

#include "bench/engine/record_set.h"

struct pack_figures {
    double seconds;
    uint64_t packed_bytes;
};

/* Hashes the key and verifies the value of each record, and copies the record into a block. Each 16
 * KiB block is compressed and hashed. Nothing is looked up, stored or synced. Returns false if a
 * value does not match its hash. */
bool baseline_cpu_run(const struct record_set *record_set, struct pack_figures *ret_figures);

#endif
