/* summary.h: the summary of a segment says which collections the segment holds, and where.
 *
 * The list of collections is durable, and an erasure relies on it (R14). The log adds a collection
 * before it starts to write one of its records, and nothing removes it. The list therefore covers
 * dead records and failed writes too. A new segment starts with an empty list even if its file is
 * reused, because that file is durably zeroed first (prealloc.h).
 *
 * The manifest stores the list as SUMMARY_ENTRIES ids of 4 bytes each. Unused ones are 0. If a
 * segment has more collections than fit, the last id is KHO_ALL, and stands for all others.
 *
 * The other fields are rebuilt from the index at startup, and only save work. A segment is divided
 * into *regions* of SUMMARY_REGION bytes. Each collection has a bitmap of the regions in which it
 * has had a live record, so that a scan can skip the rest. */
#ifndef KHO_NODE_STORE_FORMAT_SUMMARY_H
#define KHO_NODE_STORE_FORMAT_SUMMARY_H

#include <internal/proto/wire.h>

struct shard_env;

enum { SUMMARY_ENTRIES = 16, SUMMARY_REGION = 8 << 10 };

struct summary_entry {
    uint32_t collection;
    uint32_t regions_bytes;      /* size of `regions` */
    uint64_t live_logical_bytes; /* see usage.h */
    uint64_t written_ns;         /* when a client last wrote the collection here, or 0 */
    uint8_t *regions; /* one bit per region; NULL if there was no memory, and then all count */
};

struct summary {
    uint32_t count;
    struct summary_entry entries[SUMMARY_ENTRIES];
};

/* Frees the bitmaps. */
void summary_fini(struct summary *summary, struct shard_env *env);
/* Returns the entry that stands for a collection, and adds it if there is none. */
struct summary_entry *summary_add(struct summary *summary, uint32_t collection);
/* Counts a live record of `logical_bytes`, which is in the block at `location` (location.h) of a
 * segment of `size` bytes. */
void summary_entry_add_live(struct summary_entry *entry, struct shard_env *env, uint64_t size,
                            uint64_t location, uint64_t logical_bytes);
/* Returns true if the segment may have a live record of the collection, or any for KHO_ALL. */
bool summary_has_live(const struct summary *summary, uint32_t collection);
/* Finds the next range within [from, end) that a reader of the collection (or of KHO_ALL) must
 * read. Returns its start, or `end` if there is none, and sets *ret_end. To save reads, up to a
 * quarter of the range may consist of regions without such records. */
uint64_t summary_next_range(const struct summary *summary, uint32_t collection, uint64_t from,
                            uint64_t end, uint64_t *ret_end);

#endif
