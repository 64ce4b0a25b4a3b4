/* context.h: the state of a shard's server, which the request layer and all handlers share. */
#ifndef KHO_NODE_CONTEXT_H
#define KHO_NODE_CONTEXT_H

#include "node/rpc/conn.h"

enum {
    SERVE_READS_MAX = 512,          /* under way in the shard */
    SERVE_READS_PER_REQUEST = 128,  /* of one frame */
    SERVE_LIST_WINDOW = 128,        /* reads ahead of one LIST */
    SERVE_LIST_BYTES_MAX = 1 << 20, /* records of one page */
    SERVE_REQUESTS_MAX = 16384,     /* in flight in the shard */
    SERVE_PULLS_MAX = 8,            /* one under way, and those that wait for it */
    SERVE_WORK_UNITS = 4096,        /* entries that jobs may look at in a turn */
    SERVE_MALFORMED_EVENTS = 4      /* log lines on malformed messages in a second */
};

/* Pages of pulls, in the order of their coming: the store has one at a time. */
struct pull_line {
    struct pull_page {
        struct request *request;
        struct wire_pull_ask ask;
        bool begun;
    } pages[SERVE_PULLS_MAX];
    uint32_t count;
};

/* Who repairs the cluster, as far as this shard was asked (serve_lease.c). */
struct lease {
    struct kho_id holder; /* zero: nobody */
    uint64_t until_ns;
    char name[WIRE_LEASE_NAME];
};

/* What the health checks remember from one check to the next (health.h). */
struct health {
    uint64_t check_ns; /* when the next periodic check is due; 0 before the first one */
    uint32_t active;   /* one bit per condition whose start was logged */

    struct queue disk_ops;       /* in flight, oldest first; of struct op.in_flight */
    uint64_t disk_checked_op_ns; /* start time of the oldest one at the previous check */

    uint64_t writes_since_ns; /* since when writes have waited without progress; 0: none wait */
    uint64_t writes_durable;  /* the durable sequence at that time */

    uint64_t refusing_since_ns; /* the first of the latest series of refused clients */
    uint64_t refused_ns;        /* the last of that series; 0: no client was ever refused */

    uint64_t cluster_boot_ms; /* the cluster's wall time minus the monotonic time, modulo 2^64 */

    uint64_t cluster_epoch;   /* the epoch that clients use, if it is above this shard's; else 0 */
    uint64_t behind_since_ns; /* when the shard first saw an epoch above `behind_epoch` */
    uint64_t behind_epoch;    /* this shard's epoch at that time */
};

struct serve {
    struct conn_host host; /* first: conn->host is the serve */
    const struct shard_options *options;
    struct shard_world *world;
    struct store *store;
    struct conn *conns; /* options->connections_max, by handle */
    size_t conns_bytes;

    struct queue free_requests;
    struct queue chunks; /* of requests */
    uint32_t requests;   /* in flight */
    uint32_t requests_made;

    struct queue waiting; /* writes and flushes by rising sequence */
    struct queue paused;  /* connections whose next frame waits, first come first */
    uint32_t room_waiters;
    bool resuming; /* the frame at hand is one that has waited */

    struct queue spreading; /* MAP_PUSHes whose map isn't yet in force in all shards of the node */
    uint64_t spread;        /* epoch up to which it is */

    struct queue work;    /* connections whose jobs can go on */
    struct queue starved; /* connections whose jobs wait for a read slot, or for the share */
    struct read_slot *slots;
    struct queue free_slots;
    uint32_t slots_free;
    uint64_t pinned, pinned_max;
    uint64_t charged; /* of the share, by all slots */
    uint32_t units;   /* of work left in this turn */
    bool more_work;   /* jobs go on in the next turn, at once */
    bool slot_ended;  /* since the starved ones were asked last */

    struct lease lease;
    struct health health;

    /* Connections evicted and refused since the last log line, and when the next may be written. */
    uint64_t evictions, refusals, limit_log_ns;

    bool stopping;
    uint64_t refused;
    uint64_t malformed_second; /* mono second of the counts below */
    uint32_t malformed_events;
    uint64_t malformed_silent; /* not logged since the last line */
    int32_t statuses[KHO_FRAME_ENTRIES_MAX];
    struct store_entry *entries; /* KHO_FRAME_ENTRIES_MAX: of the frame at hand */
    uint8_t *raw;                /* KHO_FRAME_RAW_MAX bytes: its blocks, unpacked */
    uint8_t *piece;              /* KHO_PIECE_MAX bytes: of a value, unpacked */
    struct pull_line pulls;
};

static inline struct serve *serve_of(const struct conn *conn)
{
    return (struct serve *)(void *)conn->host;
}

static inline uint64_t serve_epoch(const struct serve *serve)
{
    const struct map *map = store_map(serve->store);
    return map != NULL ? map->epoch : 0;
}

#endif
