/* digests.h: collects the digests of all nodes, for verification and repair.
 *
 * A digest holds the record count, size and checksum of one table, which is one partition of one
 * collection on one node. */
#ifndef KHO_CLIENT_LIB_RECONCILE_DIGESTS_H
#define KHO_CLIENT_LIB_RECONCILE_DIGESTS_H

#include "client/lib/rpc/routing.h"

struct digest_set;

/* The request to one shard of one node. */
struct digest_set_query {
    struct digest_set *digest_set;
    struct request request;
    uint32_t node;
    bool requested;
    uint8_t body[WIRE_DIGEST_REQUEST];
};

struct digest_set_node {
    bool requested;
    int status; /* 0 if the node's digests are complete, else the error */
    /* Sorted by partition, then by collection, with KHO_ALL last. */
    struct wire_digest_entry *entries;
    size_t count, capacity;
    /* Per partition, the index of its first entry; one extra element marks the end. */
    uint32_t *partition_starts;
    uint8_t *damaged; /* bitmap of the partitions that have a damage marker */
};

/* Called once when all requests have ended, unless the digest set was stopped. `status` is 0 (see
 * each node's own status), KHO_EEPOCHOLD, -ENOMEM, or KHO_EDENIED if access was denied and no node
 * sent digests. */
typedef void (*digest_set_end_fn)(struct client *client, struct digest_set *digest_set, int status,
                                  struct kho_now now);

struct digest_set {
    /* The owner zeroes the struct and sets these fields. */
    uint32_t collection; /* a collection id, or KHO_ALL */
    bool values_only;    /* the digests' bytes leave out the tombstones, as a quota does */
    /* Optional, per node: if not 0, the node is not queried and gets this status. */
    const int *skip;
    uint64_t deadline_ns;
    digest_set_end_fn end;
    void *owner;

    struct digest_set_node *nodes; /* node_count results, in map order */
    uint32_t node_count;
    uint32_t partitions;

    /* Private state. */
    struct digest_set_query *shard_queries;
    uint32_t shard_query_count;
    uint32_t waiting;
};

/* Queries every shard of every node in the current map, except nodes in the state "out" and those
 * in `skip`. If that leaves none, `end` is not called. Frees the previous results. Returns 0, or
 * -ENOMEM with no request in flight. */
int digest_set_start(struct client *client, struct digest_set *digest_set, struct kho_now now);
/* Cancels the requests in flight and frees all memory. A zeroed struct is allowed. */
void digest_set_stop(struct client *client, struct digest_set *digest_set);

/* Returns the digest of a table on a node, or NULL if the node has no records in it. */
const struct wire_digest_entry *digest_set_find(const struct digest_set *digest_set, uint32_t node,
                                                uint32_t collection, uint32_t partition);
/* Estimates the bytes that a copy of a digest's records sends; NULL is allowed. A digest counts
 * only their headers and values, because an index does not know the length of a key. */
static inline uint64_t digest_copy_bytes(const struct wire_digest_entry *entry)
{
    const uint64_t typical_key_len = 16;
    return entry != NULL ? entry->bytes + entry->count * (typical_key_len + KHO_LINEAGE_SIZE) : 0;
}
/* Returns true if two digests summarise the same keys and versions. */
static inline bool digests_equal(const struct wire_digest_entry *a,
                                 const struct wire_digest_entry *b)
{
    return a->count == b->count && a->sum_low == b->sum_low && a->sum_high == b->sum_high;
}
/* Returns true if the node has a damage marker in the partition. */
bool digest_set_damaged(const struct digest_set *digest_set, uint32_t node, uint32_t partition);

#endif
