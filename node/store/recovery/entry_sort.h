/* entry_sort.h: sorts a few thousand entries of one index table by fingerprint and removes
 * duplicates, as index_put_all() requires.
 *
 * For each key, the entry with the highest version is kept. Among equal versions, one with a known
 * location is preferred. */
#ifndef KHO_NODE_STORE_RECOVERY_ENTRY_SORT_H
#define KHO_NODE_STORE_RECOVERY_ENTRY_SORT_H

#include "node/store/index/index.h"

enum { ENTRY_SORT_ENTRIES = 4096, ENTRY_SORT_BITS_MAX = 11 };

struct entry_sort {
    struct shard_env *env;
    struct index_entry *entries; /* up to ENTRY_SORT_ENTRIES, in arrival order */
    struct index_entry *sorted;
    uint16_t *ends; /* end offset of each bucket during the sort */
    uint32_t count;
};

/* Allocates the buffers. Returns 0 or -ENOMEM. Call entry_sort_fini() in either case. */
int entry_sort_init(struct entry_sort *sort, struct shard_env *env);
void entry_sort_fini(struct entry_sort *sort);
/* Appends an entry for the caller to fill in. The buffer must not be full. */
static inline struct index_entry *entry_sort_next(struct entry_sort *sort)
{
    KHO_ASSERT(sort->count < ENTRY_SORT_ENTRIES);
    return &sort->entries[sort->count++];
}
/* Sorts the buffered entries and empties the buffer. All fingerprints must have the same first
 * `prefix_bits` bits, with `prefix_bits` below 64. The result is valid until the next call. The
 * sort takes linear time unless the fingerprints were crafted to cluster. */
const struct index_entry *entry_sort_run(struct entry_sort *sort, uint32_t prefix_bits,
                                         uint32_t *ret_count);

#endif
