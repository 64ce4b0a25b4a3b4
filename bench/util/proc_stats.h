/* proc_stats.h: reads the CPU time and resident memory of a process. */
#ifndef KHO_BENCH_UTIL_PROC_STATS_H
#define KHO_BENCH_UTIL_PROC_STATS_H

#include <stdint.h>
#include <sys/types.h>

struct process_usage {
    double cpu_seconds; /* user and system time of all threads, including io_uring's workers */
    uint64_t rss_bytes;
};

/* Returns 0, or -errno. -ESRCH means that the process has exited. */
int process_usage(pid_t pid, struct process_usage *ret_usage);

#endif
