/* load_queue.h: holds the entries that recovery has found, and inserts them into the index in bulk.
 *
 * The log has its records in the order of writing. If they entered a large index in that order,
 * each would miss the CPU's caches and often move its bucket. The queue therefore collects as many
 * entries as fit into the part of the memory budget that the index does not use yet. It then
 * inserts them table by table in fingerprint order, so that each bucket is built once. The time per
 * entry then hardly depends on the size of the index.
 *
 * The result is the same as that of calling index_put_if_newer() for each entry in turn. The queue
 * releases its memory as fast as the index grows, and works without any memory if it has to. */
#ifndef KHO_NODE_STORE_RECOVERY_LOAD_QUEUE_H
#define KHO_NODE_STORE_RECOVERY_LOAD_QUEUE_H

#include "node/store/recovery/entry_sort.h"
#include "node/store/state/state.h"

enum { LOAD_DIGIT_BITS = 6, LOAD_LISTS = 1 << LOAD_DIGIT_BITS };

/* Entries in the order of their arrival, in a chain of chunks. */
struct load_list {
    struct load_chunk *first, *last;
    uint32_t free; /* unused entries at the end of the last chunk */
    uint32_t chunks;
    uint64_t first_key; /* the sort key of the first entry */
    uint64_t differing; /* the bits in which any entry's sort key differs from `first_key` */
};

/* One level of the radix sort. An entry's list is given by its sort key's digit at bit `shift`. */
struct load_level {
    uint32_t shift;
    struct load_list lists[LOAD_LISTS];
};

struct load_queue {
    struct store_state *shared;
    struct load_level top;
    uint32_t next_list; /* the list of `top` that is flushed next */
    struct entry_sort sort;
    uint32_t chunk_entries;
    uint64_t bytes; /* memory that all chunks take */
    /* The queue's size limit is `bytes_max`. It drops to `bytes_allowed` while the shard's memory
     * use is above `memory_allowed`. */
    uint64_t bytes_max, bytes_allowed, memory_allowed;
};

/* Initialises an empty queue. Returns 0 or -ENOMEM. Call load_queue_fini() in either case. */
int load_queue_init(struct load_queue *queue, struct store_state *shared);
/* Discards the entries that are still queued. */
void load_queue_fini(struct load_queue *queue);
/* Computes the queue's limits from the map's size. Call it before the first entry is added. */
void load_queue_start(struct load_queue *queue);
/* Adds an entry, whose partition must exist in the map. If memory is short, some earlier entries
 * are inserted into the index first. Returns 0, or KHO_EFULL if the index is full. */
int load_queue_add(struct load_queue *queue, uint32_t collection, uint32_t partition,
                   const struct index_entry *entry);
/* Inserts a part of the queued entries into the index, which takes a fraction of a second. Returns
 * 1 if entries remain, 0 if the queue is empty, or KHO_EFULL if the index is full. */
int load_queue_flush(struct load_queue *queue);

#endif
