/* serve_admit.c: decides which clients get one of the shard's connections.
 *
 * A shard serves up to `clients_max` connections. The rest of its table is a reserve for admins. If
 * the limit is reached, a new client takes the place of the least recently used connection that has
 * nothing in flight. Each connection keeps its place for a minimum time, so more active clients
 * than the limit take turns. An admin is admitted at once, and later sweeps evict other connections
 * until the reserve is free again.
 *
 * If no connection can be evicted, the new client is refused with KHO_ECONNLIMIT and tries again
 * until its deadline. */
#include "node/rpc/admission.h"

#define SECOND_NS UINT64_C(1000000000)

static const uint64_t ADMIT_TENURE_NS = SECOND_NS;         /* before a client may be evicted */
static const uint64_t ADMIT_ADMIN_IDLE_NS = 5 * SECOND_NS; /* before an admin may be evicted */
static const uint64_t ADMIT_LOG_NS = 10 * SECOND_NS;       /* between two log lines */

/* One search for a connection to evict examines at most this many. */
enum { ADMIT_SEARCH_MAX = 64 };

static uint32_t clients_max(const struct serve *serve)
{
    uint32_t table = serve->options->connections_max;
    return serve->options->clients_max != 0 ? serve->options->clients_max : table - table / 8;
}

static void log_limit(struct serve *serve)
{
    if (serve->host.now.mono_ns < serve->limit_log_ns)
        return;
    world_event(serve->world, EVENT_WARNING,
                "all %u connections are in use (%llu evicted and %llu refused since the last such "
                "line); raise --connections",
                clients_max(serve), (unsigned long long)serve->evictions,
                (unsigned long long)serve->refusals);
    serve->evictions = serve->refusals = 0;
    serve->limit_log_ns = serve->host.now.mono_ns + ADMIT_LOG_NS;
}

static bool may_evict(const struct conn *conn, uint64_t now_ns)
{
    return conn_idle(conn) && (conn->admin ? now_ns - conn->progress_ns >= ADMIT_ADMIN_IDLE_NS
                                           : now_ns - conn->opened_ns >= ADMIT_TENURE_NS);
}

/* Returns true if a connection was evicted. The next search continues where this one ends. */
static bool evict_one(struct serve *serve)
{
    struct conn_host *host = &serve->host;
    for (uint32_t i = 0; i < kho_min(host->open, ADMIT_SEARCH_MAX); i++) {
        struct conn *conn = KHO_CONTAINER_OF(queue_pop(&host->in_use), struct conn, use);
        queue_push(&host->in_use, &conn->use);
        if (may_evict(conn, host->now.mono_ns)) {
            conn_evict(conn);
            serve->evictions++;
            log_limit(serve);
            return true;
        }
    }
    return false;
}

int serve_admit(struct serve *serve, bool admin)
{
    struct conn_host *host = &serve->host;
    if (!share_has(&host->share, SHARE_BUFFER_SMALL, admin))
        return KHO_ENODEBUSY;
    if (host->admitted < clients_max(serve) || admin || evict_one(serve))
        return 0;
    serve->refusals++;
    log_limit(serve);
    return KHO_ECONNLIMIT;
}

bool serve_restore_reserve(struct serve *serve)
{
    while (serve->host.admitted > clients_max(serve))
        if (!evict_one(serve))
            return true;
    return false;
}
