/* rados_load.c: Ceph's RADOS through librados: a record is an object of the pool "records". A unit
 * is one asynchronous write of a whole object, which ends when all its replicas have committed it,
 * or one read from the primary; RADOS has no batches across objects. --at names the cluster's
 * configuration. librados tells of ends in threads of its own: they write the unit's number into a
 * pipe, and the main thread does all else. */
#include <errno.h>
#include <fcntl.h>
#include <rados/librados.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "bench/peers/peer.h"
#include "bench/util/clock.h"

enum { VALUE_ROOM = 512, FLIGHT_MAX = 4096 /* their numbers fit the pipe */ };

struct flight {
    uint32_t index;
    struct peer_unit unit;
    uint64_t record;
    rados_completion_t completion;
    char value[VALUE_ROOM];
};

static struct peer peer;
static rados_ioctx_t pool;
static int ends[2]; /* the pipe */

static void must(int code)
{
    if (code < 0)
        peer_die(&peer, strerror(-code));
}

static void on_complete(rados_completion_t completion, void *arg)
{
    uint32_t index = ((const struct flight *)arg)->index;
    (void)completion;
    if (write(ends[1], &index, sizeof index) != sizeof index)
        peer_die(&peer, "can't tell of a unit's end");
}

/* False: the phase is done. */
static bool flight_begin(struct flight *f)
{
    char key[VALUE_KEY + 1] = {0};
    if (!peer_draw(&peer, &f->unit, clock_ns()))
        return false;
    value_key(f->record, key);
    must(rados_aio_create_completion2(f, on_complete, &f->completion));
    if (f->unit.writes)
        must(rados_aio_write_full(pool, key, f->completion, f->value,
                                  value_make(&peer.values, f->record, 0, f->value)));
    else
        must(rados_aio_read(pool, key, f->completion, f->value, sizeof f->value, 0));
    return true;
}

static void flight_end(struct flight *f)
{
    int result = rados_aio_get_return_value(f->completion);
    rados_aio_release(f->completion);
    if (f->unit.writes || result != -ENOENT)
        must(result);
    if (!f->unit.writes)
        peer_check(&peer, f->record, result >= 0 ? f->value : NULL, (size_t)result);
    peer_take(&peer, &f->unit, clock_ns());
}

static void phase_run(struct flight *flights, enum peer_phase phase)
{
    uint32_t under_way = 0, ended[64];
    peer_begin(&peer, phase);
    while (under_way < peer.flight && flight_begin(&flights[under_way]))
        under_way++;
    while (under_way > 0) {
        ssize_t bytes = read(ends[0], ended, sizeof ended);
        if (bytes <= 0)
            peer_die(&peer, "can't hear of a unit's end");
        for (size_t i = 0; i < (size_t)bytes / sizeof *ended; i++) {
            flight_end(&flights[ended[i]]);
            under_way -= !flight_begin(&flights[ended[i]]);
        }
    }
}

/* A new pool serves once its placement groups are made: so many names meet all of them. */
static void pool_await(void)
{
    for (uint64_t i = 0; i < 1000; i++) {
        char key[VALUE_KEY + 1] = {0};
        value_key(i, key);
        int code = rados_stat(pool, key, NULL, NULL);
        if (code != -ENOENT)
            must(code);
    }
}

int main(int argc, char **argv)
{
    rados_t cluster;
    peer_init(&peer, "rados_load", argc, argv);
    if (peer.lanes != 1 || peer.batch != 1 || peer.flight > FLIGHT_MAX ||
        peer.values.max > VALUE_ROOM)
        peer_die(&peer, "takes --lanes and a --batch of 1, and a --flight up to 4096");
    if (pipe2(ends, O_CLOEXEC) != 0)
        must(-errno);
    struct flight *flights = peer_alloc(&peer, peer.flight, sizeof *flights);
    for (uint32_t i = 0; i < peer.flight; i++)
        flights[i] = (struct flight){.index = i, .unit.numbers = &flights[i].record};
    must(rados_create(&cluster, NULL));
    must(rados_conf_read_file(cluster, peer.at));
    must(rados_connect(cluster));
    must(rados_ioctx_create(cluster, "records", &pool));
    pool_await();
    phase_run(flights, PEER_LOAD);
    phase_run(flights, PEER_RUN);
    phase_run(flights, PEER_READBACK);
    rados_ioctx_destroy(pool);
    rados_shutdown(cluster);
    free(flights);
    return peer_end(&peer);
}
