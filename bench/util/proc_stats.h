/* proc_stats.h: reads a process's CPU time and resident memory, and the machine's CPU time. */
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

/* The time of all cores since the machine started. Both members are 0 if it is unknown. */
struct machine_usage {
    double cpu_seconds; /* user and system time of all processes */
    /* The time in which a virtual core was ready to run, but the hypervisor ran something else. */
    double steal_seconds;
};

struct machine_usage machine_usage(void);

#endif
