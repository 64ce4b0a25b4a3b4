/* peers.c: see peers.h.
 *
 * A transfer starts with some credit. Time that is spent waiting for the client uses it up, and
 * each byte earns some more. The kernel counts the bytes, so those that only sit in the socket's
 * buffer are no progress, and a request pays nothing for the accounting. A tick that finds the
 * gateway working on the request uses no credit. */
#include "client/tools/s3/peers.h"

#include <linux/tcp.h>
#include <netinet/in.h>

#include <internal/base/clock.h>
#include <internal/base/hash.h>

enum {
    HEADER_DEADLINE_MS = 10000, /* for the handshake and the first authenticated request */
    IDLE_DEADLINE_MS = 60000,   /* for each further request */
    CREDIT_FIRST_MS = 20000,
    CREDIT_MAX_MS = 60000,
    MINIMUM_BYTES_PER_MS = 1,
    SLOW_BYTES_PER_MS = 64,
    SLOW_TICKS = 2, /* One tick may have met a request that had only just begun to wait. */
    TICK_MIN_MS = 500
};

#define PEER_OF(at) KHO_CONTAINER_OF(at, struct peer, link)

void peers_init(struct peers *peers, unsigned count_max)
{
    KHO_ASSERT(count_max > PEERS_SPARE);
    *peers = (struct peers){
        .lock = PTHREAD_MUTEX_INITIALIZER, .count_max = count_max, .tick_ms = clock_ms()};
    queue_init(&peers->watched);
    for (size_t i = 0; i < KHO_COUNT_OF(peers->waiting); i++)
        queue_init(&peers->waiting[i]);
}

/* Moves a peer to the end of the list for its state. */
static void requeue(struct peers *peers, struct peer *peer)
{
    bool is_watched = peer->is_active || peer->eviction != EVICTION_NONE;
    queue_remove(&peer->link);
    queue_push(is_watched ? &peers->watched : &peers->waiting[peer->has_authenticated],
               &peer->link);
}

/* Adds a peer to the counts of its state, or with a `change` of -1 removes it. */
static void count(struct peers *peers, const struct peer *peer, int change)
{
    if (peer->eviction != EVICTION_NONE)
        return;
    peers->count += (unsigned)change;
    if (peer->is_active) {
        peers->active_count += (unsigned)change;
        peers->active_by_caller[peer->caller] += (unsigned)change;
    } else {
        peers->waiting_by_origin[peer->origin] += (unsigned)change;
    }
}

/* A client that is uploading can still be told why. The next tick closes the other direction. */
static void evict(struct peers *peers, struct peer *peer, enum eviction cause)
{
    count(peers, peer, -1);
    peer->eviction = cause;
    peers->evictions[cause]++;
    if (!peer->is_active)
        requeue(peers, peer);

    shutdown(peer->fd, peer->is_active ? SHUT_RD : SHUT_RDWR);
}

/* One IPv6 client usually has a whole /64 network. */
static uint8_t origin_of(const struct sockaddr *address)
{
    const struct sockaddr_in *v4 = (const void *)address;
    const struct sockaddr_in6 *v6 = (const void *)address;
    if (address->sa_family == AF_INET)
        return (uint8_t)XXH3_64bits(&v4->sin_addr, sizeof v4->sin_addr);
    return (uint8_t)XXH3_64bits(&v6->sin6_addr, IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr) ? 16 : 8);
}

static uint64_t deadline_ms(const struct peer *peer)
{
    return peer->waiting_since_ms +
           (peer->has_authenticated ? IDLE_DEADLINE_MS : HEADER_DEADLINE_MS);
}

/* Returns the waiting connection to replace. It is one of the address that has the most, so that a
 * flood evicts itself. Of those, it is the one that has waited longest. */
static struct peer *choose_waiting(struct peers *peers)
{
    struct peer *chosen = NULL;
    unsigned most = 0;
    for (size_t i = 0; i < KHO_COUNT_OF(peers->waiting); i++) {
        QUEUE_FOREACH (link, &peers->waiting[i]) {
            struct peer *peer = PEER_OF(link);
            unsigned siblings = peers->waiting_by_origin[peer->origin];
            if (siblings < most)
                continue;
            if (chosen == NULL || siblings > most ||
                peer->waiting_since_ms < chosen->waiting_since_ms)
                chosen = peer;
            most = siblings;
        }
    }

    KHO_ASSERT(chosen != NULL);
    return chosen;
}

void peers_add(struct peers *peers, struct peer *peer, int fd, const struct sockaddr *address)
{
    peer->fd = fd;
    peer->origin = origin_of(address);
    queue_init(&peer->link);

    pthread_mutex_lock(&peers->lock);
    if (peers->count == peers->count_max)
        evict(peers, choose_waiting(peers), EVICTION_REPLACED);

    peer->waiting_since_ms = clock_ms();
    requeue(peers, peer);
    count(peers, peer, 1);
    pthread_mutex_unlock(&peers->lock);
}

