/* index_load.h: the rules for inserting records into the index at startup, from blocks or from
 * footers.
 *
 * The highest version of a key wins. Among equal versions, a readable one wins. A record in a block
 * that is known to be damaged gets a version but no value (R2). A record is discarded if:
 * - it was accepted before this node last became a replica of its partition (R5)
 * - this node is no longer a replica of its partition (R5)
 * - its collection has been dropped */
#ifndef KHO_NODE_STORE_RECOVERY_INDEX_LOAD_H
#define KHO_NODE_STORE_RECOVERY_INDEX_LOAD_H

#include "node/store/recovery/load_queue.h"

struct index_load {
    struct store_state *shared;
    uint64_t *replica_since; /* per partition: the epoch since which this node is a replica */
    uint32_t collection;     /* the collection last looked up in the map, or 0 */
    bool collection_exists;  /* `collection` exists in the map */
    struct index_load_damage *damages; /* known damage in the segment, sorted by offset */
    uint32_t damage_count, damage_capacity;
    struct load_queue queue; /* the records that have yet to enter the index */
    uint64_t epoch;          /* highest epoch under which any record was accepted */
};

/* Initialises the loader. Returns 0 or -ENOMEM. Call index_load_fini() in either case. */
int index_load_init(struct index_load *loader, struct store_state *shared);
void index_load_fini(struct index_load *loader);
/* Computes `replica_since`. Call it once the map has been loaded. */
void index_load_start(struct index_load *loader);
/* Collects the known damaged ranges of a segment. Call it before loading that segment's records.
 * Returns 0 or -ENOMEM. */
int index_load_segment(struct index_load *loader, const struct segment *segment);
/* Returns true if the block at `offset` of the segment is known to be damaged. */
bool index_load_damaged(const struct index_load *loader, uint64_t offset);
/* Returns true if the whole range from the start of the segment to `end` is known to be damaged. */
bool index_load_damaged_up_to(const struct index_load *loader, uint64_t end);
/* Queues a record for insertion into the index. `epoch` is the map epoch in which it was accepted.
 * Its partition must exist in the map. Returns 0 or KHO_EFULL. */
int index_load_record(struct index_load *loader, uint32_t collection, uint32_t partition,
                      const struct index_entry *entry, uint64_t epoch);

#endif
