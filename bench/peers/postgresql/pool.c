/* pool.c: drives libpq's pipeline mode with epoll.
 *
 * A connection's calls form a ring, and complete in order. When its socket is readable, the pool
 * takes all responses that have arrived, and then sends as many new calls together. */
#include "bench/peers/postgresql/pool.h"

#include <err.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <internal/base/clock.h>

enum { EVENTS_MAX = 64, WAIT_MS = 10, RECONNECT_DELAY_US = 2000 };

/* The names of the prepared statements. Those that control transactions are also their texts. */
static const char CALL[] = "call", BEGIN[] = "BEGIN", COMMIT[] = "COMMIT",
                  CHAIN[] = "COMMIT AND CHAIN";

struct call {
    double began; /* by seconds_now() */
    size_t count;
    uint64_t numbers[PEER_BATCH_MAX];
};

struct connection {
    PGconn *session;
    struct call *calls; /* a ring of pool.depth calls */
    /* These count the calls since the pool was created, and completed <= sent <= started. */
    uint64_t started, sent, completed;
};

struct pool {
    struct pool_options options;
    size_t connection_count;
    size_t depth; /* calls in flight per connection */
    struct connection *connections;
    int epoll;
    struct peer_keys keys;
    bool draining;
    bool has_unsent; /* A connection may have calls to send, although epoll will not report it. */
    struct histogram *latencies; /* borrowed during pool_run() and pool_drain() */
};

static struct call *call_at(const struct pool *pool, struct connection *connection, uint64_t index)
{
    return &connection->calls[index % pool->depth];
}

/* --- Connecting ------------------------------------------------------------------------------- */

static bool prepare(PGconn *session, const char *name, const char *text)
{
    PGresult *result = PQprepare(session, name, text, 0, NULL);
    bool prepared = PQresultStatus(result) == PGRES_COMMAND_OK;
    PQclear(result);
    return prepared;
}

/* An open transaction keeps its session, so each level of the recursion gets another one. */
void pool_prepare_pooler(const struct pool_options *options, size_t sessions)
{
    if (sessions == 0)
        return;
    PGconn *session = PQconnectdb(options->uri);
    char *text = statement_text(&options->statement);
    PQclear(PQexec(session, BEGIN));
    if (!prepare(session, CALL, text))
        errx(1, "cannot prepare the call through pgbouncer: %s", PQerrorMessage(session));
    free(text);

    pool_prepare_pooler(options, sessions - 1);
    PQclear(PQexec(session, COMMIT));
    PQfinish(session);
}

static bool try_to_connect(struct pool *pool, struct connection *connection)
{
    PGconn *session = connection->session = PQconnectdb(pool->options.uri);
    char *text = statement_text(&pool->options.statement);
    bool ready = PQstatus(session) == CONNECTION_OK &&
                 (pool->options.is_pooled ||
                  (prepare(session, CALL, text) && prepare(session, BEGIN, BEGIN) &&
                   prepare(session, CHAIN, CHAIN) && prepare(session, COMMIT, COMMIT))) &&
                 PQenterPipelineMode(session) == 1;
    free(text);
    if (!ready)
        return false;

    struct epoll_event event = {.events = EPOLLIN, .data.ptr = connection};
    if (epoll_ctl(pool->epoll, EPOLL_CTL_ADD, PQsocket(session), &event) != 0)
        err(1, "cannot watch a connection");
    return true;
}

/* Replaces a connection that has failed, if the options allow that. Its calls become unsent. */
static void reconnect(struct pool *pool, struct connection *connection)
{
    if (!pool->options.retry)
        errx(1, "a connection has failed: %s", PQerrorMessage(connection->session));

    do {
        PQfinish(connection->session);
        usleep(RECONNECT_DELAY_US);
    } while (!try_to_connect(pool, connection));
    connection->sent = connection->completed;
}

/* --- Sending ---------------------------------------------------------------------------------- */

static int compare_numbers(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a, right = *(const uint64_t *)b;
    return (left > right) - (left < right);
}

/* PostgreSQL refuses a statement that updates a row twice, and transactions deadlock unless they
 * lock their rows in one order. The records that are left out still count as put. */
static void sort_and_deduplicate(struct call *call)
{
    qsort(call->numbers, call->count, sizeof *call->numbers, compare_numbers);
    size_t distinct = 1;
    for (size_t i = 1; i < call->count; i++) {
        if (call->numbers[i] != call->numbers[distinct - 1])
            call->numbers[distinct++] = call->numbers[i];
    }
    call->count = distinct;
}

static void start_calls(struct pool *pool, struct connection *connection)
{
    while (!pool->draining && connection->started - connection->completed < pool->depth) {
        struct call *call = call_at(pool, connection, connection->started++);
        call->began = seconds_now();
        call->count = pool->options.statement.batch;
        peer_keys_draw(&pool->keys, call->numbers);
        if (pool->keys.load->written != NULL)
            sort_and_deduplicate(call);
    }
}

static bool send_next_call(struct pool *pool, struct connection *connection)
{
    const struct call *call = call_at(pool, connection, connection->sent++);
    return statement_send(&pool->options.statement, connection->session, CALL, call->numbers,
                          call->count);
}

static bool send_command(PGconn *session, const char *name)
{
    return PQsendQueryPrepared(session, name, 0, NULL, NULL, NULL, 0) == 1;
}

static bool send_chained(struct pool *pool, struct connection *connection)
{
    bool sending = send_command(connection->session, BEGIN);
    while (sending && connection->sent < connection->started) {
        const char *ending = connection->sent + 1 < connection->started ? CHAIN : COMMIT;
        sending = send_next_call(pool, connection) && send_command(connection->session, ending);
    }
    return sending && PQpipelineSync(connection->session) == 1;
}

