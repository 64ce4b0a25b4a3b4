/* lanes.c: see lanes.h. Each thread takes the next lane that has not started. The lanes leave their
 * warnings and progress under a mutex, and the supervisor passes them on.
 *
 * Failure: a thread that cannot be created fails the job like a lane does. */
#include "client/tools/ops/cluster/lanes.h"

#include <signal.h>

#include <internal/base/clock.h>
#include <internal/base/file_limit.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>
#include <internal/base/units.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/topology.h"

enum { SUPERVISE_NS = SECOND_NS / 20 };
enum { LANE_RATE = 16 << 20 }; /* the bytes per second that one lane moves even on a slow core */
enum { CLIENT_FILES = 16 };    /* a client's event loop and its lane's files, without connections */

unsigned lanes_of_machine(uint64_t lane_bytes)
{
    const struct resources *resources = resources_get();
    uint64_t fitting = kho_min(resources->memory_bytes / 2 / lane_bytes, resources->cpus);
    return (unsigned)kho_max(kho_min(fitting, LANES_MAX), 1);
}

/* Raises the limit on open files, and returns how many lanes fit it. A client may connect to every
 * shard. Two clients are counted per lane, and four for the job itself. */
static uint64_t lanes_of_file_limit(const struct kho_map *map)
{
    uint64_t client_files = CLIENT_FILES;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node node;
        kho_map_node(map, i, &node);
        client_files += node.shards;
    }
    return kho_max(file_limit_raise() / (2 * client_files), 3) - 2;
}

unsigned lanes_choose(const struct connection *connection, uint64_t lane_bytes)
{
    const struct target *target = &connection->target;
    struct kho_map map;
    if (!topology_map(connection->client, &map))
        return 1;

    uint64_t count = kho_min(map.partitions, lanes_of_file_limit(&map)), rate;
    if (target->lanes != 0)
        return (unsigned)kho_min(count, target->lanes);

    count = kho_min(count, lanes_of_machine(lane_bytes));
    if (target->bulk_rate != NULL && units_parse_size(target->bulk_rate, &rate))
        count = kho_min(count, rate / LANE_RATE + 1);

    /* If the count divides a node's number of shards, no two lanes read from the same shard of
     * it. */
    while (count > 1 && topology_fewest_shards(connection->client) % count != 0)
        count--;
    return (unsigned)count;
}

/* --- The supervisor --------------------------------------------------------------------------- */

/* Stops all lanes, and keeps the first failure. */
static void fail(struct lanes *lanes, int status, const struct ops_error *error)
{
    pthread_mutex_lock(&lanes->mutex);
    if (lanes->status == 0) {
        lanes->status = status;
        if (lanes->error != NULL)
            *lanes->error = *error;
    }
    lanes->stopping = true;
    pthread_mutex_unlock(&lanes->mutex);
}

static void report(struct lanes *lanes)
{
    struct ops_progress sum = lanes->progress;
    pthread_mutex_lock(&lanes->mutex);
    char **warnings = lanes->warnings;
    size_t warning_count = lanes->warning_count;
    lanes->warnings = NULL;
    lanes->warning_count = 0;
    for (const struct lane *lane = lanes->all; lane < lanes->all + lanes->started; lane++) {
        sum.records += lane->progress.records;
        sum.bytes += lane->progress.bytes;
        sum.done += lane->progress.done;
        sum.total += lane->progress.total;
    }
    pthread_mutex_unlock(&lanes->mutex);

    /* The observer runs without the lock, so that slow output does not hold up the lanes. */
    for (size_t i = 0; i < warning_count; i++) {
        ops_warn(lanes->observer, "%s", warnings[i]);
        free(warnings[i]);
    }
    free(warnings);

    if (sum.what != NULL)
        ops_progress(lanes->observer, &sum);
}

static void supervise(struct lanes *lanes)
{
    report(lanes);
    if (lanes->proceed != NULL && !lanes->proceed(lanes->arg))
        lanes->stopping = true;
}

bool lanes_poll(struct lanes *lanes, bool wait)
{
    uint64_t due_ns = clock_read_ns(CLOCK_MONOTONIC) + SUPERVISE_NS;
    const struct timespec due = {(time_t)(due_ns / SECOND_NS), (long)(due_ns % SECOND_NS)};
    pthread_mutex_lock(&lanes->mutex);
    if (wait && lanes->threads_running > 0)
        (void)pthread_cond_clockwait(&lanes->thread_ended, &lanes->mutex, CLOCK_MONOTONIC, &due);
    bool ended = lanes->threads_running == 0;
    pthread_mutex_unlock(&lanes->mutex);

    if (!ended)
        supervise(lanes);
    return ended;
}

/* --- A lane ----------------------------------------------------------------------------------- */

static void warning_cb(void *lane, const char *message)
{
    struct lanes *lanes = ((struct lane *)lane)->lanes;
    pthread_mutex_lock(&lanes->mutex);
    *ARRAY_PUSH(lanes->warnings, lanes->warning_count) = ops_format("%s", message);
    pthread_mutex_unlock(&lanes->mutex);
}

static void progress_cb(void *arg, const struct ops_progress *progress)
{
    struct lane *lane = arg;
    pthread_mutex_lock(&lane->lanes->mutex);
    if (progress != NULL)
        lane->progress = *progress;
    pthread_mutex_unlock(&lane->lanes->mutex);
}

