/* recluster.h: a buffer that sorts the records copied by compaction by partition.
 *
 * The log holds records in write order, so each record of a partition tends to be in a different
 * block. Listing and repair read by partition. Compaction therefore buffers tens of thousands of
 * records here, and writes them in partition order. A block then holds records of only one or two
 * partitions.
 *
 * Call recluster_add() until it returns false. Then alternate recluster_peek() and recluster_pop()
 * until recluster_peek() returns NULL. */
#ifndef KHO_NODE_STORE_MAINTENANCE_RECLUSTER_H
#define KHO_NODE_STORE_MAINTENANCE_RECLUSTER_H

#include "node/store/log/commit.h"

struct recluster_item {
    uint32_t next; /* index + 1 of the next item in the partition, or 0 */
    uint32_t collection;
    uint32_t offset, size; /* the record's bytes in `raw` */
    struct record_copy copy;
};

struct recluster {
    struct shard_env *env;
    uint8_t *memory; /* NULL if allocation failed; nothing can be added then */
    size_t bytes;
    uint32_t partitions;
    uint32_t *heads; /* per partition: index + 1 of the item added last, or 0 */
    struct recluster_item *items;
    uint8_t *raw;
    uint32_t items_max, raw_max;
    uint32_t count, used; /* number of items; bytes used in `raw` */
    uint32_t partition;   /* all lower partitions have no items left */
};

/* Returns the bytes that recluster_init() allocates if memory is plentiful: about a sixteenth of
 * the shard's memory. */
size_t recluster_memory(const struct shard_env *env, uint32_t partitions);
/* Allocates the buffer. If memory is short, the buffer is smaller, or `memory` stays NULL. */
void recluster_init(struct recluster *recluster, struct shard_env *env, uint32_t partitions);
/* Frees the buffer. A zeroed struct is allowed. */
void recluster_fini(struct recluster *recluster);
/* Copies a record into the buffer. Returns false if the buffer is full. */
bool recluster_add(struct recluster *recluster, uint32_t collection, const uint8_t *bytes,
                   uint32_t size, const struct record_copy *copy);
/* Returns the next item in partition order, and its bytes. Both are valid until the next
 * recluster_add(). If no item is left, resets the buffer and returns NULL. */
const struct recluster_item *recluster_peek(struct recluster *recluster, const uint8_t **ret_bytes);
/* Removes the item that recluster_peek() returned. */
void recluster_pop(struct recluster *recluster);

#endif