void peers_remove(struct peers *peers, struct peer *peer)
{
    pthread_mutex_lock(&peers->lock);
    count(peers, peer, -1);
    queue_remove(&peer->link);
    pthread_mutex_unlock(&peers->lock);
}

static bool is_slow(const struct peer *peer)
{
    return peer->is_active && peer->eviction == EVICTION_NONE && !peer->is_working &&
           peer->slow_ticks >= SLOW_TICKS;
}

/* Returns true if the caller may have another active connection. If necessary, it evicts a slow one
 * of a caller that has at least as many. */
static bool make_room(struct peers *peers, unsigned caller)
{
    unsigned own = peers->active_by_caller[caller];
    if (peers->active_count + own / S3_SHARE_DIVISOR < peers->count_max - PEERS_SPARE)
        return true;
    QUEUE_FOREACH (link, &peers->watched) {
        if (is_slow(PEER_OF(link)) && peers->active_by_caller[PEER_OF(link)->caller] >= own) {
            evict(peers, PEER_OF(link), EVICTION_OVERLOAD);
            return true;
        }
    }
    return false;
}

static void set_active(struct peers *peers, struct peer *peer, bool is_active)
{
    count(peers, peer, -1);
    peer->is_active = is_active;
    peer->has_authenticated = true;
    peer->waiting_since_ms = clock_ms();
    peer->credit_ms = CREDIT_FIRST_MS;
    peer->slow_ticks = 0;
    requeue(peers, peer);
    count(peers, peer, 1);
}

bool peers_activate(struct peers *peers, struct peer *peer, unsigned caller)
{
    pthread_mutex_lock(&peers->lock);
    peer->caller = caller;
    bool admitted = peer->eviction == EVICTION_NONE && make_room(peers, caller);
    if (admitted)
        set_active(peers, peer, true);
    pthread_mutex_unlock(&peers->lock);
    return admitted;
}

void peers_deactivate(struct peers *peers, struct peer *peer)
{
    pthread_mutex_lock(&peers->lock);
    if (peer->is_active)
        set_active(peers, peer, false);
    pthread_mutex_unlock(&peers->lock);
}

/* Accounts for the progress of an active connection in the last `elapsed_ms`. */
static void measure(struct peer *peer, uint64_t elapsed_ms)
{
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    if (getsockopt(peer->fd, IPPROTO_TCP, TCP_INFO, &info, &len) != 0)
        return;
    uint64_t bytes = info.tcpi_bytes_acked + info.tcpi_bytes_received - peer->moved_bytes;
    uint64_t waited_ms = peer->is_working ? 0 : elapsed_ms;
    peer->moved_bytes += bytes;
    peer->credit_ms += (int64_t)(bytes / MINIMUM_BYTES_PER_MS) - (int64_t)waited_ms;
    if (peer->credit_ms > CREDIT_MAX_MS)
        peer->credit_ms = CREDIT_MAX_MS;
    peer->slow_ticks = bytes < waited_ms * SLOW_BYTES_PER_MS ? peer->slow_ticks + 1 : 0;
}

static void check(struct peers *peers, struct peer *peer, uint64_t elapsed_ms,
                  const struct s3_budget *budget)
{
    if (peer->eviction != EVICTION_NONE) {
        shutdown(peer->fd, SHUT_RDWR);
    } else {
        measure(peer, elapsed_ms);
        if (peer->credit_ms < 0)
            evict(peers, peer, EVICTION_SLOW);
        else if (peer->holds_memory && is_slow(peer) && s3_budget_is_short(budget, peer->caller))
            evict(peers, peer, EVICTION_OVERLOAD);
    }
}

static void evict_idle(struct peers *peers, struct queue *waiting)
{
    while (!queue_empty(waiting) && peers->tick_ms >= deadline_ms(PEER_OF(waiting->next)))
        evict(peers, PEER_OF(waiting->next), EVICTION_IDLE);
}

void peers_tick(struct peers *peers, const struct s3_budget *budget)
{
    pthread_mutex_lock(&peers->lock);
    uint64_t elapsed_ms = clock_ms() - peers->tick_ms;
    if (elapsed_ms >= TICK_MIN_MS) {
        peers->tick_ms += elapsed_ms;
        QUEUE_FOREACH (link, &peers->watched)
            check(peers, PEER_OF(link), elapsed_ms, budget);
        for (size_t i = 0; i < KHO_COUNT_OF(peers->waiting); i++)
            evict_idle(peers, &peers->waiting[i]);
    }
    pthread_mutex_unlock(&peers->lock);
}
