/* proc_stats.h: reads a process's CPU time and resident memory, and the machine's steal time. */
#ifndef KHO_BENCH_UTIL_PROC_STATS_H
#define KHO_BENCH_UTIL_PROC_STATS_H

#include <stdint.h>
#include <sys/types.h>

struct process_usage {
    double cpu_seconds; /* user and system time of all threads, including io_uring's workers */
    uint64_t rss_bytes;
};

/* Reads a process's CPU time and memory. Returns 0 or -errno; -ESRCH means that it has exited. */
int process_usage(pid_t pid, struct process_usage *ret_usage);
/* Returns the steal time of all cores since the machine started, or 0 if it is unknown. That is the
 * time in which a virtual core was ready to run, but the hypervisor ran something else. */
double machine_steal_seconds(void);

#endif
