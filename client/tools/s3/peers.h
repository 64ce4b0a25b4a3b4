/* peers.h: the open connections of the gateway. It evicts those that would lock others out.
 *
 * A connection is *active* during an authenticated request, and otherwise it is *waiting*. Active
 * ones never take all places, so a new connection can always replace a waiting one. Any thread may
 * call these functions. To evict a connection, they shut down its socket, which wakes its thread.
 */
#ifndef KHO_CLIENT_TOOLS_S3_PEERS_H
#define KHO_CLIENT_TOOLS_S3_PEERS_H

#include <pthread.h>
#include <sys/socket.h>

#include <internal/base/base.h>

#include "client/tools/s3/protocol/budget.h"

enum { PEERS_SPARE = 128 }; /* the places that only waiting connections can take */

enum eviction {
    EVICTION_NONE,
    EVICTION_IDLE,     /* no authenticated request has arrived in time */
    EVICTION_SLOW,     /* a transfer was below the minimum rate */
    EVICTION_REPLACED, /* a new connection has needed the place */
    EVICTION_OVERLOAD, /* a transfer was slow while other requests lacked memory or places */
    EVICTION_COUNT
};

struct peer {
    /* The connection's thread sets this while it is not waiting for the client. */
    _Atomic bool is_working;
    _Atomic bool holds_memory; /* it sets this while its request has a large buffer */
    _Atomic enum eviction eviction;
    /* The rest is private. */
    struct queue link;
    int fd;
    uint8_t origin;  /* a hash of the client's address */
    unsigned caller; /* of its request, while it is active */
    bool is_active, has_authenticated;
    uint64_t waiting_since_ms;
    uint64_t moved_bytes; /* sent and received until the last tick */
    int64_t credit_ms;    /* how long the transfer may stall from now on */
    unsigned slow_ticks;  /* the consecutive ticks in which it was slow */
};

enum { PEER_ORIGINS = 256 };

struct peers {
    pthread_mutex_t lock;
    struct queue watched; /* the active and the evicted connections, which every tick visits */
    /* The others, indexed by `has_authenticated`. Each list is in the order of its deadlines. */
    struct queue waiting[2];
    unsigned count_max;
    _Atomic unsigned count, active_count; /* `count` omits the evicted connections */
    _Atomic uint64_t evictions[EVICTION_COUNT];
    unsigned waiting_by_origin[PEER_ORIGINS], active_by_caller[S3_CALLERS];
    uint64_t tick_ms;
};

/* `count_max` is the most connections, and must exceed PEERS_SPARE. */
void peers_init(struct peers *peers, unsigned count_max);
/* Adds a zeroed peer, and evicts another if there are too many. `fd` must stay open until
 * peers_remove(). */
void peers_add(struct peers *peers, struct peer *peer, int fd, const struct sockaddr *address);
void peers_remove(struct peers *peers, struct peer *peer);

/* Makes a connection active. Returns false if it has been evicted, or the caller gets no place. */
bool peers_activate(struct peers *peers, struct peer *peer, unsigned caller);
/* Makes a connection wait again, if it is active. */
void peers_deactivate(struct peers *peers, struct peer *peer);

/* Evicts the connections that are idle or slow. Call it about once per second. If memory is short,
 * it also evicts those that hold memory and move less than 64 KB per second. */
void peers_tick(struct peers *peers, const struct s3_budget *budget);

#endif
