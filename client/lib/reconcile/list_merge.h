/* list_merge.h: lists one page (a limited batch of consecutive index entries) from several
 * replicas, and merges the responses. For each fingerprint, the result gives the highest version
 * and the replicas that have it. Listing and repair are both built on it.
 *
 * A run is a sequence of adjacent partitions that the same shards hold. The range of a listing may
 * have many runs, and still takes at most one request per shard. */
#ifndef KHO_CLIENT_LIB_RECONCILE_LIST_MERGE_H
#define KHO_CLIENT_LIB_RECONCILE_LIST_MERGE_H

#include <internal/base/quantities.h>
#include <internal/proto/key_range.h>

#include "client/lib/base/quorum.h"
#include "client/lib/rpc/routing.h"

/* The client keeps at most this many bytes in total of the records that a page's responses include.
 * Further records must be fetched by fingerprint. */
#define MERGE_RECORD_BYTES_MAX (8u << 20)
#define MERGE_LIMIT_MAX        4096u
/* With this many entries per replica, a merge keeps every key of a group. */
#define MERGE_KEYS_MAX (MERGE_RECORD_BYTES_MAX / REPLICA_INDEXES_MAX / KHO_RECORD_PREFIX_MAX)
/* A shard that has not served requests for this long is queried only if a quorum needs it. */
#define MERGE_SILENCE_NS (100 * MS_NS)

/* A position in listing order: by partition, then by fingerprint. */
struct position {
    uint32_t partition;
    struct key_fingerprint fingerprint;
};

static inline int position_compare(struct position a, struct position b)
{
    if (a.partition != b.partition)
        return a.partition < b.partition ? -1 : 1;
    return key_fingerprint_compare(a.fingerprint, b.fingerprint);
}

/* Returns the first 64 bits of a position, which have the same order (index_list.h). */
static inline uint64_t position_place(struct position position)
{
    const uint64_t partition_places = UINT64_MAX / KHO_PARTITIONS_MAX + 1;
    return position.partition * partition_places + position.fingerprint.high / KHO_PARTITIONS_MAX;
}

/* The merged state of one key. Each mask has one bit per replica index. */
struct merge_entry {
    struct position position;
    struct version version; /* the highest version that any replica listed */
    uint8_t state;          /* TOMBSTONE, PRESENT, or VALUE_UNKNOWN if no replica has the value */
    replica_mask_t have;    /* replicas that have this version */
    replica_mask_t have_value; /* replicas that have this version and its value */
    /* Replicas that listed a version without its value. That version may be below `version`. */
    replica_mask_t lost_value;
    bool large;   /* the replica that sends records omitted this one because of its size */
    bool chosen;  /* `have` is a quorum */
    uint16_t run; /* the number of the key's run within the range */
    /* The encoded record, or NULL if it was not included. With `group`, it lacks the value. */
    const uint8_t *record;
    uint32_t record_len;
};

struct merge_item {
    struct wire_list_entry entry;
    size_t record_offset;
};

/* The request to one shard, and its response. */
struct merge_replica {
    struct request request;
    uint8_t *body;
    struct merge *merge;
    uint32_t node, shard;
    bool sends_records;
    bool requested, ended; /* `status` is valid once `ended` is set */
    int status;
    bool suspect, damaged, unconfirmed;
    struct position next; /* where this replica's page ends */
    bool has_more;        /* with `range`: its page ends with its last item instead */
    struct merge_item *items;
    uint32_t count, capacity;
    uint8_t *records;
    size_t records_len, records_size;
    uint32_t next_item; /* index of the next item to merge */
};

struct merge;
/* Called once when the merge ends, unless it was stopped. If `status` is 0, `entries`, `count` and
 * `next` are valid. The status can also be -ENOMEM. If `by_quorum` is set, it can also be the
 * status of a failed request, or KHO_EUNKNOWN if damage markers leave too few votes. With
 * `group`, it is KHO_EDAMAGED if too few replicas can read all keys. */
typedef void (*merge_end_fn)(struct client *client, struct merge *merge, int status,
                             struct kho_now now);

