/* regroup.h: records on their way to another place, given back partition by partition.
 *
 * A log has records in the order in which they were written, so the records of one partition lie in
 * as many blocks as there are of them. Listing and repair read by partition. What compaction copies
 * is therefore gathered here, some ten thousands of records at a time, and leaves in the order of
 * partitions: a block then holds records of one or two of them.
 *
 *     regroup_add() … until it says false, then regroup_first(), regroup_pass() … until NULL */
#ifndef KHO_NODE_REGROUP_H
#define KHO_NODE_REGROUP_H

#include "node/store/log/log.h"

struct regroup_item {
    uint32_t next; /* of the same partition: its number + 1, 0: none */
    uint32_t collection;
    uint32_t offset, size; /* of its bytes in `raw` */
    struct log_copy copy;
};

struct regroup {
    struct shard_world *world;
    uint8_t *memory; /* NULL: none was to be had, and nothing can be added */
    size_t bytes;
    uint32_t partitions;
    uint32_t *heads; /* a partition: the last that was added, its number + 1 */
    struct regroup_item *items;
    uint8_t *raw;
    uint32_t items_max, raw_max;
    uint32_t count, used; /* of items, of raw */
    uint32_t partition;   /* the first that has items left */
};

/* What regroup_init() takes where there is enough: about a sixteenth of the shard's memory. */
size_t regroup_memory(const struct shard_world *world, uint32_t partitions);
/* Takes memory, and less, down to none, where that is short. */
void regroup_init(struct regroup *regroup, struct shard_world *world, uint32_t partitions);
/* Takes a zeroed struct, too. */
void regroup_fini(struct regroup *regroup);
/* Copies a record's bytes. False: it is full. */
bool regroup_add(struct regroup *regroup, uint32_t collection, const uint8_t *bytes, uint32_t size,
                 const struct log_copy *copy);
/* The first of those that are left, and its bytes: good until the next is added. NULL: none is, and
 * there is room for all again. */
const struct regroup_item *regroup_first(struct regroup *regroup, const uint8_t **ret_bytes);
/* Takes that one away. */
void regroup_pass(struct regroup *regroup);

#endif
