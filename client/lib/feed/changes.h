/* changes.h: lists the changed keys of all shards, merged in the order of partition and
 * fingerprint. Each shard also raises its fence, below which it refuses new writes (R9).
 *
 * A listing belongs to one map. It runs in no callback of its own: the owner pulls from it, and is
 * woken when a response has arrived. */
#ifndef KHO_CLIENT_LIB_FEED_CHANGES_H
#define KHO_CLIENT_LIB_FEED_CHANGES_H

#include "client/lib/reconcile/list_merge.h"

/* One changed key. */
struct change {
    struct position position;
    struct version version; /* the key's highest version that any replica has listed */
    uint32_t size;          /* an upper bound on the record's size in bytes */
    replica_mask_t holders; /* the replicas that have this version and its value */
    bool chosen;            /* a quorum has this version, so a get could return it (R8) */
    bool deleted;           /* this version is a tombstone */
};

/* What a listing asks for. */
struct changes_query {
    uint32_t collection;
    uint8_t replicas;
    const struct label *label; /* borrowed from the feed */
    struct position from;
    uint32_t partition_to; /* end of the partition range, exclusive */
    uint64_t after, fence; /* list version counters above `after`; raise the fence to `fence` */
    struct kho_feed_options options;
};

struct changes_source;

struct changes {
    /* Called when a response arrives. It must only schedule a call of changes_pull(). The owner
     * zeroes the struct and sets this member. */
    void (*wake)(struct client *client, struct changes *changes, struct kho_now now);

    struct changes_query query;
    struct position position; /* all changes before it have been pulled */
    uint64_t fence;       /* a quorum has raised its fence to this for all keys before `position` */
    uint64_t due_ns;      /* if changes_pull() must wait: the latest time to call it again */
    uint64_t keys, bytes; /* totals over all listings; only `bytes` includes skipped values */

    /* Private state. */
    uint64_t epoch, map_hash;
    struct changes_source *sources; /* one per shard of every node */
    uint32_t source_count;
    uint32_t first_source[KHO_MAP_NODES_MAX]; /* per node: its first index in `sources` */
    uint32_t limit;                           /* entries per response */
};

/* Begins a listing under the current map, and abandons the previous one. Returns 0 or -ENOMEM. */
int changes_start(struct client *client, struct changes *changes,
                  const struct changes_query *query);
/* Returns true if the listing began under the current map, which changes_pull() requires. */
bool changes_current(const struct client *client, const struct changes *changes);

static inline bool changes_finished(const struct changes *changes)
{
    return changes->position.partition >= changes->query.partition_to;
}

/* The output of one changes_pull(). It is full when its count or its bytes reach their limit. */
struct changes_batch {
    struct change *changes;
    uint32_t count, count_max;
    uint64_t bytes, bytes_max; /* total `size` of the changes, and its limit */
};

/* Appends changes to the batch until it is full, the listing is finished, or a response is needed.
 * Returns 0, or the reason why the next partition has no quorum: KHO_EUNAVAILABLE, KHO_EUNKNOWN
 * (replicas are damaged), a node's permanent error, or -ENOMEM. The batch is always valid. */
int changes_pull(struct client *client, struct changes *changes, struct changes_batch *batch,
                 struct kho_now now);

/* Drops the requests in flight and frees all memory. */
void changes_fini(struct client *client, struct changes *changes);

#endif
