/* rados_load.c: the load generator for Ceph RADOS. Each record is an object in the pool "records".
 * A request is one asynchronous write of a whole object, which completes when all replicas have
 * committed it, or one read from the primary. RADOS cannot batch across objects. --at names the
 * cluster's configuration file. librados runs completion callbacks on its own threads. They only
 * write the request's index to a pipe, and the main thread does the rest. */
#include <errno.h>
#include <fcntl.h>
#include <rados/librados.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bench/peers/peer.h"
#include "bench/util/clock.h"

enum { VALUE_BYTES_MAX = 512, FLIGHT_MAX = 4096 /* this many indexes fit in the pipe */ };

struct flight {
    uint32_t index;
    struct peer_request request;
    uint64_t record;
    rados_completion_t completion;
    char value[VALUE_BYTES_MAX];
};

static struct peer peer;
static rados_ioctx_t pool;
static int completion_pipe[2]; /* the completion pipe */

static void exit_on_error(int code)
{
    if (code < 0)
        peer_die(&peer, strerror(-code));
}

static void on_complete(rados_completion_t completion, void *arg)
{
    uint32_t index = ((const struct flight *)arg)->index;
    (void)completion;
    if (write(completion_pipe[1], &index, sizeof index) != sizeof index)
        peer_die(&peer, "cannot write to the completion pipe");
}

/* Starts the next request. Returns false if the phase is complete. */
static bool flight_begin(struct flight *f)
{
    char key[VALUE_KEY + 1] = {0};
    if (!peer_next_request(&peer, &f->request, clock_ns()))
        return false;
    value_key(f->record, key);
    exit_on_error(rados_aio_create_completion2(f, on_complete, &f->completion));
    if (f->request.writes)
        exit_on_error(rados_aio_write_full(pool, key, f->completion, f->value,
                                           value_generate(&peer.values, f->record, 0, f->value)));
    else
        exit_on_error(rados_aio_read(pool, key, f->completion, f->value, sizeof f->value, 0));
    return true;
}

static void flight_end(struct flight *f)
{
    int result = rados_aio_get_return_value(f->completion);
    rados_aio_release(f->completion);
    if (f->request.writes || result != -ENOENT)
        exit_on_error(result);
    if (!f->request.writes)
        peer_check(&peer, f->record, result >= 0 ? f->value : NULL, (size_t)result);
    peer_complete(&peer, &f->request, clock_ns());
}

static void phase_run(struct flight *flights, enum peer_phase phase)
{
    uint32_t in_flight = 0, ended[64];
    peer_start_phase(&peer, phase);
    while (in_flight < peer.flight && flight_begin(&flights[in_flight]))
        in_flight++;
    while (in_flight > 0) {
        ssize_t bytes = read(completion_pipe[0], ended, sizeof ended);
        if (bytes <= 0)
            peer_die(&peer, "cannot read from the completion pipe");
        for (size_t i = 0; i < (size_t)bytes / sizeof *ended; i++) {
            flight_end(&flights[ended[i]]);
            in_flight -= !flight_begin(&flights[ended[i]]);
        }
    }
}

/* Waits until the new pool's placement groups are ready, by querying enough keys to reach all of
 * them. */
static void pool_await(void)
{
    for (uint64_t i = 0; i < 1000; i++) {
        char key[VALUE_KEY + 1] = {0};
        value_key(i, key);
        int code = rados_stat(pool, key, NULL, NULL);
        if (code != -ENOENT)
            exit_on_error(code);
    }
}

int main(int argc, char **argv)
{
    rados_t cluster;
    peer_init(&peer, "rados_load", argc, argv);
    if (peer.conns != 1 || peer.batch != 1 || peer.flight > FLIGHT_MAX ||
        peer.values.max > VALUE_BYTES_MAX)
        peer_die(&peer, "--connections and --batch must be 1, and --inflight at most 4096");
    if (pipe2(completion_pipe, O_CLOEXEC) != 0)
        exit_on_error(-errno);
    struct flight *flights = peer_alloc(&peer, peer.flight, sizeof *flights);
    for (uint32_t i = 0; i < peer.flight; i++)
        flights[i] = (struct flight){.index = i, .request.numbers = &flights[i].record};
    exit_on_error(rados_create(&cluster, NULL));
    exit_on_error(rados_conf_read_file(cluster, peer.at));
    exit_on_error(rados_connect(cluster));
    exit_on_error(rados_ioctx_create(cluster, "records", &pool));
    pool_await();
    phase_run(flights, PEER_LOAD);
    phase_run(flights, PEER_RUN);
    phase_run(flights, PEER_READBACK);
    rados_ioctx_destroy(pool);
    rados_shutdown(cluster);
    free(flights);
    return peer_report(&peer);
}
