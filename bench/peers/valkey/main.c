/* main.c: valkey_load, the load generator for Valkey. Its table is the server's whole key space.
 *
 * It knows the options in generator.h, and these:
 *
 *   --at 127.0.0.1:PORT   The primary, which uses TLS.
 *   --replicas N          The number of its replicas.
 *   --wait yes            WAIT precedes each WAITAOF; see session.h. */
#include <err.h>
#include <inttypes.h>

#include <internal/base/base.h>

#include "bench/peers/generator/generator.h"
#include "bench/peers/valkey/pool.h"
#include "bench/peers/valkey/session.h"

/* Replaces all keys with the first `count` records. It waits for every replica, so that none
 * catches up during the next run, and so that a run fails if one has dropped out. */
static void replace_keys(const struct peer_load *load, uint64_t count)
{
    struct session *session = session_open(load);
    session_queue(session, "FLUSHALL SYNC");
    freeReplyObject(session_await(session));

    uint64_t numbers[PEER_BATCH_MAX];
    for (uint64_t first = 0; first < count; first += PEER_BATCH_MAX) {
        size_t batch = kho_min(count - first, PEER_BATCH_MAX);
        for (size_t i = 0; i < batch; i++)
            numbers[i] = first + i;
        session_queue_put(session, numbers, batch);
        freeReplyObject(session_await(session));
    }

    uint64_t replicas = run_options_number(load->options, "replicas", 0);
    session_queue_sync(session, replicas, true);
    freeReplyObject(session_await(session)); /* of WAIT */
    redisReply *reply = session_await(session);
    session_check_sync(reply, replicas);
    freeReplyObject(reply);
    session_close(session);
}

static void open_table(const struct peer_load *load, bool is_kept)
{
    if (!is_kept)
        replace_keys(load, load->reads ? load->records : 0);
}

static void check_table(const struct peer_load *load, uint64_t stored, const uint64_t *numbers,
                        size_t count)
{
    struct session *session = session_open(load);
    session_queue(session, "DBSIZE");
    redisReply *reply = session_await(session);
    if ((uint64_t)reply->integer != stored)
        errx(1, "the server has %lld records, but %" PRIu64 " were acknowledged", reply->integer,
             stored);
    freeReplyObject(reply);

    for (size_t first = 0; first < count; first += PEER_BATCH_MAX) {
        size_t batch = kho_min(count - first, PEER_BATCH_MAX);
        session_queue_get(session, numbers + first, batch);
        reply = session_await(session);
        session_check_get(session, reply, numbers + first, batch);
        freeReplyObject(reply);
    }
    session_close(session);
}

static void drop_table(const struct peer_load *load)
{
    replace_keys(load, 0);
}

int main(void)
{
    return generator_main(&(struct peer){.table_open = open_table,
                                         .table_check = check_table,
                                         .table_drop = drop_table,
                                         .pool_create = pool_create,
                                         .pool_destroy = pool_destroy,
                                         .pool_run = pool_run,
                                         .pool_drain = pool_drain});
}
