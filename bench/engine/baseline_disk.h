/* baseline_disk.h: measures raw disk performance, the baseline that 'engine' compares kho with.
 *
 * Like fio, it uses direct I/O on a prewritten file, registered buffers and files, one submit and
 * wait per iteration, and a fixed queue depth. Writes use RWF_DSYNC, as kho's do. */
#ifndef KHO_BENCH_ENGINE_BASELINE_DISK_H
#define KHO_BENCH_ENGINE_BASELINE_DISK_H

#include <stdbool.h>
#include <stdint.h>

struct baseline;

enum { BASELINE_ALIGNMENT = 4096 };

/* Creates the file `path`, and fills it with incompressible data. `bytes` is rounded down to whole
 * MiB. Returns 0, or -1 after a message on stderr. */
int baseline_create(const char *path, uint64_t bytes, struct baseline **ret_baseline);
/* Closes the file without removing it. NULL is allowed. */
void baseline_close(struct baseline *baseline);

struct baseline_plan {
    bool write;     /* synced writes instead of reads */
    bool random;    /* random offsets instead of sequential ones */
    uint32_t bytes; /* request size: a multiple of BASELINE_ALIGNMENT, at most 16 MiB + 64 KiB */
    uint32_t depth; /* requests in flight, 1 to 256 */
    uint64_t seed;
    double seconds;
};

struct baseline_figures {
    uint64_t requests;
    double seconds;
    uint64_t p50_ns; /* median time from submission to completion */
};

int baseline_run(struct baseline *baseline, const struct baseline_plan *plan,
                 struct baseline_figures *ret_figures);

#endif
