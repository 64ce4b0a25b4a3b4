/* index.h: the in-memory index of one shard. For each key, it holds the newest durable version and
 * its location.
 *
 * There is one table per (collection, partition), created with its first entry. A table grows one
 * bucket at a time, so no insertion moves more than a few KiB. It is a tree keyed by fingerprint
 * bits (extendible_hash.h), so a listing runs in fingerprint order and a cursor stays valid while
 * the table grows. The leaves are buckets of up to 64 entries of INDEX_ENTRY_BYTES (bucket.h),
 * densely packed in slabs (slab.h).
 *
 * A record takes 31 to 32 bytes in total: fingerprint 9, version 12 (the counter's top bit marks a
 * tombstone), location 6, value length 3, and some unused space. A value of exactly 16 MiB counts
 * as one byte shorter, on every replica alike.
 *
 * The keys of a group share 16 bits, so a group that exceeds a bucket needs a full directory of
 * 1 KiB. A table's groups share 256 such directories, so this matters only while it has few groups.
 *
 * Each table maintains a digest: the record count, the bytes (record headers and values, without
 * keys), and the sum modulo 2^128 of XXH3-128(fingerprint, version), seeded with the cluster's
 * seed. It is a sum because XOR would hide a duplicated entry. Locations and damage do not affect
 * it, so replicas with the same versions have the same digest. */
#ifndef KHO_NODE_STORE_INDEX_INDEX_H
#define KHO_NODE_STORE_INDEX_INDEX_H

#include <internal/proto/key.h>
#include <internal/proto/record.h>
#include <internal/proto/version.h>
#include <internal/proto/wire.h>

struct shard_env;
struct index;

enum {
    INDEX_ENTRY_BYTES = 29,
    INDEX_KEY_BYTES = 32,           /* what a key normally takes in total */
    INDEX_KEY_BYTES_MAX = 50,       /* the same, if every 65 keys need a full directory */
    INDEX_GROUP = 32,               /* keys per batched lookup; one bit each in the result mask */
    INDEX_VALUE_MAX = (1 << 24) - 1 /* longer values are recorded with this length */
};

/* An entry's location has 48 bits (location.h): segment slot (20), offset in the segment / 64 (22),
 * and size class of the stored block (6). */
/* The location of an entry whose value is damaged, but whose key and version are known (R2). */
#define LOCATION_UNKNOWN 0xFFFFFFFFFFFFu

/* Identifies a key in the index. */
struct index_key {
    uint32_t collection, partition;
    struct key_fingerprint fingerprint;
};

struct index_entry {
    struct key_fingerprint fingerprint;
    struct version version;
    bool tombstone;
    bool shadows; /* it is a tombstone, and the index has been given an older version of its key */
    uint64_t location;
    uint32_t value_bytes; /* uncompressed length */
};

/* Returns an upper bound on the length of the entry's record, without the key. */
static inline uint32_t index_record_len(const struct index_entry *entry)
{
    return KHO_RECORD_HEADER + entry->value_bytes + (entry->value_bytes == INDEX_VALUE_MAX);
}

struct index_digest {
    uint64_t count;
    uint64_t tombstones;
    uint64_t bytes;
    uint64_t sum_low, sum_high;
};

/* Creates an index that allocates from the shard's memory budget. `seed` is the cluster's seed,
 * used for digests. Returns 0 or -ENOMEM. */
int index_create(struct shard_env *env, uint32_t partitions, uint64_t seed,
                 struct index **ret_index);
void index_destroy(struct index *index);

bool index_get(const struct index *index, uint32_t collection, uint32_t partition,
               struct key_fingerprint fingerprint, struct index_entry *ret_entry);
/* Looks up a batch of at most INDEX_GROUP keys. Bit i of the result is set if keys[i] was found,
 * and ret_entries[i] is then its entry. A key with an invalid partition is not found. One lookup
 * has four CPU cache misses (table, directory slot, hash bytes, entry) of about 150 ns each.
 * Batching lets the misses of different keys overlap. */
uint32_t index_get_group(const struct index *index, const struct index_key *keys, uint32_t count,
                         struct index_entry *ret_entries);
/* Prefetches what index_get() will touch for these keys. This is for callers that look the keys up
 * later, when the index may have changed. */
void index_prefetch(const struct index *index, const struct index_key *keys, uint32_t count);
/* Prefetches what index_put_if_newer() will touch, including the whole bucket if it is full and a
 * new key would cause it to be reallocated. */
void index_prefetch_puts(const struct index *index, const struct index_key *keys, uint32_t count);
/* Returns an upper bound on the version counters in a table, or 0 if there is no such table. The
 * bound may come from a removed entry. The call reads no bucket. */
uint64_t index_counter_bound(const struct index *index, uint32_t collection, uint32_t partition);
/* Prefetches what index_counter_bound() reads, and the fields of the table that a put changes. */
void index_prefetch_table(const struct index *index, uint32_t collection, uint32_t partition);
/* Returns true if `entry` should replace the key's existing entry `old`. That is so if its version
 * is higher, or if the versions are equal and its value is readable (its location is not
 * LOCATION_UNKNOWN). */
