/* footer_merge.h: collects the entries of one index table from many footers, sorts them by
 * fingerprint and removes duplicates, as index_put_all() requires.
 *
 * For each key, the entry with the highest version is kept. Among equal versions, one with a known
 * location is preferred. */
#ifndef KHO_NODE_STORE_RECOVERY_FOOTER_MERGE_H
#define KHO_NODE_STORE_RECOVERY_FOOTER_MERGE_H

#include "node/store/index/index.h"

enum { FOOTER_MERGE_ENTRIES = 4096, FOOTER_MERGE_BITS_MAX = 11 };

struct footer_merge {
    struct shard_env *env;
    struct index_entry *entries; /* up to FOOTER_MERGE_ENTRIES, in arrival order */
    struct index_entry *sorted;
    uint16_t *ends; /* end offset of each bucket during the sort */
    uint32_t count;
};

/* Returns 0 or -ENOMEM. Call footer_merge_fini() in either case. */
int footer_merge_init(struct footer_merge *merge, struct shard_env *env);
void footer_merge_fini(struct footer_merge *merge);
/* Appends an entry for the caller to fill in. The buffer must not be full. */
static inline struct index_entry *footer_merge_next(struct footer_merge *merge)
{
    KHO_ASSERT(merge->count < FOOTER_MERGE_ENTRIES);
    return &merge->entries[merge->count++];
}
/* Sorts the buffered entries and empties the buffer. All fingerprints must have the same first
 * `prefix_bits` bits, with `prefix_bits` below 64. The result is valid until the next call. The
 * sort takes linear time unless the fingerprints were crafted to cluster. */
const struct index_entry *footer_merge_sort(struct footer_merge *merge, uint32_t prefix_bits,
                                            uint32_t *ret_count);

#endif
