/* extendible_hash.c: grows directories, splits buckets, and updates references when slab objects
 * move.
 *
 * An entry is normally just added to its bucket. A full bucket is split first. For that, its parent
 * directory must resolve the bucket's next bit. If it does not, the directory doubles or gets a
 * child directory.
 *
 * Each of these steps leaves a valid tree with the same entries, so an insertion can stop after any
 * step if memory runs out. */
#include "node/store/index/extendible_hash.h"

#include <assert.h>
#include <kho/error.h>

static_assert(DIRECTORY_SLOTS % SLAB_UNIT == 0, "directories are whole units");
static_assert((int)EXTENDIBLE_HASH_POOLS <= (int)SLAB_POOLS_MAX, "the allocator has enough pools");

void extendible_hash_sizes(uint32_t *ret_sizes)
{
    for (uint32_t pool = 0; pool < BUCKET_POOLS; pool++)
        ret_sizes[pool] = bucket_size(bucket_capacity(pool));
    for (uint32_t bits = 1; bits <= DIRECTORY_BITS_MAX; bits++)
        ret_sizes[BUCKET_POOLS + bits - 1] = DIRECTORY_SLOTS + (4u << bits);
}

/* --- One directory ---------------------------------------------------------------------------- */

static slab_ref slot_get(const uint8_t *directory, uint32_t slot)
{
    return kho_load32(directory + DIRECTORY_SLOTS + 4 * (size_t)slot);
}
static void slot_set(uint8_t *directory, uint32_t slot, slab_ref ref)
{
    kho_store32(directory + DIRECTORY_SLOTS + 4 * (size_t)slot, ref);
}
static uint32_t slot_count(const uint8_t *directory)
{
    return 1u << directory[DIRECTORY_BITS];
}

/* Finds the consecutive slots that hold `ref`, and returns their number. */
static uint32_t slots_find(const uint8_t *directory, slab_ref ref, uint32_t *ret_first)
{
    uint32_t first = 0, end, count = slot_count(directory);
    while (slot_get(directory, first) != ref)
        KHO_ASSERT(++first < count);
    for (end = first + 1; end < count && slot_get(directory, end) == ref; end++)
        continue;
    *ret_first = first;
    return end - first;
}

/* Like slots_find(), for a bucket. If the bucket has an entry, no search is needed: the entry's
 * fingerprint gives one slot, and the bucket's depth gives the number of slots. */
static uint32_t slots_of_bucket(const uint8_t *directory, const uint8_t *bucket, slab_ref ref,
                                uint32_t *ret_first)
{
    uint32_t resolved_bits = (uint32_t)directory[DIRECTORY_BASE] + directory[DIRECTORY_BITS];
    struct index_entry entry;
    if (bucket_count(bucket) == 0)
        return slots_find(directory, ref, ret_first);
    bucket_get(bucket, 0, &entry);
    uint32_t slot = fingerprint_bits(entry.fingerprint, directory[DIRECTORY_BASE]) >>
                    (8 - directory[DIRECTORY_BITS]);
    uint32_t count = 1u << (resolved_bits - bucket[BUCKET_DEPTH]);
    *ret_first = slot & ~(count - 1);
    KHO_ASSERT(slot_get(directory, *ret_first) == ref);
    return count;
}

static void slots_set(uint8_t *directory, uint32_t first, uint32_t count, slab_ref to)
{
    for (uint32_t i = 0; i < count; i++)
        slot_set(directory, first + i, to);
}

static void slots_replace(uint8_t *directory, slab_ref from, slab_ref to)
{
    uint32_t first, count = slots_find(directory, from, &first);
    slots_set(directory, first, count, to);
}

/* Allocates a directory with uninitialised slots. Returns 0 if there is no memory. */
static slab_ref directory_make(struct slab_allocator *allocator, slab_ref owner, uint32_t bits,
                               uint32_t base)
{
    KHO_ASSERT(bits >= 1 && bits <= DIRECTORY_BITS_MAX);
    slab_ref ref = slab_alloc(allocator, BUCKET_POOLS + bits - 1, owner);
    if (ref == 0)
        return 0;
    uint8_t *directory = slab_object(allocator, ref);
    directory[OBJECT_KIND] = OBJECT_DIRECTORY;
    directory[DIRECTORY_BITS] = (uint8_t)bits;
    directory[DIRECTORY_BASE] = (uint8_t)base;
    directory[DIRECTORY_BASE + 1] = 0;
    return ref;
}

static void directory_free(struct slab_allocator *allocator, slab_ref ref)
{
    slab_free(allocator, ref, BUCKET_POOLS + slab_object(allocator, ref)[DIRECTORY_BITS] - 1u);
}

