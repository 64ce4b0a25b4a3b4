/* admission.c: decides which clients get one of the shard's connections.
 *
 * A shard serves up to `clients_max` connections. The rest of its table is a reserve for admins. At
 * the limit, a new client replaces the least recently used connection that has nothing in flight. A
 * new connection is safe from eviction for EVICT_MIN_AGE_NS, so if more clients are active than the
 * limit allows, they are served in rotation. An admin is admitted at once, and server_tick() later
 * evicts other connections until the reserve is free again.
 *
 * If no connection can be evicted, the new client is refused with KHO_ECONNLIMIT and retries until
 * its deadline. */
#include "node/rpc/admission.h"

#define SECOND_NS UINT64_C(1000000000)

/* How long an ordinary client's connection must have been open before it may be evicted. */
static const uint64_t EVICT_MIN_AGE_NS = SECOND_NS;
/* The idle time after which an admin may be evicted. */
static const uint64_t EVICT_ADMIN_IDLE_NS = 5 * SECOND_NS;
/* The minimum interval between log lines. */
static const uint64_t LOG_INTERVAL_NS = 10 * SECOND_NS;

/* One search for a connection to evict examines at most this many. */
enum { EVICT_SEARCH_MAX = 64 };

static uint32_t clients_max(const struct server *server)
{
    uint32_t table = server->options->connections_max;
    return server->options->clients_max != 0 ? server->options->clients_max : table - table / 8;
}

static void log_limit(struct server *server)
{
    if (server->shared.now.mono_ns < server->limit_log_ns)
        return;
    env_log(server->env, EVENT_WARNING,
            "all %u connections are in use (%llu evicted and %llu refused since the last warning "
            "of this kind); raise --connections",
            clients_max(server), (unsigned long long)server->evictions,
            (unsigned long long)server->refusals);
    server->evictions = server->refusals = 0;
    server->limit_log_ns = server->shared.now.mono_ns + LOG_INTERVAL_NS;
}

static bool may_evict(const struct conn *conn, uint64_t now_ns)
{
    return conn_idle(conn) && (conn->admin ? now_ns - conn->last_progress_ns >= EVICT_ADMIN_IDLE_NS
                                           : now_ns - conn->opened_ns >= EVICT_MIN_AGE_NS);
}

/* Evicts the first idle connection that may be evicted, and returns true if there was one. The
 * examined connections move to the end of the LRU list, so the next search examines others. */
static bool evict_one(struct server *server)
{
    struct conn_shared *shared = &server->shared;
    KHO_ASSERT(shared->admitted_count <= shared->open_count);
    for (uint32_t i = 0; i < kho_min(shared->open_count, EVICT_SEARCH_MAX); i++) {
        struct conn *conn = KHO_CONTAINER_OF(queue_pop(&shared->lru), struct conn, lru_link);
        queue_push(&shared->lru, &conn->lru_link);
        if (may_evict(conn, shared->now.mono_ns)) {
            conn_evict(conn);
            server->evictions++;
            log_limit(server);
            return true;
        }
    }
    return false;
}

int admission_check(struct server *server, bool admin)
{
    struct conn_shared *shared = &server->shared;
    if (!buffers_available(&shared->budget, RESPONSE_BUFFER_SMALL, admin))
        return KHO_ENODEBUSY;
    if (shared->admitted_count < clients_max(server) || admin || evict_one(server))
        return 0;
    server->refusals++;
    log_limit(server);
    return KHO_ECONNLIMIT;
}

bool admission_restore_reserve(struct server *server)
{
    while (server->shared.admitted_count > clients_max(server))
        if (!evict_one(server))
            return true;
    return false;
}
