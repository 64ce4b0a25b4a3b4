/* reconcile.h: brings the replicas of some keys to the newest version. All keys must have the same
 * replicas, and are identified by fingerprint.
 *
 * A reconciliation queries the versions and reads the newest record. A repair copies that record to
 * the replicas that lack it, to make all replicas equal. A listing only needs a majority to have
 * every record that it returns, and settles the key otherwise. Only chosen versions are delivered
 * or copied (R8), unless `loss_accepted` is set. */
#ifndef KHO_CLIENT_LIB_RECONCILE_RECONCILE_H
#define KHO_CLIENT_LIB_RECONCILE_RECONCILE_H

#include "client/lib/reconcile/fetch.h"
#include "client/lib/reconcile/list_merge.h"
#include "client/lib/reconcile/settle.h"

/* Limit on buffered record bytes. The last record of each replica's read may exceed it. */
#define RECONCILE_BYTES_MAX (1u << 20)
/* If the copying is throttled, these are the limit on buffered record bytes and the approximate
 * frame size. They are small, so that other requests are not delayed for long. */
#define RECONCILE_THROTTLED_BYTES (256u << 10)
#define RECONCILE_THROTTLED_FRAME (64u << 10)
/* The most times that a key's version is queried. A purge causes a repeat. So does a value that
 * cannot be read while some replica has not reported its version. */
#define RECONCILE_PROBES_MAX 4u

struct reconcile;
struct reconcile_slot;

/* One key. The owner sets `position` and `key`, and the other fields receive the result. A repair
 * also presets the result of its own listing: `version`, `state`, `have`, and the record if the
 * listing included it. */
struct reconcile_entry {
    struct position position;
    /* NULL, or the key to name in reads (fetch.h). It is borrowed until the reconciliation ends. */
    const uint8_t *key;
    uint16_t key_len;
    /* 0, the error of a refused write, KHO_EDAMAGED if no replica has the newest value,
     * KHO_EUNAVAILABLE if a majority or the replicas with the value are unreachable, or
     * KHO_EUNKNOWN if damage markers leave too few votes. It can also be an error of a get. */
    int status;
    struct version version; /* zero if there is no record */
    uint8_t state;          /* ABSENT, PRESENT or TOMBSTONE */
    /* Replicas that durably have this version or a newer one, with its value. In a listing, the
     * version alone can count. */
    replica_mask_t have;
    /* The encoded record, borrowed until the reconciliation ends, or NULL. */
    const uint8_t *record;
    uint32_t record_len;
};

/* Delivers a record that was read. The record is borrowed for the duration of the callback. If an
 * entry is delivered more than once, the last record applies. It is valid only if the entry's final
 * status is 0. */
typedef void (*reconcile_record_fn)(struct client *client, struct reconcile *reconcile,
                                    uint32_t index, const struct record *record,
                                    struct kho_now now);
/* Called once when the reconciliation ends, unless it was stopped. `status` is 0 (each entry then
 * has its result), KHO_EEPOCHOLD, -ENOMEM or, for a listing, KHO_EDENIED. */
typedef void (*reconcile_end_fn)(struct client *client, struct reconcile *reconcile, int status,
                                 struct kho_now now);
/* Called before each round of reads. If it returns true, the reconciliation pauses. */
typedef bool (*reconcile_pause_fn)(struct client *client, struct reconcile *reconcile,
                                   struct kho_now now);

enum reconcile_phase {
    RECONCILE_IDLE,
    RECONCILE_PROBE,
    RECONCILE_READ,
    RECONCILE_SETTLE,
    RECONCILE_WRITE
};

/* The state of one replica. */
struct reconcile_replica {
    struct reconcile *reconcile;
    bool requested; /* a probe or write request is in flight */
    struct request request;
    uint8_t *body;
    /* The first slot of the write in flight, and the number of its records that are not yet
     * acknowledged. During a probe, `count` is the number of entries received. */
    uint32_t first, count;
    uint32_t next;      /* the slot at which the next write begins */
    uint64_t probed_ns; /* when its latest probe was sent */
    bool suspect, unconfirmed;
    int status;  /* why the replica failed, if its bit is set in reconcile.failed */
    int refusal; /* the first error with which the replica refused a copy */
    struct fetch fetch;
};

/* The purge watermarks and purge generations of one partition's replicas (R7). */
struct reconcile_watermarks {
    replica_mask_t reported; /* the replicas whose entries are valid */
    struct {
        uint64_t watermark, purge_generation;
    } per_replica[REPLICA_INDEXES_MAX];
};

struct reconcile {
    /* The owner zeroes the struct and sets these fields. */
    uint32_t collection;
    uint8_t replicas; /* number of replicas in `nodes`, over both placements */
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t skip; /* replicas that are not contacted */
    /* A listing sets this: a quorum must respond and have the version. A repair instead updates all
     * responding replicas. */
    bool by_quorum;
    uint64_t call_timeout_ns; /* with `by_quorum`: limits the wait for more than a quorum (R16.8) */
    bool headers_only;        /* the owner does not need the values; only for a listing */
    /* Only for a repair: an admin has accepted a loss of data, so the newest version is copied even
     * if no quorum has it. */
    bool loss_accepted;
    /* NULL, or the replicas' purge watermarks and purge generations, which the owner queried before
     * it listed the entries. They allow the PROBE phase to be skipped. */
    const struct reconcile_watermarks *watermarks;
    /* The keys to reconcile. On each node, they must all belong to one shard. The array is borrowed
     * until the reconciliation ends. */
    struct reconcile_entry *entries;
    uint32_t count;
    uint64_t deadline_ns;
    /* Timeout of each request; if 0, deadline_ns applies to all requests. */
    uint64_t timeout_ns;
    uint64_t stall_ns;               /* how long a request may make no progress (struct request) */
    reconcile_pause_fn should_pause; /* NULL unless the copying is throttled */
    reconcile_record_fn record;      /* may be NULL */
    reconcile_end_fn end;
    const struct label *label; /* borrowed; NULL for none */
    void *owner;

    /* Results, in addition to those in the entries. */
    replica_mask_t failed; /* replicas whose requests failed; each has its own `status` */
    uint64_t copied;
    uint64_t copied_bytes;
    int settle_error; /* the first error of a quorum read (settle.h), or 0 */

    /* Private state. */
    enum reconcile_phase phase;
    struct settle settle;
    uint64_t settle_epoch; /* the epoch in which `settle` was started */
    struct reconcile_replica per_replica[REPLICA_INDEXES_MAX];
    struct reconcile_slot *slots; /* one per entry of the batch in progress */
    uint32_t first,
        window_size; /* the current batch is `window_size` entries, from index `first` on */
    uint32_t keys_per_read;
    bool await_all_probes; /* probes wait for all replicas, not just for a quorum */
    /* Paused by the throttle; nothing is in flight until reconcile_resume(). */
    bool paused;
    uint64_t buffered_bytes;
    uint64_t read_bytes;
};

/* Starts to reconcile the entries. Returns 0, or -ENOMEM with no request in flight. */
int reconcile_start(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Ends a wait for more than a quorum if that has lasted long enough (R16.8). A listing calls this
 * now and then. The reconciliation may end within the call. */
void reconcile_poll(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Cancels the requests in flight and frees the private memory. A zeroed struct is allowed. */
void reconcile_stop(struct client *client, struct reconcile *reconcile);

#endif