/* --- Moves ------------------------------------------------------------------------------------ */

/* Makes the directory the owner of all objects that it refers to. */
static void directory_adopt_children(const struct slab_allocator *allocator, slab_ref ref)
{
    const uint8_t *directory = slab_object(allocator, ref);
    for (uint32_t slot = 0; slot < slot_count(directory); slot++)
        if (slot == 0 || slot_get(directory, slot) != slot_get(directory, slot - 1))
            kho_store32(
                slab_object(allocator, slot_get(directory, slot) & ~EXTENDIBLE_HASH_DIRECTORY),
                ref);
}

void extendible_hash_moved(const struct slab_allocator *allocator, struct extendible_hash *tree,
                           slab_ref from, slab_ref to)
{
    const uint8_t *object = slab_object(allocator, to);
    slab_ref flag = object[OBJECT_KIND] == OBJECT_DIRECTORY ? EXTENDIBLE_HASH_DIRECTORY : 0;
    if (tree != NULL) {
        KHO_ASSERT(tree->root == (from | flag));
        *tree = (struct extendible_hash){.root = to | flag,
                                         .bits = flag != 0 ? object[DIRECTORY_BITS] : 0};
    } else if (flag != 0) {
        slots_replace(slab_object(allocator, slab_object_owner(object)), from | flag, to | flag);
    } else {
        uint8_t *directory = slab_object(allocator, slab_object_owner(object));
        uint32_t first, count = slots_of_bucket(directory, object, from, &first);
        slots_set(directory, first, count, to);
    }

    if (flag != 0)
        directory_adopt_children(allocator, to);
}

/* --- Growing ---------------------------------------------------------------------------------- */

/* Inserts a one-bit directory between a bucket and its owner. */
static int directory_insert(struct slab_allocator *allocator, struct extendible_hash *tree,
                            slab_ref bucket)
{
    const uint8_t *object = slab_object(allocator, bucket);
    slab_ref owner = slab_object_owner(object);
    slab_ref ref = directory_make(allocator, owner, 1, object[BUCKET_DEPTH]);
    if (ref == 0)
        return KHO_EFULL;

    uint8_t *directory = slab_object(allocator, ref);
    slot_set(directory, 0, bucket);
    slot_set(directory, 1, bucket);
    directory_adopt_children(allocator, ref);

    if ((owner & EXTENDIBLE_HASH_TABLE) != 0)
        *tree = (struct extendible_hash){.root = ref | EXTENDIBLE_HASH_DIRECTORY, .bits = 1};
    else
        slots_replace(slab_object(allocator, owner), bucket, ref | EXTENDIBLE_HASH_DIRECTORY);
    return 0;
}

/* Doubles a directory, so that it uses one more fingerprint bit to select a slot. */
static int directory_double(struct slab_allocator *allocator, slab_ref from_ref)
{
    const uint8_t *from = slab_object(allocator, from_ref);
    slab_ref to_ref = directory_make(allocator, slab_object_owner(from), from[DIRECTORY_BITS] + 1u,
                                     from[DIRECTORY_BASE]);
    if (to_ref == 0)
        return KHO_EFULL;
    uint8_t *to = slab_object(allocator, to_ref);
    for (uint32_t slot = 0; slot < slot_count(to); slot++)
        slot_set(to, slot, slot_get(from, slot / 2));
    directory_free(allocator, from_ref);
    slab_notify_moved(allocator, from_ref, to_ref);
    return 0;
}

/* Ensures that the bucket's parent is a directory with enough slots to split the bucket. */
static int directory_ensure_bit(struct slab_allocator *allocator, struct extendible_hash *tree,
                                slab_ref ref)
{
    const uint8_t *bucket = slab_object(allocator, ref);
    slab_ref owner = slab_object_owner(bucket);
    if ((owner & EXTENDIBLE_HASH_TABLE) != 0)
        return directory_insert(allocator, tree, ref);

    const uint8_t *directory = slab_object(allocator, owner);
    uint32_t resolved_bits = (uint32_t)directory[DIRECTORY_BASE] + directory[DIRECTORY_BITS];
    KHO_ASSERT(bucket[BUCKET_DEPTH] <= resolved_bits);
    if (bucket[BUCKET_DEPTH] < resolved_bits)
        return 0;
    return directory[DIRECTORY_BITS] < DIRECTORY_BITS_MAX ? directory_double(allocator, owner)
                                                          : directory_insert(allocator, tree, ref);
}

