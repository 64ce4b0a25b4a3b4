/* writer.h: writes records to a store with a fixed number in flight, and measures the time until
 * they are durable. */
#ifndef KHO_BENCH_ENGINE_WRITER_H
#define KHO_BENCH_ENGINE_WRITER_H

#include "bench/engine/shard_rig.h"
#include "bench/util/histogram.h"

enum { WRITER_DEPTH_MAX = 4096 };

struct writer_figures {
    uint64_t records, value_bytes;
    uint64_t commits, commit_bytes; /* number and total size of the log writes */
    double seconds, cpu_seconds;
    uint64_t p50_ns; /* median time from accepting a record until it is durable */
};

/* Writes records from index `*next` with `depth` in flight, until `seconds` have passed or the
 * record set ends. Then it waits until all are durable and advances `*next`. Returns 0, or -1 after
 * a message on stderr. */
int writer_run(struct shard_rig *node, const struct record_set *record_set, size_t *next,
               uint32_t depth, double seconds, struct writer_figures *ret_figures);

#endif
