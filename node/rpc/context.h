/* context.h: the state of a shard's server, which the request layer and all handlers share. */
#ifndef KHO_NODE_RPC_CONTEXT_H
#define KHO_NODE_RPC_CONTEXT_H

#include "node/rpc/conn.h"
#include "node/rpc/metrics.h"

#include <internal/proto/audit.h>
#include <internal/proto/voucher.h>

enum {
    SERVER_READS_MAX = 512,         /* reads in flight per shard */
    SERVER_READS_PER_REQUEST = 128, /* reads in flight per READ request */
    /* The limit on one LIST's reads that are in flight or not yet written to the response. */
    SERVER_LIST_WINDOW = 128,
    SERVER_LIST_BYTES_MAX = 1 << 20, /* record bytes per response to a LIST */
    SERVER_REQUESTS_MAX = 16384,     /* requests in flight per shard */
    /* The limit on STREAM requests per shard: one runs, and the others wait. */
    SERVER_STREAMS_MAX = 8,
    /* The budget of work per step, which limits how long coroutines (coroutine.h) can delay other
     * requests. Processing one entry of a request costs about one unit. */
    SERVER_WORK_UNITS = 4096,
    SERVER_WORK_UNITS_MIN = 256, /* the budget shrinks to this if steps take long */
    /* Once a step has made or checked this many signatures, requests that need more must wait. The
       number shrinks with the budget of work. */
    SERVER_SIGNATURES = 32,
    SERVER_MALFORMED_LOGS_PER_SECOND = 4 /* log lines about malformed frames per second */
};

/* The STREAM requests in order of arrival. Each asks for one page, which is the next portion of the
 * log. The store serves one request at a time. */
struct stream_queue {
    struct stream_page {
        struct request *request;
        struct wire_stream_request query;
        bool begun;
        uint64_t begun_ns;
    } pages[SERVER_STREAMS_MAX];
    uint32_t count;
};

/* The repair lease that this shard has granted (handle_lease.c). */
struct lease {
    struct kho_id holder; /* zero if the lease was never granted */
    uint64_t until_ns;
    char name[WIRE_LEASE_NAME];
};

/* What the health checks remember from one check to the next (health.h). */
struct health {
    uint64_t next_check_ns; /* when the next periodic check is due; 0 before the first one */
    uint32_t
        active_conditions; /* bit i is set while conditions[i] (health.c) is logged as started */

    struct queue disk_ops; /* disk ops in flight, oldest first; linked by op.in_flight */
    /* The start time of the op that was the oldest in `disk_ops` at the previous check. */
    uint64_t disk_checked_op_ns;

    uint64_t
        writes_waiting_since_ns; /* when writes began to wait without progress; 0 if none wait */
    uint64_t writes_durable_sequence; /* the durable sequence at that time */

    /* When the current series of refused clients began. A series ends after REFUSAL_GAP_NS
     * (health.c) without a refusal. */
    uint64_t refusing_since_ns;
    uint64_t last_refusal_ns; /* the last refusal; 0 if no client was ever refused */

    /* The cluster's time (wire.h) minus this node's monotonic time, in ms and modulo 2^64. Adding
     * the monotonic time gives the cluster's current time. */
    uint64_t cluster_clock_offset_ms;

    uint64_t cluster_epoch;   /* the epoch that clients use, if it is above this shard's; else 0 */
    uint64_t behind_since_ns; /* when the shard first saw an epoch above `behind_epoch` */
    uint64_t behind_epoch;    /* this shard's own epoch when it noticed that it was behind */
};

/* The number of partitions that this shard holds, indexed by a collection's replica count
 * (quota.c). Each number is 0 until it is first needed in the epoch. */
struct quota_shares {
    uint64_t epoch;
    uint32_t partitions[KHO_MAP_REPLICAS_MAX + 1];
};

/* The server's state for writing and reading the audit log (auditing.h). */
struct auditing {
    struct audit_log *log; /* NULL if the node has no certificate */
    bool refusing;         /* the current frame's keys in audited collections must be refused */
    bool key_refused;      /* a key of the current frame was refused because of `refusing` */
    bool denials_pending;  /* an account may have denials that the log does not cover yet */
    uint64_t refusals;
    struct wire_labels labels; /* those of the current frame or coroutine */
    uint64_t entry;            /* identifies the open KEYS entry (auditing_key()), or is 0 */
    struct request *coroutine; /* the audited listing that is running, or NULL */
    struct request *reading;   /* the AUDIT request that uses the log's reader, or NULL */
};

/* The queue that was too long for a request (shedding.h). */
enum shed_cause { SHED_BY_LIMIT, SHED_BY_DISK, SHED_CAUSES };

/* The shard's measurements of its disk and its CPU (overload.h). */
struct overload {
    uint64_t second; /* the second of the monotonic clock that `tally` describes */
    struct overload_tally {
        uint64_t first_rounds, shed[KHO_RESOURCES]; /* frames of services */
        uint64_t disk_work;                         /* for services */
        uint64_t disk_waits, long_disk_waits;       /* the services' records */
        uint64_t backlog_ns;
    } tally;
    struct overload_history disk, cpu;
    uint64_t throttled_ns;  /* the accounts' total, as of the last second that was judged */
    bool has_limit_history; /* some account has lately waited for its rate limit */
};

/* The connections whose sockets wait to be read (crowding.h). */
struct cpu_queue {
    struct queue conns;
    bool is_sorted;
    uint64_t turns; /* how many connections have left it to be read */
    uint64_t next_warnings_ns;
    uint64_t crowded_ns; /* when a connection was last found to be crowded, or 0 */
};

