/* conn_admission.c: decides which clients get connections and memory when those are scarce.
 *
 * A shard serves up to `clients_max` connections. The rest of its table is a reserve for admins. At
 * the limit, a new client replaces the least recently used connection that has nothing in flight. A
 * new connection is normally safe from eviction for EVICT_MIN_AGE_NS, so if more clients are active
 * than the limit allows, they are served in rotation. An admin is admitted at once, and
 * server_tick() later evicts other connections until the reserve is free again.
 *
 * In a secured cluster, the principal that uses most of a scarce resource loses it first. Even its
 * busy or new connections are evicted to admit a principal with fewer connections, but never to
 * admit one with more. If a principal lacks memory, another that holds far more loses its largest
 * connections.
 *
 * If no connection can be evicted, the new client is refused with KHO_ECONNLIMIT and retries until
 * its deadline. */
#include "node/rpc/conn_admission.h"

#include <internal/base/quantities.h>

#include "node/rpc/access.h"
#include "node/rpc/coroutine.h"

/* How long an ordinary client's connection must have been open before evict_idle() takes it. */
static const uint64_t EVICT_MIN_AGE_NS = SECOND_NS;
/* The idle time after which an admin may be evicted. */
static const uint64_t EVICT_ADMIN_IDLE_NS = 5 * SECOND_NS;
/* The minimum interval between log lines. */
static const uint64_t LOG_INTERVAL_NS = 10 * SECOND_NS;

/* How long a connection must have waited for memory before others are closed for it. */
static const uint64_t RECLAIM_AFTER_NS = SECOND_NS;
/* A principal loses connections only if it uses at least twice (this + the memory of the principal
 * that waits). */
enum { RECLAIM_MIN_BYTES = 1 << 20 };

/* One search for a connection to evict examines at most this many connections. */
enum { EVICT_SEARCH_MAX = 64 };

static void log_limit(struct server *server)
{
    if (server->shared.now.mono_ns < server->limit_log_ns)
        return;
    env_log(server->env, EVENT_WARNING,
            "all %u connections are in use (%llu evicted and %llu refused since the last warning "
            "of this kind); raise --connections",
            server_clients_max(server), (unsigned long long)server->evictions,
            (unsigned long long)server->refusals);
    server->evictions = server->refusals = 0;
    server->limit_log_ns = server->shared.now.mono_ns + LOG_INTERVAL_NS;
}

/* Returns true if the next evicted client may be sent an eviction notice. Its connection keeps its
 * slot until the notice is sent, which a client can delay by not reading. Notices therefore stop
 * once evicted and refused connections fill half of the admins' reserve. */
static bool may_notify(const struct server *server)
{
    uint32_t draining = 0;
    QUEUE_FOREACH (link, &server->shared.watched) {
        const struct conn *conn = KHO_CONTAINER_OF(link, struct conn, watched_link);
        draining += !conn->admitted && conn->phase == CONN_DRAINING;
    }
    return 2 * draining < server->options->connections_max - server_clients_max(server);
}

static void evict(struct server *server, struct conn *conn)
{
    conn_evict(conn, may_notify(server));
    server->evictions++;
    log_limit(server);
}

/* Returns true if `conn` may be evicted to admit a connection of `claimant`. If `claimant` is NULL,
 * it does not matter which principal has more connections. */
static bool may_evict(const struct conn *conn, const struct account *claimant, uint64_t now_ns)
{
    if (claimant != NULL && conn->account != claimant &&
        conn->account->connections <= claimant->connections)
        return false;
    return conn_idle(conn) && (conn->admin ? now_ns - conn->last_progress_ns >= EVICT_ADMIN_IDLE_NS
                                           : now_ns - conn->opened_ns >= EVICT_MIN_AGE_NS);
}

/* Evicts the first idle connection that may be evicted, and returns true if there was one. The
 * examined connections move to the end of the LRU list, so the next search examines others. */
static bool evict_idle(struct server *server, const struct account *claimant)
{
    struct conn_shared *shared = &server->shared;
    KHO_ASSERT(shared->admitted_count <= shared->open_count);
    for (uint32_t i = 0; i < kho_min(shared->open_count, EVICT_SEARCH_MAX); i++) {
        struct conn *conn = KHO_CONTAINER_OF(queue_pop(&shared->lru), struct conn, lru_link);
        queue_push(&shared->lru, &conn->lru_link);
        if (may_evict(conn, claimant, shared->now.mono_ns)) {
            evict(server, conn);
            return true;
        }
    }
    return false;
}

/* Evicts a connection, preferably an idle one, of the non-admin principal with the most
 * connections. That principal must keep more than `claimed`. Returns true if it evicted one. */
static bool evict_from_largest(struct server *server, uint32_t claimed)
{
    struct conn *victim = NULL;
    QUEUE_FOREACH (link, &server->shared.lru) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        if (!conn->admitted || !access_restricted(conn))
            continue;
        if (victim == NULL || conn->account->connections > victim->account->connections ||
            (conn->account == victim->account && conn_idle(conn) && !conn_idle(victim)))
            victim = conn;
    }

    if (victim == NULL || victim->account->connections - 1 <= claimed)
        return false;
    evict(server, victim);
    return true;
}

