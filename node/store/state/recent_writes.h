/* recent_writes.h: a ring of the latest writes to a shard. It tells the feed which keys may have
 * changed, so that a round need not sweep the index (R9).
 *
 * The writes of each partition form a chain, from the newest to the oldest. Each link knows an
 * upper bound on the counters of all older writes in the partition, including those that have left
 * the ring or were never in it. A search follows the chain only while that bound is above the
 * feed's cursor. So its cost depends on the number of changes, and a version from the far future
 * slows down only its own partition.
 *
 * The ring is allocated when a feed first asks. Until then, writes do not touch it. */
#ifndef KHO_NODE_STORE_STATE_RECENT_WRITES_H
#define KHO_NODE_STORE_STATE_RECENT_WRITES_H

#include <internal/proto/key.h>

#include "node/base/env.h"

enum { RECENT_WRITES_MAX = 1 << 16 };

struct recent_write {
    uint64_t fingerprint_high;
    uint64_t older_bound; /* no older write in the partition has a higher counter */
    uint32_t collection;
    uint16_t older_distance; /* ring distance to the partition's previous write; 0 if it is gone */
    uint8_t fingerprint_low;
};

struct recent_partition {
    uint64_t bound;  /* no write in the partition has a higher counter */
    uint64_t newest; /* the serial number of the partition's newest write; 0 if there is none */
};

/* The ring and the head of each partition's chain. A zeroed struct has no ring. */
struct recent {
    struct recent_write *writes; /* indexed by a write's number modulo `capacity` */
    struct recent_partition *partitions;
    uint32_t capacity, partition_count;
    uint64_t count; /* the serial number of the newest write; numbers start at 1 */
};

/* Returns the memory that recent_init() takes. */
size_t recent_bytes(uint32_t capacity, uint32_t partitions);
/* Allocates a ring of `capacity` writes, a power of two up to RECENT_WRITES_MAX. The caller then
 * sets each partition's `bound` to cover the earlier writes. Returns 0 or -ENOMEM. */
int recent_init(struct recent *recent, struct shard_env *env, uint32_t capacity,
                uint32_t partitions);
void recent_fini(struct recent *recent, struct shard_env *env);

/* Notes a write that has entered the index. It does nothing if there is no ring. */
void recent_add(struct recent *recent, uint32_t collection, uint32_t partition,
                struct key_fingerprint fingerprint, uint64_t counter);
/* Finds all keys of a table that may have a counter above `after`, in any order and possibly
 * repeated. Returns their number. Returns -1 if the ring does not reach back far enough, or if more
 * than `max` writes would have to be examined. */
int recent_find(const struct recent *recent, uint32_t collection, uint32_t partition,
                uint64_t after, struct key_fingerprint *ret_fingerprints, uint32_t max);

#endif