/* Returns the next lane for this thread, or NULL after it has counted the thread as ended. */
static struct lane *take_lane(struct lanes *lanes)
{
    struct lane *lane = NULL;
    pthread_mutex_lock(&lanes->mutex);
    if (lanes->started < lanes->count && !lanes->stopping) {
        lane = &lanes->all[lanes->started];
        *lane = (struct lane){
            .lanes = lanes,
            .index = lanes->started++,
            .observer = {.warning = warning_cb, .progress = progress_cb, .arg = lane}};
    } else if (--lanes->threads_running == 0) {
        pthread_cond_signal(&lanes->thread_ended);
    }
    pthread_mutex_unlock(&lanes->mutex);
    return lane;
}

static void *thread_main(void *arg)
{
    struct lanes *lanes = arg;
    for (struct lane *lane; (lane = take_lane(lanes)) != NULL;) {
        struct ops_error error = {.status = 0};
        int rc = lanes->work(lane, lanes->arg, &error);
        if (rc != 0)
            fail(lanes, rc, &error);
    }
    return NULL;
}

bool lane_proceeds(struct lane *lane)
{
    if (lane->lanes->on_caller)
        supervise(lane->lanes);
    return !lane->lanes->stopping;
}

struct target lane_target(const struct lane *lane, const struct target *target)
{
    struct target own = *target;
    own.lane = (struct kho_lane){lane->index, lane->lanes->count};
    own.lanes = lane->lanes->threads;
    own.on_event = NULL;
    return own;
}

static bool borrows_connection(const struct lane *lane)
{
    return lane->lanes->on_caller && lane->lanes->count == 1;
}

int lane_connect(const struct lane *lane, struct connection *job,
                 struct connection **ret_connection, struct ops_error *error)
{
    const struct target target = lane_target(lane, &job->target);
    if (borrows_connection(lane)) {
        *ret_connection = job;
        return 0;
    }
    return connection_create(&target, ret_connection, error);
}

void lane_disconnect(const struct lane *lane, struct connection *connection)
{
    if (!borrows_connection(lane))
        connection_close(connection);
}

/* --- Running ---------------------------------------------------------------------------------- */

static void spawn_threads(struct lanes *lanes)
{
    struct ops_error error;
    sigset_t all, previous;
    unsigned count = 0;
    int rc = 0;

    sigfillset(&all);        /* signals are for the supervisor */
    sigdelset(&all, SIGBUS); /* if it were blocked, a bad sector would bypass its handler */
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    while (count < lanes->threads &&
           (rc = -pthread_create(&lanes->spawned[count], NULL, thread_main, lanes)) == 0)
        count++;
    pthread_sigmask(SIG_SETMASK, &previous, NULL);

    if (rc != 0) {
        ops_fail(&error, rc, "cannot start %u threads: %s; lower --lanes", lanes->threads,
                 kho_strerror(rc));
        fail(lanes, rc, &error);
    }

    /* lanes_poll() must not wait for threads that were never created. */
    lanes->spawned_count = count;
    pthread_mutex_lock(&lanes->mutex);
    lanes->threads_running -= lanes->threads - count;
    pthread_mutex_unlock(&lanes->mutex);
}

void lanes_start(struct lanes *lanes, struct ops_error *error)
{
    KHO_ASSERT(lanes->count >= 1 && lanes->count <= LANES_MAX && lanes->started == 0);
    if (lanes->threads == 0 || lanes->threads > lanes->count)
        lanes->threads = lanes->count;
    lanes->threads_running = lanes->threads;
    lanes->error = error;

    pthread_mutex_init(&lanes->job_mutex, NULL);
    pthread_mutex_init(&lanes->mutex, NULL);
    pthread_cond_init(&lanes->thread_ended, NULL);

    if (lanes->on_caller)
        thread_main(lanes);
    else
        spawn_threads(lanes);
}

int lanes_finish(struct lanes *lanes)
{
    while (!lanes_poll(lanes, true))
        continue;
    while (lanes->spawned_count > 0)
        pthread_join(lanes->spawned[--lanes->spawned_count], NULL);

    /* Pass on what the lanes have left since the last poll. */
    report(lanes);
    ops_progress(lanes->observer, NULL);

    pthread_cond_destroy(&lanes->thread_ended);
    pthread_mutex_destroy(&lanes->mutex);
    pthread_mutex_destroy(&lanes->job_mutex);

    /* A stop can leave lanes unstarted without any of them failing. The job is then incomplete. */
    if (lanes->status == 0 && lanes->started < lanes->count)
        return ops_fail(lanes->error, KHO_ECANCELED, "the operation was cancelled");
    return lanes->status;
}

int lanes_run(struct lanes *lanes, struct ops_error *error)
{
    lanes->on_caller = lanes->count == 1 || lanes->threads == 1;
    lanes_start(lanes, error);
    return lanes_finish(lanes);
}

void lanes_stop(struct lanes *lanes)
{
    lanes->stopping = true;
}

uint64_t lanes_share_rate(const struct lanes *lanes, uint64_t bytes_per_second)
{
    uint64_t rate = bytes_per_second != 0 ? bytes_per_second : KHO_RATE_DEFAULT;
    unsigned threads = lanes->threads != 0 ? lanes->threads : lanes->count;
    return rate == KHO_RATE_UNLIMITED ? rate : kho_max(rate / threads, 1);
}

void lanes_lock(struct lanes *lanes)
{
    pthread_mutex_lock(&lanes->job_mutex);
}

void lanes_unlock(struct lanes *lanes)
{
    pthread_mutex_unlock(&lanes->job_mutex);
}