static inline bool index_replaces(const struct index_entry *entry, const struct index_entry *old)
{
    int order = version_compare(entry->version, old->version);
    return order > 0 || (order == 0 && entry->location != LOCATION_UNKNOWN);
}
/* Returns the one of two entries of a key that the index keeps, with `shadows` up to date. */
static inline struct index_entry index_merge(const struct index_entry *entry,
                                             const struct index_entry *old)
{
    struct index_entry kept = index_replaces(entry, old) ? *entry : *old;
    kept.shadows = kept.tombstone && (entry->shadows || old->shadows ||
                                      version_compare(entry->version, old->version) != 0);
    return kept;
}
/* Inserts an entry, or replaces the key's existing entry if index_replaces() allows it, with one
 * lookup. Returns 1 if the entry was stored, and 0 if the existing one was kept. *ret_existed tells
 * whether the key already had an entry, and if so, *ret_old is that entry. Returns KHO_EFULL if the
 * key is new and the memory limit is reached; replacing never fails. */
int index_put_if_newer(struct index *index, uint32_t collection, uint32_t partition,
                       const struct index_entry *entry, bool *ret_existed,
                       struct index_entry *ret_old);
/* Does the same as index_put_if_newer() for many entries of one table, whose fingerprints must be
 * distinct and sorted. All entries of a bucket are added together, so that the bucket grows once
 * and can be prefetched early. Returns 0, or KHO_EFULL if only some entries were stored. */
int index_put_all(struct index *index, uint32_t collection, uint32_t partition,
                  const struct index_entry *entries, uint32_t count);
/* Reserves memory for `count` new entries, so that inserting them stays within the budget. Returns
 * 0 or KHO_EFULL. The store reserves before it accepts a write, and calls index_unreserve() when
 * the write is applied. */
int index_reserve(struct index *index, uint32_t count);
void index_unreserve(struct index *index, uint32_t count);
/* Removes an entry. Returns true if it existed. */
bool index_remove(struct index *index, uint32_t collection, uint32_t partition,
                  struct key_fingerprint fingerprint);
/* Changes the location of an entry, but not its version or the digest. Returns false if there is no
 * such entry. */
bool index_set_location(struct index *index, uint32_t collection, uint32_t partition,
                        struct key_fingerprint fingerprint, uint64_t location);
/* Drops all tables of a partition, because the node is no longer its replica (R5). */
void index_drop_partition(struct index *index, uint32_t partition);
/* Drops all tables of a deleted collection. */
void index_drop_collection(struct index *index, uint32_t collection);
/* Finds the first entry at or after `from`. Returns false if there is none. */
bool index_next(const struct index *index, uint32_t collection, uint32_t partition,
                struct key_fingerprint from, struct index_entry *ret_entry);
/* Returns a table's digest. If there is no such table, it writes zeros and returns false. */
bool index_digest(const struct index *index, uint32_t collection, uint32_t partition,
                  struct index_digest *ret_digest);
/* Lists, in ascending order, the ids of the collections that have entries in the partition, or in
 * any partition for KHO_ALL. Writes at most `max` ids, and returns the total number. */
uint32_t index_collections(const struct index *index, uint32_t partition, uint32_t *ret_ids,
                           uint32_t max);
/* Calls `each` for every entry of a collection (or KHO_ALL) in a partition (or KHO_ALL). If the
 * callback returns true, the index stores the new value of `entry->location`. */
void index_scan(struct index *index, uint32_t collection, uint32_t partition,
                bool (*each)(void *arg, uint32_t collection, uint32_t partition,
                             struct index_entry *entry),
                void *arg);
/* index_tombstones() iterates over a table's tombstones, one bucket per call. It examines the
 * bucket that contains *from, and writes the tombstones with a version counter at or below
 * `counter` to `ret_entries`, unordered. Their number, *ret_count, is at most INDEX_BUCKET_MAX.
 * Start with *from set to zero; each call advances it to the next bucket. The call that examines
 * the last bucket returns false, but its entries are still valid. */
enum { INDEX_BUCKET_MAX = 64 };
bool index_tombstones(const struct index *index, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct key_fingerprint *from,
                      struct index_entry *ret_entries, uint32_t *ret_count);
/* Works like index_tombstones(), for all entries at or after *from whose counter is above
 * `counter`. It reads no bucket of a table that has never had such a counter. */
bool index_newer(const struct index *index, uint32_t collection, uint32_t partition,
                 uint64_t counter, struct key_fingerprint *from, struct index_entry *ret_entries,
                 uint32_t *ret_count);
/* Returns the size of a collection's record headers and values, excluding tombstones. */
uint64_t index_collection_bytes(const struct index *index, uint32_t collection);
uint64_t index_collection_tombstones(const struct index *index, uint32_t collection);
/* Returns the sum of the digests of all tables. */
void index_totals(const struct index *index, struct index_digest *ret_totals);
uint64_t index_memory(const struct index *index);
/* Estimates the memory of each further key from the present ones. A small index gives
 * INDEX_KEY_BYTES, because its fixed costs would distort the mean. */
uint64_t index_key_bytes(const struct index *index);

#endif