static bool evict_one(struct server *server, const struct account *claimant)
{
    if (!access_secured(server) || KHO_MUTATION(connections_unfair))
        return evict_idle(server, NULL);
    return evict_from_largest(server, claimant != NULL ? claimant->connections : 0) ||
           evict_idle(server, claimant);
}

int admission_check(struct server *server, const struct account *account, bool admin)
{
    struct conn_shared *shared = &server->shared;
    if (!buffers_available(&shared->budget, RESPONSE_BUFFER_SMALL, admin) &&
        !admission_reclaim_memory(server, account))
        return KHO_ENODEBUSY;
    if (shared->admitted_count < server_clients_max(server) || admin || evict_one(server, account))
        return 0;
    server->refusals++;
    log_limit(server);
    return KHO_ECONNLIMIT;
}

bool admission_restore_reserve(struct server *server)
{
    while (server->shared.admitted_count > server_clients_max(server))
        if (!evict_one(server, NULL))
            return true;
    return false;
}

/* --- Memory ----------------------------------------------------------------------------------- */

/* Returns about how much memory the shard would regain by closing the connection. */
static uint64_t memory_of(const struct conn *conn)
{
    if (conn->phase == CONN_CLOSING)
        return 0;
    /* A large value stays in the store's memory until the client has read all of it. */
    uint64_t pinned = conn->large_slot != NULL ? conn->large_slot->pinned_bytes : 0;
    return pinned + conn->input_size + conn->incoming_value_bytes + conn->request_bytes +
           conn->requests_in_flight * sizeof(struct request) + conn->expected_bytes +
           conn->unsent_bytes;
}

/* Sets `memory_bytes` in all accounts. Returns the non-admin account with the most, or NULL. */
static const struct account *largest_memory_user(struct conn_shared *shared)
{
    const struct account *largest = NULL;
    for (uint32_t i = 0; i < shared->accounts.count; i++)
        shared->accounts.table[i].memory_bytes = 0;
    QUEUE_FOREACH (link, &shared->lru) {
        const struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        conn->account->memory_bytes += memory_of(conn);
        if (access_restricted(conn) &&
            (largest == NULL || conn->account->memory_bytes > largest->memory_bytes))
            largest = conn->account;
    }
    return largest;
}

bool admission_reclaim_memory(struct server *server, const struct account *claimant)
{
    if (!access_secured(server) || KHO_MUTATION(memory_unfair))
        return false;

    /* Only a principal with over twice the claimant's memory loses any, so that similar clients do
     * not close each other's connections. */
    const struct account *largest = largest_memory_user(&server->shared);
    if (largest == NULL || largest->memory_bytes / 2 < claimant->memory_bytes + RECLAIM_MIN_BYTES)
        return false;

    /* Free 1/4 of that principal's memory by closing its connections of at least average size. */
    uint64_t freed = 0, average = largest->memory_bytes / largest->references;
    QUEUE_FOREACH (link, &server->shared.lru) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, lru_link);
        if (conn->account != largest || memory_of(conn) < average ||
            freed >= largest->memory_bytes / 4)
            continue;
        freed += memory_of(conn);
        conn_abort(conn);
    }

    if (server->shared.now.mono_ns < server->reclaim_log_ns)
        return true;
    server->reclaim_log_ns = server->shared.now.mono_ns + LOG_INTERVAL_NS;
    env_log(server->env, EVENT_WARNING,
            "closed connections of %s %s, which held %llu KiB while other clients had no memory; "
            "raise --memory, or slow it down with 'kho limit set'",
            kho_role_name(largest->principal.role), largest->principal.name,
            (unsigned long long)(largest->memory_bytes >> 10));
    return true;
}

static bool lacks_memory(const struct conn *conn)
{
    return conn->wait_reason == CONN_WAIT_BUDGET || conn->wait_reason == CONN_WAIT_LARGE ||
           conn->wait_reason == CONN_WAIT_POOL ||
           (conn->starved && !conn->awaits_audit && !conn->awaits_disk && !conn_throttled(conn));
}

void admission_relieve_waiters(struct server *server)
{
    const struct account *smallest = NULL;
    if (!access_secured(server))
        return;

    /* Find the waiting principal with the least memory. If nothing can be reclaimed for that one,
     * nothing can for the others. */
    QUEUE_FOREACH (link, &server->shared.watched) {
        const struct conn *conn = KHO_CONTAINER_OF(link, struct conn, watched_link);
        if (conn->phase != CONN_OPEN || !lacks_memory(conn) ||
            server->shared.now.mono_ns - conn->last_progress_ns < RECLAIM_AFTER_NS)
            continue;

        /* This call only updates `memory_bytes` in the accounts. It visits all connections, so it
         * is made once, and only if somebody waits. */
        if (smallest == NULL)
            largest_memory_user(&server->shared);
        if (smallest == NULL || conn->account->memory_bytes < smallest->memory_bytes)
            smallest = conn->account;
    }

    if (smallest != NULL)
        admission_reclaim_memory(server, smallest);
}