static void set_cork(PGconn *session, int corked)
{
    setsockopt(PQsocket(session), IPPROTO_TCP, TCP_CORK, &corked, sizeof corked);
}

/* Before version 17, libpq writes to the socket at each Sync. The cork makes one packet of those
 * writes, so that the client takes as little CPU time from the servers as it can. */
static bool send_synced(struct pool *pool, struct connection *connection)
{
    bool sending = true, several = connection->started - connection->sent > 1;
    if (several)
        set_cork(connection->session, 1);

    while (sending && connection->sent < connection->started)
        sending = send_next_call(pool, connection) && PQpipelineSync(connection->session) == 1;

    if (several)
        set_cork(connection->session, 0);
    return sending;
}

/* Starts and sends as many calls as the connection has room for. Returns false if it has failed. */
static bool send_calls(struct pool *pool, struct connection *connection)
{
    start_calls(pool, connection);
    if (connection->sent == connection->started)
        return true;
    return pool->options.chain ? send_chained(pool, connection) : send_synced(pool, connection);
}

/* --- Receiving -------------------------------------------------------------------------------- */

/* Handles a result, which belongs to the oldest call. Returns false if it reports an error. */
static bool take_result(struct pool *pool, struct connection *connection, PGresult *result)
{
    const struct statement *statement = &pool->options.statement;
    const struct call *call = call_at(pool, connection, connection->completed);
    bool committed = false;

    switch (PQresultStatus(result)) {
    case PGRES_TUPLES_OK:
        statement_check_rows(statement->values, result, call->numbers, statement->batch);
        break;
    case PGRES_COMMAND_OK:
        committed = strcmp(PQcmdStatus(result), COMMIT) == 0;
        break;
    case PGRES_PIPELINE_SYNC:
        committed = !pool->options.chain;
        break;
    default:
        return false;
    }

    if (committed) {
        histogram_add(pool->latencies, (uint64_t)((seconds_now() - call->began) * 1e6), 1);
        connection->completed++;
    }
    return true;
}

/* Handles the results in libpq's buffer. Returns their number, or -1 after an error. */
static int take_results(struct pool *pool, struct connection *connection)
{
    int count = 0;
    while (connection->completed < connection->sent && !PQisBusy(connection->session)) {
        if (PQstatus(connection->session) != CONNECTION_OK)
            return -1;

        PGresult *result = PQgetResult(connection->session); /* NULL follows each statement. */
        bool succeeded = result == NULL || take_result(pool, connection, result);
        PQclear(result);
        if (!succeeded)
            return -1;
        count++;
    }
    return count;
}

/* Takes all responses that have arrived. Returns false if the connection has failed. */
static bool receive(struct pool *pool, struct connection *connection)
{
    /* Each read returns at most one TLS record. */
    int count;
    do {
        if (PQconsumeInput(connection->session) != 1)
            return false;
        count = take_results(pool, connection);
    } while (count > 0 && connection->completed < connection->sent);
    return count >= 0;
}

/* --- The loop --------------------------------------------------------------------------------- */

static void refill(struct pool *pool, struct connection *connection)
{
    /* While libpq waits to write, it also reads. The calls that complete in this way are replaced
     * in the loop's next turn, so that one connection cannot keep the thread to itself. */
    int count = send_calls(pool, connection) ? take_results(pool, connection) : -1;
    if (count < 0)
        reconnect(pool, connection);
    if (count != 0)
        pool->has_unsent = true;
}

static void serve_connections(struct pool *pool)
{
    if (pool->has_unsent) {
        pool->has_unsent = false;
        for (size_t i = 0; i < pool->connection_count; i++)
            refill(pool, &pool->connections[i]);
    }

    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(pool->epoll, events, EVENTS_MAX, pool->has_unsent ? 0 : WAIT_MS);
    if (count < 0 && errno != EINTR)
        err(1, "cannot wait for responses");

    for (int i = 0; i < count; i++) {
        struct connection *connection = events[i].data.ptr;
        if (!receive(pool, connection))
            reconnect(pool, connection);
        refill(pool, connection);
    }
}

struct pool *pool_create(struct peer_load *load, const struct pool_options *options)
{
    struct pool *pool = peer_allocate(1, sizeof *pool);
    pool->options = *options;
    pool->has_unsent = true;
    pool->connection_count = load->connections;
    pool->depth = load->inflight / load->connections;
    pool->connections = peer_allocate(load->connections, sizeof *pool->connections);
    peer_keys_init(&pool->keys, load);

    pool->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (pool->epoll < 0)
        err(1, "cannot create an epoll instance");

    for (size_t i = 0; i < load->connections; i++) {
        struct connection *connection = &pool->connections[i];
        connection->calls = peer_allocate(pool->depth, sizeof *connection->calls);
        if (!try_to_connect(pool, connection))
            reconnect(pool, connection);
    }
    return pool;
}

void pool_destroy(struct pool *pool)
{
    for (size_t i = 0; i < pool->connection_count; i++) {
        PQfinish(pool->connections[i].session);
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
    while (seconds_now() < end)
        serve_connections(pool);
}

void pool_drain(struct pool *pool, struct histogram *latencies)
{
    pool->latencies = latencies;
    pool->draining = true;
    for (size_t i = 0; i < pool->connection_count; i++) {
        while (pool->connections[i].completed < pool->connections[i].started)
            serve_connections(pool);
    }
}