/* The writes that wait for a commit (write_queue.h). */
struct write_queue {
    uint64_t bytes;
    uint64_t limited_until_ns;  /* the queue has a limit until this time */
    uint64_t latency_ns;        /* how long a write takes without a queue */
    uint64_t latency_before_ns; /* that estimate before the latest commit */
    uint64_t last_late_ns;      /* when the latest group of late writes was done, or 0 */
    uint64_t last_done_ns;
    bool has_shed; /* a put has been shed since then */
    struct {
        uint64_t busy_ns, bytes;
    } done; /* the disk's recent work, in which older work counts less */
};

/* The writes that are expected, and the newest commit that has any (gathering.h). */
struct gathering {
    struct queue promised; /* the connections that have got a promise since their latest write */
    struct gathered_commit {
        uint64_t sequence;
        const struct account *account; /* of its first write; only compared */
        uint64_t writes, bytes;
        uint64_t patience_ns, due_ns; /* the least that any of its writes allows */
        bool may_wait;
    } commit;
    bool is_waiting;
};

/* The state of node/server/data/vouched.c. */
struct vouching {
    struct vouchers frame; /* those of the current write, whose signatures have been checked */
    uint32_t next[ATTESTATIONS_PER_FRAME_MAX]; /* where each probably lists the next record */
    /* Recent vouchers that the shard has signed or checked. */
    struct known_voucher {
        uint64_t map_hash;
        uint8_t attestation[ATTESTATION_SIZE], digest[CRYPTO_DIGEST_SIZE];
    } known[64];
};

struct server {
    struct conn_shared shared; /* must be first, because server_of() casts conn->shared */
    const struct shard_options *options;
    struct shard_env *env;
    struct store *store;
    struct conn *conns; /* options->connections_max entries, indexed by handle */
    size_t conns_bytes;

    struct queue free_requests;
    struct queue request_chunks; /* the allocations that make up the request pool */
    uint32_t requests_in_flight;
    uint32_t requests_allocated;

    struct queue
        awaiting_commit;    /* writes and flushes that wait for a commit, sorted by sequence */
    struct queue paused;    /* connections whose next frame waits, in the order of their turns */
    uint32_t store_waiters; /* how many of those wait for capacity in the store */

    struct cpu_queue cpu_queue;
    struct write_queue write_queue;
    struct gathering gathering;

    struct queue awaiting_mark;     /* requests that wait for the promise mark to be durable (R8) */
    struct queue awaiting_boundary; /* ERASE requests whose boundary is not durable yet (R14) */
    struct queue awaiting_fence;    /* CHANGES requests that wait for a durable fence (R9) */
    uint64_t promises_given, promises_refused, writes_outbid; /* counters that STATUS reports */
    uint64_t attestations;                                    /* attestations signed or checked */

    struct queue map_pushes;   /* MAP_PUSH requests that wait for the node's other shards */
    uint64_t propagated_epoch; /* the highest epoch that all shards have stored */

    struct queue runnable; /* connections whose coroutines can run */
    struct queue
        starved; /* connections whose coroutines wait for a read slot or for the buffer budget */
    struct read_slot *slots;
    struct queue free_slots;
    uint32_t free_slot_count;
    uint64_t pinned_bytes, pinned_max; /* the store memory that reads pin, and its limit */
    uint64_t
        slot_reserved_bytes;  /* the bytes of the buffer budget that all read slots have reserved */
    uint32_t work_units;      /* the budget of the next step */
    uint32_t work_units_left; /* work units left in this step */
    uint32_t signatures_left; /* signatures left in this step */
    bool more_work;           /* coroutines need another step immediately */
    bool slot_freed;          /* a slot was freed since the starved connections last ran */

    struct auditing auditing;
    struct lease lease;
    struct health health;
    struct overload overload;
    struct metrics metrics;

    /* Evictions and refusals since the last log line, and the earliest time for the next line. */
    uint64_t evictions, refusals, limit_log_ns;
    uint64_t reclaim_log_ns; /* when the next line about reclaimed memory may be written */

    struct shard_tls_stats tls; /* set by shard_report_tls() */
    uint32_t files_lost;        /* set by shard_report_files_lost() */

    uint64_t access_epoch; /* the epoch of the map that access_apply_map() has applied */
    bool frame_denied;     /* a denial has been counted for the current frame */
    uint64_t requests_denied, writes_over_quota; /* counters that STATUS reports */
    uint64_t requests_shed[SHED_CAUSES];         /* likewise */
    uint64_t writes_locked;                      /* likewise */
    struct vouching vouching;
    struct quota_shares quota_shares;

    bool stopping;
    uint64_t refused_count; /* requests and connections refused since the start */
    /* The current second of the monotonic clock, and the malformed frames logged in it. */
    uint64_t malformed_second;
    uint32_t malformed_logged;
    uint64_t malformed_unlogged; /* malformed frames that were not logged since the last line */
    int32_t statuses[KHO_FRAME_ENTRIES_MAX];
    struct store_entry *entries; /* the current frame's entries, up to KHO_FRAME_ENTRIES_MAX */
    /* The current frame's decompressed blocks or its responses, KHO_FRAME_RAW_MAX bytes. */
    uint8_t *raw_blocks;
    uint8_t *chunk_buffer; /* scratch space for one decompressed chunk of a value */
    struct stream_queue streams;
    uint64_t disk_listing_ns; /* when the latest LIST with KHO_LIST_FROM_DISK began */
};

static inline struct server *server_of(const struct conn *conn)
{
    return (struct server *)(void *)conn->shared;
}

static inline uint64_t server_epoch(const struct server *server)
{
    const struct map *map = store_map(server->store);
    return map != NULL ? map->epoch : 0;
}

static inline uint32_t server_clients_max(const struct server *server)
{
    uint32_t table = server->options->connections_max;
    return server->options->clients_max != 0 ? server->options->clients_max : table - table / 8;
}

#endif
