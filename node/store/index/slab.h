/* slab.h: a compacting slab allocator for the many small objects of the index.
 *
 * A slab is one allocation from the shard's memory budget, divided into objects of one size. The
 * caller defines one pool per size, a multiple of 4. The general heap would add 8 to 16 bytes to
 * each object, round it up, and be unable to reuse memory freed by one size for another.
 *
 * The allocator keeps the number of free objects low. When they exceed a thousandth of those in use
 * plus one slab, slab_defragment() moves objects out of the emptiest slab until that slab can be
 * released. Because objects move, they are addressed by reference:
 *
 *    bit  31      0; the caller may use it
 *    bits 14..30  slab id
 *    bits  0..13  offset in the slab / 4
 *
 * This addresses 2^17 slabs of 64 KiB. The reference 0 means no object.
 *
 * The first four bytes of an object hold its owner, a non-zero value whose meaning the caller
 * defines. When slab_defragment() moves an object, it calls `moved` with the owner and the old and
 * new references. The callback must update every reference to the object. */
#ifndef KHO_NODE_STORE_INDEX_SLAB_H
#define KHO_NODE_STORE_INDEX_SLAB_H

#include <internal/base/base.h>

struct shard_env;

typedef uint32_t slab_ref;

enum { SLAB_UNIT = 4, SLAB_POOLS_MAX = 48, SLAB_OFFSET_BITS = 14 };
enum {
    SLAB_HEAP_OVERHEAD = 8, /* what glibc adds to an allocation; not charged to the budget */
    SLAB_SMALL_BYTES = 4096 - SLAB_HEAP_OVERHEAD,
    /* A large slab takes an odd number of cache lines. If slab headers were a whole number of pages
     * apart, they would all map to one set of the CPU cache, and a set holds only eight lines.
     * Among the odd sizes, this one wastes the least space after the last bucket. */
    SLAB_LARGE_BYTES = 981 * 64 - SLAB_HEAP_OVERHEAD
};
/* The memory that a slab_ref can always address. It is below 8 GiB (2^17 slabs of 64 KiB), because
 * slabs are smaller than 64 KiB, and a pool's first slabs are much smaller. */
#define SLAB_TOTAL_BYTES_MAX (UINT64_C(7) << 30)

struct slab {
    /* In its pool's `partial` list, if it has a free object and is not being evacuated. */
    struct queue link;
    uint32_t id;
    uint32_t bytes; /* size of the allocation, including this header */
    uint16_t size;  /* size of each object */
    uint8_t pool;
    uint16_t capacity; /* number of objects that the slab can hold */
    uint16_t used;
    uint16_t first_unused; /* objects from this index on were never used */
    uint16_t free; /* index plus 1 of the first object in the free list; 0 if the list is empty */
};

/* All objects of one size. */
struct slab_pool {
    uint32_t size;
    struct queue partial; /* slabs with free objects; allocation uses the first */
    struct queue link;    /* in the `fragmented` list while the pool has too many free objects */
    struct slab *evacuating;
    uint32_t evacuation_index; /* in `evacuating`, all objects from this index on are free */
    uint32_t used;
    uint32_t capacity;
};

struct slab_allocator {
    struct shard_env *env;
    void (*moved)(void *arg, slab_ref owner, slab_ref from, slab_ref to);
    void *arg;
    struct slab **slabs;     /* indexed by id; NULL if the id is free */
    uint32_t slab_max;       /* capacity of `slabs` */
    uint32_t lowest_free_id; /* all lower ids are in use */
    bool may_exceed_budget;  /* true while memory is reserved (index_reserve()) */
    uint64_t bytes;          /* memory charged to the budget */
    uint32_t freed;          /* objects freed since the last slab_defragment() */
    struct queue fragmented;
    struct slab_pool pools[SLAB_POOLS_MAX];
};

/* Initialises an allocator. sizes[i] is the object size of pool i: a multiple of 4, at least 8. */
void slab_init(struct slab_allocator *allocator, struct shard_env *env, const uint32_t *sizes,
               uint32_t pools, void (*moved)(void *arg, slab_ref owner, slab_ref from, slab_ref to),
               void *arg);
/* Releases the allocator's own memory. All objects must have been freed. */
void slab_fini(struct slab_allocator *allocator);

/* Returns the object's address, which is aligned to 4 bytes. It is valid until the object is freed
 * or slab_defragment() is called. */
static inline uint8_t *slab_object(const struct slab_allocator *allocator, slab_ref ref)
{
    struct slab *slab = allocator->slabs[ref >> SLAB_OFFSET_BITS];
    return (uint8_t *)slab + (size_t)(ref & ((1u << SLAB_OFFSET_BITS) - 1)) * SLAB_UNIT;
}
/* Prefetches the slab header that slab_free() reads. */
static inline void slab_prefetch(const struct slab_allocator *allocator, slab_ref ref)
{
    kho_prefetch_write(allocator->slabs[ref >> SLAB_OFFSET_BITS]);
}
static inline slab_ref slab_object_owner(const uint8_t *object)
{
    return kho_load32(object);
}

/* Allocates an object from a pool. Its first four bytes are set to `owner`, and the rest is
 * uninitialised. Returns 0 if the memory limit is reached. */
slab_ref slab_alloc(struct slab_allocator *allocator, uint32_t pool, slab_ref owner);
void slab_free(struct slab_allocator *allocator, slab_ref ref, uint32_t pool);
/* Calls the `moved` callback for an object that the caller has moved itself. */
void slab_notify_moved(const struct slab_allocator *allocator, slab_ref from, slab_ref to);
/* Moves objects in the pools that have too many free objects. Call it after each change, to keep
 * the bound on free objects that is given at the top of this file. It makes at most one move per
 * object that was freed since the last call. That is enough, because releasing a slab removes more
 * free objects than it needs moves. */
void slab_defragment(struct slab_allocator *allocator);
/* Allocates ordinary heap memory for other parts of the index, under the same limit as the
 * slabs. */
void *slab_heap_allocate(struct slab_allocator *allocator, size_t size);
void slab_heap_release(struct slab_allocator *allocator, void *memory, size_t size);

#endif
