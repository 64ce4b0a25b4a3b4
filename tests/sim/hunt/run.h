/* run.h: runs one seed, in this process or in a child process, and returns its result.
 *
 * In a child process, a run may crash, be stopped by a sanitizer or hang. That counts as a
 * violation like any other, and the child's error output becomes the message. */
#ifndef KHO_TESTS_SIM_HUNT_RUN_H
#define KHO_TESTS_SIM_HUNT_RUN_H

#include "tests/sim/hunt/events.h"
#include "tests/sim/workload/workload.h"

struct run_result {
    uint64_t seed, hash;
    uint64_t now_ns, steps;        /* final virtual time; number of events executed */
    uint64_t cpu_ns, memory_bytes; /* CPU time and peak memory of the child process */
    uint64_t calls;                /* client calls */
    uint64_t records_ok, records_failed, records_doubtful, records_damaged;
    uint64_t gave_up; /* linearizability searches that gave up */
    bool exempted[EXEMPTION_COUNT];
    uint64_t compacted, recycled;
    struct checked checked;
    uint64_t faults[SIM_FAULT_COUNT];
    uint32_t rounds;          /* rounds started */
    uint32_t calls_per_round; /* calls per round */
    bool unsurvivable;
    bool failed;
    char failure[512];
};

/* Performs a run. `events` receives the trace; NULL is allowed. */
typedef void (*run_call)(uint64_t seed, const struct limits *limits, struct events *events,
                         struct run_result *ret_result);

/* These run the simulator in this process. run_seed_traced() also prints the whole trace. */
void run_seed(uint64_t seed, const struct limits *limits, struct events *events,
              struct run_result *ret_result);
void run_seed_traced(uint64_t seed, const struct limits *limits, struct run_result *ret_result);
/* Formats the command that reproduces the run, without a newline. */
void run_command(uint64_t seed, const struct limits *limits, char *ret_text, size_t size);

/* --- Runs in a child process ------------------------------------------------------------------ */

struct subprocess_shared;
struct subprocess {
    pid_t pid; /* 0 if no child is running */
    uint64_t seed;
    uint64_t begun_ns; /* CLOCK_MONOTONIC */
    int output;        /* an in-memory file that receives the child's stderr */
    struct subprocess_shared *shared;
    /* If the caller sets `reuse`, a child whose run has passed waits for the next seed. That saves
     * the page faults of a new heap. All runs must then have the same `run` and `limits`, and they
     * record no events. Builds with a sanitizer or with coverage ignore it. */
    bool reuse;
    pid_t idle_pid;         /* the child that waits, or 0 */
    uint64_t cpu_before_ns; /* CPU time that the child has used for earlier runs */
};

/* Must be called once before the first child starts. It blocks SIGCHLD, SIGINT and SIGTERM, which
 * subprocess_wait() then receives. */
void subprocess_prepare(void);
/* Returns 0 or -errno. */
int subprocess_init(struct subprocess *subprocess);
void subprocess_fini(struct subprocess *subprocess);
/* Starts a run. Returns 0 or -errno. Unless `key` is EVENTS_NO_KEY, the run's events (events.h)
 * also include the clients' operations on that key. */
int subprocess_start(struct subprocess *subprocess, run_call run, uint64_t seed,
                     const struct limits *limits, uint32_t key);
/* Returns true, and fills in `*ret_result`, if the run has ended. It does not wait for the run. A
 * run that has used more than `cpu_limit_s` seconds of CPU time is killed and counts as failed. */
bool subprocess_ended(struct subprocess *subprocess, double cpu_limit_s,
                      struct run_result *ret_result);
void subprocess_kill(struct subprocess *subprocess);
/* Waits for one of the blocked signals and returns it, or returns 0 after `seconds`. */
int subprocess_wait(double seconds);
/* Returns the events of the last run. They are valid until the next run starts. */
const struct events *subprocess_events(const struct subprocess *subprocess);
/* Copies the start of the child's stderr as a string, with its stack trace resolved to names.
 * Returns true if there was any output. */
bool subprocess_output(const struct subprocess *subprocess, char *ret_text, size_t size);

#endif