int extendible_hash_split(struct slab_allocator *allocator, struct extendible_hash *tree,
                          slab_ref ref, const uint32_t extra_capacity[2])
{
    KHO_ASSERT(slab_object(allocator, ref)[OBJECT_KIND] != OBJECT_DIRECTORY);
    slab_ref halves[2];
    int rc = directory_ensure_bit(allocator, tree, ref);
    if (rc == 0)
        rc = bucket_split(allocator, ref, extra_capacity, halves);
    if (rc != 0)
        return rc;

    uint8_t *directory =
        slab_object(allocator, slab_object_owner(slab_object(allocator, halves[0])));
    uint32_t first, count = slots_find(directory, ref, &first);
    KHO_ASSERT(count % 2 == 0);
    for (uint32_t i = 0; i < count; i++)
        slot_set(directory, first + i, halves[i >= count / 2]);
    return 0;
}

int extendible_hash_create(struct slab_allocator *allocator, struct extendible_hash *tree,
                           slab_ref table)
{
    KHO_ASSERT(tree->root == 0 && (table & EXTENDIBLE_HASH_TABLE) != 0);
    *tree = (struct extendible_hash){.root = bucket_create(allocator, table, 0, 0, 0)};
    return tree->root != 0 ? 0 : KHO_EFULL;
}

int extendible_hash_add(struct slab_allocator *allocator, struct extendible_hash *tree,
                        slab_ref bucket, const struct index_entry *entry)
{
    static const uint32_t no_extra_capacity[2];

    /* One split may not be enough, because all entries can land in the same half. */
    while (bucket_count(slab_object(allocator, bucket)) == BUCKET_ENTRIES_MAX) {
        int rc = extendible_hash_split(allocator, tree, bucket, no_extra_capacity);
        if (rc != 0)
            return rc;
        bucket = extendible_hash_bucket(allocator, tree, entry->fingerprint);
    }
    return bucket_add(allocator, bucket, entry);
}

/* --- Iteration -------------------------------------------------------------------------------- */

bool extendible_hash_after(const uint8_t *bucket, struct key_fingerprint fingerprint,
                           struct key_fingerprint *ret_fingerprint)
{
    uint32_t depth = bucket[BUCKET_DEPTH];
    if (depth == 0)
        return false;

    /* Add one at the lowest bit of the bucket's prefix, and clear the bits below it. A fingerprint
     * has 72 bits, so a prefix of over 64 ends in `low`, and the sum may carry into `high`. */
    if (depth > 64) {
        uint8_t step = (uint8_t)(1u << (72 - depth));
        *ret_fingerprint = (struct key_fingerprint){
            .high = fingerprint.high, .low = (uint8_t)((fingerprint.low & -step) + step)};
        ret_fingerprint->high += ret_fingerprint->low == 0;
    } else {
        uint64_t step = UINT64_C(1) << (64 - depth);
        *ret_fingerprint =
            (struct key_fingerprint){.high = (fingerprint.high & -step) + step, .low = 0};
    }

    /* After the last bucket, the sum wraps around to zero. */
    return ret_fingerprint->high != 0 || ret_fingerprint->low != 0;
}

bool extendible_hash_next(const struct slab_allocator *allocator,
                          const struct extendible_hash *tree, struct key_fingerprint from,
                          struct index_entry *ret_entry)
{
    const uint8_t *bucket;
    bool entered = false;
    do {
        bucket = slab_object(allocator, extendible_hash_bucket(allocator, tree, from));
        if (entered)
            /* The iteration has reached a new bucket, and will read all of its entries. */
            bucket_prefetch_whole(bucket);
        entered = true;

        uint32_t i = bucket_next(bucket, from);
        if (i < bucket_count(bucket)) {
            bucket_get(bucket, i, ret_entry);
            return true;
        }
    } while (extendible_hash_after(bucket, from, &from));
    return false;
}

/* Frees a subtree. The recursion is as deep as the tree, which is at most 10 levels. */
static void subtree_free(struct slab_allocator *allocator, slab_ref ref)
{
    if ((ref & EXTENDIBLE_HASH_DIRECTORY) == 0) {
        bucket_destroy(allocator, ref);
        return;
    }
    ref &= ~EXTENDIBLE_HASH_DIRECTORY;
    const uint8_t *directory = slab_object(allocator, ref);
    for (uint32_t slot = 0; slot < slot_count(directory); slot++)
        if (slot == 0 || slot_get(directory, slot) != slot_get(directory, slot - 1))
            subtree_free(allocator, slot_get(directory, slot));
    directory_free(allocator, ref);
}

void extendible_hash_clear(struct slab_allocator *allocator, struct extendible_hash *tree)
{
    if (tree->root != 0)
        subtree_free(allocator, tree->root);
    *tree = (struct extendible_hash){0};
}