struct merge {
    /* The owner zeroes the struct and sets these fields. */
    uint32_t collection;
    struct position from;  /* the first position to list */
    uint32_t partition_to; /* end of the partition range, exclusive */
    uint32_t limit;        /* number of entries requested from each shard; the start may lower it */
    uint8_t replicas;      /* number of replicas in `nodes`, over both placements */
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    replica_mask_t skip; /* replicas that are not queried; only without `by_quorum` */
    /* If `span` is 0, the range is one run on `nodes`. Otherwise `by_quorum` must be set, and
     * `replicas` is the collection's replica count. The start then finds the runs in the map, and
     * lowers `partition_to` to the end of the last one that begins within `span` partitions. */
    uint32_t span;
    /* NULL, or a borrowed enum wire_listed per partition of the map, which limits what is listed.
     * The first partition must be listed. */
    const uint8_t *modes;
    /* A listing sets this, because it needs a quorum of valid responses (votes, R3). The merge then
     * queries a quorum (all replicas during a rebalance), and another replica whenever one fails.
     * For a repair, the merge queries all replicas, waits for all, and fails only if memory runs
     * out. */
    bool by_quorum;
    uint64_t call_timeout_ns; /* with `by_quorum`: limits the wait for more than a quorum (R16.8) */
    /* If set, one replica per run sends its records along with its index entries. That is the first
     * one queried that is not joining, or replica `source` without `by_quorum`. */
    bool with_records;
    uint8_t source; /* the replica index for `with_records`; unused with `by_quorum` */
    /* NULL, or a borrowed placement key. The replicas then list only that group, and each sends the
     * headers and keys of the records (KHO_LIST_GROUP). `with_records` must not be set. */
    const uint8_t *group;
    uint16_t group_len;
    /* With `group`: NULL, or a borrowed range in ascending or descending order. The page then has
     * the first keys of that range, and `limit` must not exceed MERGE_KEYS_MAX. `from` must be the
     * group's first position. The entries are still merged in the order of their positions. */
    const struct key_range *range;
    bool brief; /* `with_records` omits the values, and `group` all but heads (wire.h) */
    uint64_t deadline_ns;
    /* How long a response may make no progress (struct request). If it is not 0, a response that
     * keeps arriving can outlast deadline_ns, so the owner must enforce its own deadline. */
    uint64_t stall_ns;
    struct window_attempt attempt; /* as in struct request */
    merge_end_fn end;
    const struct label *label; /* borrowed; NULL for none */
    void *owner;

    /* The result, valid until the next start or stop. */
    struct merge_entry *entries;
    uint32_t count;
    /* Where the next page begins; its partition is partition_to if nothing is left. */
    struct position next;
    /* With `range`, the page covers the keys up to this one instead, or all if it is NULL. */
    const uint8_t *last_key;
    uint16_t last_key_len;
    uint32_t run_count;
    struct merge_replica *per_replica; /* one per shard; the masks below cover those of `nodes` */
    replica_mask_t responded;          /* replicas whose responses were merged */
    /* The merged replicas that may have lost the end of their log (R3). */
    replica_mask_t suspects;
    replica_mask_t damaged; /* merged replicas that have a damage marker in the range */
    uint64_t first_end_ns;  /* when the first request ended, or 0 if none has yet */

    /* Private state. */
    bool active, hedged;
    uint64_t awaited_since_ns; /* when it began to wait for more than a quorum (R16.8), or 0 */
    bool key_unreadable;       /* with `group`: a replica has failed because it cannot read a key */
    struct merge_run *runs;
    uint32_t shard_count, shard_capacity; /* of `per_replica` */
    size_t record_bytes;
};

/* Frees the previous page and requests the next. Returns 0, or -ENOMEM with no request in
 * flight. */
int merge_start(struct client *client, struct merge *merge, struct kho_now now);
/* Queries all remaining replicas. The owner calls this when a replica is slow. If a quorum has
 * already responded, the merge ends within the call, unless it must hear another replica (R16.8).
 * The owner must therefore repeat the call for as long as the merge lasts. */
void merge_hedge(struct client *client, struct merge *merge, struct kho_now now);
/* Returns true if a replica with a request in flight has not sent any entry yet. */
bool merge_has_silent_replica(const struct merge *merge);
/* Returns true if a replica failed with a temporary error, so that a retry may succeed. */
bool merge_failed_temporarily(const struct merge *merge);
/* Cancels the requests in flight and frees all memory. A zeroed struct is allowed. */
void merge_stop(struct client *client, struct merge *merge);

#endif
