/* extendible_hash.h: stores the entries of one table as a tree of directories with buckets
 * (bucket.h) as leaves, keyed by fingerprint bits.
 *
 * A small table is a single bucket. A full bucket is split in two by the next bit of the
 * fingerprint. A directory selects the bucket: it has 2^n slots, indexed by the n bits that follow
 * the directory's own prefix. The directory is said to resolve those bits. If a bucket's prefix
 * ends before the last of them, several consecutive slots refer to that bucket. (Fagin, Nievergelt,
 * Pippenger, Strong, "Extendible hashing", 1979.)
 *
 * A directory grows by doubling, up to 256 references. A bucket that needs more bits gets a new
 * directory below that one. As a result, no growth step copies more than a few KiB, a lookup takes
 * few steps at any table size, and deliberately colliding fingerprints cost memory only in
 * proportion to their number. Buckets are in fingerprint order, which is the order of listings.
 *
 * A directory is a slab object:
 *
 *      0   4 owner     see below
 *      4   1 kind      OBJECT_DIRECTORY
 *      5   1 bits      n, 1 to 8
 *      6   1 base      length of the directory's prefix in bits
 *      7   1 0
 *      8 4*2^n         references; the top bit marks a reference to a directory
 *
 * The owner of a bucket or directory is its parent directory or, if the top bit is set, the number
 * of its table. Empty buckets are not merged. Each takes 8 bytes, and is freed with its table. */
#ifndef KHO_NODE_STORE_INDEX_EXTENDIBLE_HASH_H
#define KHO_NODE_STORE_INDEX_EXTENDIBLE_HASH_H

#include "node/store/index/bucket.h"

enum {
    DIRECTORY_BITS = 5,
    DIRECTORY_BASE = 6,
    DIRECTORY_SLOTS = 8,
    DIRECTORY_BITS_MAX = 8,
    EXTENDIBLE_HASH_POOLS = BUCKET_POOLS + DIRECTORY_BITS_MAX
};
/* This bit is set in an object's owner field if the other bits are the number of a table. */
#define EXTENDIBLE_HASH_TABLE (1u << 31)
/* Set in a reference if it points to a directory. */
#define EXTENDIBLE_HASH_DIRECTORY (1u << 31)

/* Writes the object size of each of the EXTENDIBLE_HASH_POOLS pools to `ret_sizes`
 * (slab_init()). */
void extendible_hash_sizes(uint32_t *ret_sizes);

/* The root of a table's tree. Growth and extendible_hash_moved() update it. */
struct extendible_hash {
    slab_ref root; /* 0 if the table is empty */
    /* A copy of the root directory's `bits`, so that a lookup need not read its header. */
    uint32_t bits;
};

/* Returns the root directory's slot for a fingerprint, or NULL if the root is a bucket or the tree
 * is empty. */
static inline const uint8_t *extendible_hash_slot(const struct slab_allocator *allocator,
                                                  const struct extendible_hash *tree,
                                                  struct key_fingerprint fingerprint)
{
    if ((tree->root & EXTENDIBLE_HASH_DIRECTORY) == 0)
        return NULL;
    return slab_object(allocator, tree->root & ~EXTENDIBLE_HASH_DIRECTORY) + DIRECTORY_SLOTS +
           4 * (size_t)(fingerprint.high >> (64 - tree->bits));
}

/* Prefetches the root directory's slot for a fingerprint. It avoids prefetching NULL, which would
 * walk the page tables each time. */
static inline void extendible_hash_prefetch(const struct slab_allocator *allocator,
                                            const struct extendible_hash *tree,
                                            struct key_fingerprint fingerprint)
{
    if ((tree->root & EXTENDIBLE_HASH_DIRECTORY) != 0)
        kho_prefetch(extendible_hash_slot(allocator, tree, fingerprint));
}

/* The first step of extendible_hash_bucket(): follows the root directory only. The result is the
 * fingerprint's bucket or, in a large table, a second-level directory, which is prefetched. */
static inline slab_ref extendible_hash_enter(const struct slab_allocator *allocator,
                                             const struct extendible_hash *tree,
                                             struct key_fingerprint fingerprint)
{
    const uint8_t *slot = extendible_hash_slot(allocator, tree, fingerprint);
    slab_ref ref = slot != NULL ? kho_load32(slot) : tree->root;
    if ((ref & EXTENDIBLE_HASH_DIRECTORY) != 0)
        kho_prefetch(slab_object(allocator, ref & ~EXTENDIBLE_HASH_DIRECTORY) + DIRECTORY_SLOTS);
    return ref;
}

/* Follows directories from `ref`, a result of extendible_hash_enter(), and returns the bucket. */
static inline slab_ref extendible_hash_descend(const struct slab_allocator *allocator, slab_ref ref,
                                               struct key_fingerprint fingerprint)
{
    while ((ref & EXTENDIBLE_HASH_DIRECTORY) != 0) {
        const uint8_t *directory = slab_object(allocator, ref & ~EXTENDIBLE_HASH_DIRECTORY);
        uint32_t at = fingerprint_bits(fingerprint, directory[DIRECTORY_BASE]) >>
                      (8 - directory[DIRECTORY_BITS]);
        ref = kho_load32(directory + DIRECTORY_SLOTS + 4 * (size_t)at);
    }
    return ref;
}

/* Returns the bucket for a fingerprint, without reading the bucket. */
static inline slab_ref extendible_hash_bucket(const struct slab_allocator *allocator,
                                              const struct extendible_hash *tree,
                                              struct key_fingerprint fingerprint)
{
    return extendible_hash_descend(allocator, extendible_hash_enter(allocator, tree, fingerprint),
                                   fingerprint);
}

/* Gives an empty tree its first bucket. `table` becomes the bucket's owner: the table's number with
 * EXTENDIBLE_HASH_TABLE set. Returns 0, or KHO_EFULL without changing anything if there is no
 * memory. */
int extendible_hash_create(struct slab_allocator *allocator, struct extendible_hash *tree,
                           slab_ref table);
/* Adds a new entry. `bucket` is the bucket for its fingerprint. Returns 0, or KHO_EFULL if there is
 * no memory; the tree then holds the same entries as before. */
int extendible_hash_add(struct slab_allocator *allocator, struct extendible_hash *tree,
                        slab_ref bucket, const struct index_entry *entry);
/* Splits a bucket whose depth is below BUCKET_DEPTH_MAX. extra_capacity[i] is the spare capacity
 * that half i should get. Returns the same codes as extendible_hash_add(). */
int extendible_hash_split(struct slab_allocator *allocator, struct extendible_hash *tree,
                          slab_ref bucket, const uint32_t extra_capacity[2]);
/* Frees all buckets and directories. */
void extendible_hash_clear(struct slab_allocator *allocator, struct extendible_hash *tree);
/* Finds the first entry at or after `from`. Returns false if there is none. */
bool extendible_hash_next(const struct slab_allocator *allocator,
                          const struct extendible_hash *tree, struct key_fingerprint from,
                          struct index_entry *ret_entry);
/* Computes the first fingerprint after a bucket's range. `fingerprint` is any value in that range.
 * Returns false if this is the last bucket. */
bool extendible_hash_after(const uint8_t *bucket, struct key_fingerprint fingerprint,
                           struct key_fingerprint *ret_fingerprint);
/* Updates the parent and the children of a bucket or directory that was copied from the slab object
 * `from` to the slab object `to`. If the object is the root of a table, `tree` is that table's
 * tree. Otherwise `tree` is NULL. */
void extendible_hash_moved(const struct slab_allocator *allocator, struct extendible_hash *tree,
                           slab_ref from, slab_ref to);

#endif
