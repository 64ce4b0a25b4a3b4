/* pool.c: drives the sessions with epoll. A connection's calls form a ring, and complete in order.
 * The pool takes all replies that have arrived, and then sends as many new calls together. */
#include "bench/peers/valkey/pool.h"

#include <err.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <internal/base/clock.h>

#include "bench/peers/valkey/session.h"

enum { EVENTS_MAX = 64, WAIT_MS = 10 };

struct call {
    double began; /* by seconds_now() */
    uint64_t numbers[PEER_BATCH_MAX];
};

struct connection {
    struct session *session;
    struct call *calls;          /* a ring of pool.depth calls */
    uint64_t started, completed; /* calls since the pool was created */
};

struct pool {
    const struct peer_load *load;
    struct peer_keys keys;
    size_t depth;           /* calls in flight per connection */
    uint64_t sync_replicas; /* With the primary, these are a majority. */
    struct connection *connections;
    int epoll;
    bool wait_first, draining;
    struct histogram *latencies; /* borrowed during pool_run() and pool_drain() */
};

static void send_calls(struct pool *pool, struct connection *connection)
{
    const struct peer_load *load = pool->load;
    if (pool->draining || connection->started - connection->completed == pool->depth)
        return;

    while (connection->started - connection->completed < pool->depth) {
        struct call *call = &connection->calls[connection->started++ % pool->depth];
        call->began = seconds_now();
        peer_keys_draw(&pool->keys, call->numbers);
        if (load->reads)
            session_queue_get(connection->session, call->numbers, load->batch);
        else
            session_queue_put(connection->session, call->numbers, load->batch);
    }

    if (!load->reads)
        session_queue_sync(connection->session, pool->sync_replicas, pool->wait_first);
    session_send(connection->session);
}

static const struct call *complete_oldest(struct pool *pool, struct connection *connection)
{
    const struct call *call = &connection->calls[connection->completed++ % pool->depth];
    histogram_add(pool->latencies, (uint64_t)((seconds_now() - call->began) * 1e6), 1);
    return call;
}

static void take_reply(struct pool *pool, struct connection *connection, const redisReply *reply)
{
    if (pool->load->reads) {
        const struct call *call = complete_oldest(pool, connection);
        session_check_get(connection->session, reply, call->numbers, pool->load->batch);
        return;
    }

    /* Only the reply of WAITAOF is an array. All puts in flight were sent before that command. */
    if (reply->type != REDIS_REPLY_ARRAY)
        return;
    session_check_sync(reply, pool->sync_replicas);
    while (connection->completed < connection->started)
        complete_oldest(pool, connection);
}

static void serve_connections(struct pool *pool)
{
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(pool->epoll, events, EVENTS_MAX, WAIT_MS);
    if (count < 0 && errno != EINTR)
        err(1, "cannot wait for replies");

    for (int i = 0; i < count; i++) {
        struct connection *connection = events[i].data.ptr;
        session_receive(connection->session);
        for (redisReply *reply; (reply = session_take(connection->session)) != nullptr;) {
            take_reply(pool, connection, reply);
            freeReplyObject(reply);
        }
        send_calls(pool, connection);
    }
}

struct pool *pool_create(struct peer_load *load)
{
    struct pool *pool = peer_allocate(1, sizeof *pool);
    pool->load = load;
    pool->depth = load->inflight / load->connections;
    pool->sync_replicas = (run_options_number(load->options, "replicas", 0) + 1) / 2;
    pool->wait_first = run_options_is_on(load->options, "wait");
    pool->connections = peer_allocate(load->connections, sizeof *pool->connections);
    peer_keys_init(&pool->keys, load);

    pool->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (pool->epoll < 0)
        err(1, "cannot create an epoll instance");

    for (size_t i = 0; i < load->connections; i++) {
        struct connection *connection = &pool->connections[i];
        connection->calls = peer_allocate(pool->depth, sizeof *connection->calls);
        connection->session = session_open(load);
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
        if (epoll_ctl(pool->epoll, EPOLL_CTL_ADD, session_socket(connection->session), &event) != 0)
            err(1, "cannot watch a connection");
    }
    return pool;
}

void pool_destroy(struct pool *pool)
{
    for (size_t i = 0; i < pool->load->connections; i++) {
        session_close(pool->connections[i].session);
        free(pool->connections[i].calls);
    }
    close(pool->epoll);
    free(pool->connections);
    free(pool);
}

void pool_run(struct pool *pool, double seconds, struct histogram *latencies)
{
    double end = seconds_now() + seconds;
    pool->latencies = latencies;
    for (size_t i = 0; i < pool->load->connections; i++)
        send_calls(pool, &pool->connections[i]);
    while (seconds_now() < end)
        serve_connections(pool);
}

void pool_drain(struct pool *pool, struct histogram *latencies)
{
    pool->latencies = latencies;
    pool->draining = true;
    for (size_t i = 0; i < pool->load->connections; i++) {
        while (pool->connections[i].completed < pool->connections[i].started)
            serve_connections(pool);
    }
}
