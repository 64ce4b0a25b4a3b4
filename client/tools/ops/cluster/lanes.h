/* lanes.h: divides a job among threads, each with its own clients.
 *
 * The thread that calls lanes_run() supervises: only it calls the job's `proceed` and observer, so
 * those need not be thread-safe. A lane may read what nobody changes during the run, and write what
 * belongs to its index. Everything else needs lanes_lock(). No lane waits for another. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_LANES_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_LANES_H

#include <pthread.h>
#include <stdatomic.h>

#include "client/tools/ops/cluster/connection.h"

enum { LANES_MAX = 64 };
enum { LANE_SCAN_BYTES = 1152 << 20 }; /* the memory of a lane that scans, with its buffers */

struct lane {
    struct lanes *lanes;
    unsigned index;
    /* Takes the lane's warnings, and its own progress since its start. The job's observer gets the
     * sum over all lanes. */
    struct ops_observer observer;
    struct ops_progress progress; /* private */
};

struct lanes {
    /* The caller zeroes the struct and sets these members. The pointers are borrowed. */
    unsigned count; /* 1 to LANES_MAX */
    /* How many lanes run at a time; 0 for all. A job that continues with fewer threads can thus
     * keep its division. A single thread is the caller's own. */
    unsigned threads;
    /* Does the work of one lane. Returns 0, or an error that it has described. */
    int (*work)(struct lane *lane, void *arg, struct ops_error *error);
    /* Is called about every 50 ms, without the lock, and returns false to cancel. May be NULL. */
    bool (*proceed)(void *arg);
    void *arg;
    const struct ops_observer *observer;
    struct ops_progress progress; /* the label, and the numbers to which those of the lanes add */

    /* Private state. `mutex` guards the members after it. */
    atomic_bool stopping;
    bool on_caller; /* the lanes run on the supervisor's thread */
    pthread_t spawned[LANES_MAX];
    unsigned spawned_count;
    pthread_mutex_t job_mutex, mutex;
    pthread_cond_t thread_ended;
    struct lane all[LANES_MAX];
    unsigned started, threads_running;
    char **warnings;
    size_t warning_count;
    int status;
    struct ops_error *error;
};

/* Returns how many lanes of `lane_bytes` each fit this machine's cores and half of its memory. */
unsigned lanes_of_machine(uint64_t lane_bytes);
/* Returns the number of lanes for a job on this cluster, which is at most that of its partitions.
 * Unless the target has a number, it is the largest divisor of the nodes' lowest shard count that
 * fits the machine, and that the target's rate limit can keep busy. It raises the process's limit
 * on open files, and returns no more lanes than fit that, but at least one. */
unsigned lanes_choose(const struct connection *connection, uint64_t lane_bytes);

/* Runs the lanes, and waits for all of them. After a failure or a cancellation, lane_proceeds()
 * returns false, and no further lane starts. Returns 0 if every lane has returned 0, and otherwise
 * the first error, or KHO_ECANCELED. The struct can be used only once. */
int lanes_run(struct lanes *lanes, struct ops_error *error);
/* A supervisor that has other work calls these three instead of lanes_run(). Even a single lane
 * then gets a thread. lanes_poll() supervises once, after waiting up to 50 ms if `wait` is set, and
 * returns true if all lanes have ended. lanes_finish() waits for that, and returns like
 * lanes_run(). */
void lanes_start(struct lanes *lanes, struct ops_error *error);
bool lanes_poll(struct lanes *lanes, bool wait);
int lanes_finish(struct lanes *lanes);
/* Cancels the run. Any thread may call it. */
void lanes_stop(struct lanes *lanes);
/* Returns one lane's share of a rate, which is given as in struct kho_repair_options. */
uint64_t lanes_share_rate(const struct lanes *lanes, uint64_t bytes_per_second);
/* Guard the job's shared state during the run. Do not wait for the network, or call
 * lane_proceeds(), with the lock. */
void lanes_lock(struct lanes *lanes);
void lanes_unlock(struct lanes *lanes);

/* Returns false if the lane must end. A lane calls this several times per second. */
bool lane_proceeds(struct lane *lane);
/* Returns a copy of `target` for the lane's clients, which it opens on its own thread. They share
 * the rate limit with the other lanes. All their feeds and scans, of whichever collection, return
 * only the lane's partitions. */
struct target lane_target(const struct lane *lane, const struct target *target);
/* Connects to lane_target() of the job's connection, and returns like connection_create(). The only
 * lane of lanes_run() borrows `job` instead. Pass the result to lane_disconnect(). */
int lane_connect(const struct lane *lane, struct connection *job,
                 struct connection **ret_connection, struct ops_error *error);
void lane_disconnect(const struct lane *lane, struct connection *connection);

#endif
