/* bucket.h: a bucket holds up to 64 entries of one table whose fingerprints share a prefix.
 *
 * A bucket is one slab object (slab.h), so that a lookup normally touches one page:
 *
 *      0   4 owner       the directory or table that refers to it (extendible_hash.h)
 *      4   1 count       entries; a directory has OBJECT_DIRECTORY here, which exceeds any count
 *      5   1 depth       length of the shared prefix in bits, 0 to 66
 *      6   1 top         the first 8 bits of the lowest fingerprint that belongs here
 *      7   1 capacity    n, in entries; a result of bucket_capacity()
 *      8   n hash bytes  one per entry, in the same order; 0 after the last entry
 *    8+n 29n entries     INDEX_ENTRY_BYTES each
 *
 * An entry's hash byte is the 8 bits of its fingerprint that follow the prefix. A lookup compares
 * all hash bytes at once, and then rarely has to examine more than one entry. An entry stores only
 * the lower 64 of the fingerprint's 72 bits, because the first 8 follow from `top` and the hash
 * byte:
 *
 *      0   8 fingerprint without its first 8 bits
 *      8   8 counter     of the version; bit 63 marks a tombstone
 *     16   4 writer
 *     20   6 location
 *     26   3 value length; a tombstone has none, and stores `shadows` here
 *
 * Entries are stored in insertion order, so adding one moves no other. Fingerprint order is
 * computed on demand. A full bucket moves to an object with two to four more slots, depending on
 * its size. That leaves 0.8 bytes unused per entry, and copies about 400 bytes per insertion.
 * Larger steps would copy less and waste more. */
#ifndef KHO_NODE_STORE_INDEX_BUCKET_H
#define KHO_NODE_STORE_INDEX_BUCKET_H

#include "node/store/index/index.h"
#include "node/store/index/slab.h"

enum {
    OBJECT_KIND = 4, /* offset of the byte that distinguishes buckets from directories */
    OBJECT_DIRECTORY = 0x80,
    BUCKET_COUNT = OBJECT_KIND,
    BUCKET_DEPTH = 5,
    BUCKET_TOP = 6,
    BUCKET_CAPACITY = 7,
    BUCKET_HASH_BYTES = 8,
    BUCKET_ENTRIES_MAX = 64,
    BUCKET_DEPTH_MAX = 66,
    BUCKET_POOLS = 25 /* slab pools 0 to 24 hold buckets, one pool per capacity */
};

/* Returns the capacity of the buckets in a pool. Capacities increase in steps of 2 up to 24, of 3
 * up to 48, and then of 4. */
static inline uint32_t bucket_capacity(uint32_t pool)
{
    return pool <= 12 ? 2 * pool : pool <= 20 ? 3 * pool - 12 : 4 * pool - 32;
}

static inline uint32_t bucket_size(uint32_t capacity)
{
    return (uint32_t)kho_round_up(BUCKET_HASH_BYTES + capacity * (1 + INDEX_ENTRY_BYTES),
                                  SLAB_UNIT);
}

/* Returns the 8 bits of a fingerprint that start at bit `from`, counted from the highest bit. Bits
 * past the end are 0. */
static inline uint8_t fingerprint_bits(struct key_fingerprint fingerprint, uint32_t from)
{
    if (from <= 56)
        return (uint8_t)(fingerprint.high >> (56 - from));
    return (uint8_t)((fingerprint.high << 8 | fingerprint.low) << (from - 8) >> 56);
}

static inline uint32_t bucket_count(const uint8_t *bucket)
{
    return bucket[BUCKET_COUNT];
}

/* Creates an empty bucket that can hold at least `entries`. `owner`, `depth` and `top` are the
 * header fields described above. Returns the null reference 0 if there is no memory. */
slab_ref bucket_create(struct slab_allocator *allocator, slab_ref owner, uint32_t depth,
                       uint8_t top, uint32_t entries);
void bucket_destroy(struct slab_allocator *allocator, slab_ref ref);

/* Returns the index of the entry with this fingerprint, or the bucket's count if there is none. The
 * fingerprint must have the bucket's prefix. */
uint32_t bucket_find(const uint8_t *bucket, struct key_fingerprint fingerprint);
/* These two functions split bucket_find() into two steps, so that the caller can prefetch the entry
 * in between. bucket_matches() returns a mask in which bit i is set if entry i has the
 * fingerprint's hash byte. bucket_find_among() then compares only those entries. */
uint64_t bucket_matches(const uint8_t *bucket, struct key_fingerprint fingerprint);
uint32_t bucket_find_among(const uint8_t *bucket, struct key_fingerprint fingerprint,
                           uint64_t matches);
/* Returns the index of the entry with the lowest fingerprint at or above `from`, or the bucket's
 * count if there is none. `from` must have the bucket's prefix. */
uint32_t bucket_next(const uint8_t *bucket, struct key_fingerprint from);
void bucket_get(const uint8_t *bucket, uint32_t i, struct index_entry *ret_entry);
/* Replaces entry i with one that has the same fingerprint. */
void bucket_set(uint8_t *bucket, uint32_t i, const struct index_entry *entry);
void bucket_set_location(uint8_t *bucket, uint32_t i, uint64_t location);
/* These two functions prefetch what bucket_find() reads: first the hash bytes, and once those are
 * cached, the first matching entry. */
void bucket_prefetch_hash_bytes(const uint8_t *bucket);
void bucket_prefetch_match(const uint8_t *bucket, uint64_t matches);
/* Prefetches what an insertion touches: the next free slot, or the whole bucket if it is full. The
 * bucket's header should already be cached. */
void bucket_prefetch_growth(const struct slab_allocator *allocator, slab_ref ref);
void bucket_prefetch_whole(const uint8_t *bucket);

/* Adds a new entry to a bucket that has fewer than BUCKET_ENTRIES_MAX. The bucket may be
 * reallocated at a larger size, in which case the allocator's `moved` callback updates the
 * references to it (slab.h). Returns 0, or KHO_EFULL without changing anything if there is no
 * memory. */
int bucket_add(struct slab_allocator *allocator, slab_ref ref, const struct index_entry *entry);
/* Removes entry i. The last entry takes its index. The bucket may be reallocated at a smaller size,
 * which invalidates `ref`. */
void bucket_remove(struct slab_allocator *allocator, slab_ref ref, uint32_t i);
/* Ensures that the bucket can hold `entries` entries, at most BUCKET_ENTRIES_MAX. If the bucket
 * moves, *ref is updated. Returns 0, or KHO_EFULL without changing anything if there is no
 * memory. */
int bucket_reserve(struct slab_allocator *allocator, slab_ref *ref, uint32_t entries);
/* Adds a new entry to a bucket that has spare capacity. */
void bucket_append(uint8_t *bucket, const struct index_entry *entry);
/* Splits a bucket in two by the next fingerprint bit, and destroys it. The halves keep its owner,
 * which the caller must update. Half i gets capacity for extra_capacity[i] additional entries, up
 * to BUCKET_ENTRIES_MAX. Returns 0, or KHO_EFULL without changing anything if there is no memory.
 */
int bucket_split(struct slab_allocator *allocator, slab_ref ref, const uint32_t extra_capacity[2],
                 slab_ref ret_halves[2]);

#endif
