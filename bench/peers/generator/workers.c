/* workers.c: starts a thread per pool for each phase of a run. The calls stay in flight between
 * two phases. Each thread has its own histogram, so that they share no lock. */
#include "bench/peers/generator/workers.h"

#include <err.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

struct worker {
    const struct peer *peer;
    struct pool *pool;
    pthread_t thread;
    double seconds; /* of the current phase, unless that drains the pool */
    struct histogram latencies;
};

struct pool_workers {
    size_t count;
    struct worker all[];
};

static void *worker_run(void *arg)
{
    struct worker *worker = arg;
    worker->peer->pool_run(worker->pool, worker->seconds, &worker->latencies);
    return NULL;
}

static void *worker_drain(void *arg)
{
    struct worker *worker = arg;
    worker->peer->pool_drain(worker->pool, &worker->latencies);
    return NULL;
}

static void run_phase(struct pool_workers *workers, void *(*phase)(void *), double seconds,
                      struct histogram *latencies)
{
    for (size_t i = 0; i < workers->count; i++) {
        struct worker *worker = &workers->all[i];
        worker->seconds = seconds;
        histogram_clear(&worker->latencies);
        int error = pthread_create(&worker->thread, NULL, phase, worker);
        if (error != 0)
            errx(1, "cannot start a worker's thread: %s", strerror(error));
    }

    for (size_t i = 0; i < workers->count; i++) {
        pthread_join(workers->all[i].thread, NULL);
        histogram_merge(latencies, &workers->all[i].latencies);
    }
}

struct pool_workers *pool_workers_create(const struct peer *peer, struct peer_load *load,
                                         size_t count)
{
    struct pool_workers *workers = peer_allocate(1, sizeof *workers + count * sizeof *workers->all);
    workers->count = count;
    for (size_t i = 0; i < count; i++)
        workers->all[i] = (struct worker){.peer = peer, .pool = peer->pool_create(load)};
    return workers;
}

void pool_workers_destroy(struct pool_workers *workers)
{
    for (size_t i = 0; i < workers->count; i++)
        workers->all[i].peer->pool_destroy(workers->all[i].pool);
    free(workers);
}

void pool_workers_run(struct pool_workers *workers, double seconds, struct histogram *latencies)
{
    run_phase(workers, worker_run, seconds, latencies);
}

void pool_workers_drain(struct pool_workers *workers, struct histogram *latencies)
{
    run_phase(workers, worker_drain, 0, latencies);
}
