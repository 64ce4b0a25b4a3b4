/* slab.c: allocates slabs and objects, and moves objects to limit fragmentation.
 *
 * A pool allocates from its first partially used slab: first freed objects, then unused ones. If it
 * has no such slab, it creates one, of 4 KiB while the pool is small and of 61 KiB later. About 1 %
 * is left over at the end of a slab. A slab is released when its last object is freed.
 *
 * To evacuate a slab means to move all its objects elsewhere, so that it can be released. The pool
 * picks the emptiest of the last few slabs in its `partial` list, and removes it from that list.
 * The slab's objects, starting with its last, are then moved to other slabs. A free object is
 * recognised by its owner, which is 0.
 *
 * If the budget is exhausted, allocation returns 0 and the caller reports the error. */
#include "node/store/index/slab.h"

#include "node/base/env.h"

#include <assert.h>

enum {
    OBJECT_SIZE_MIN = 8,  /* a free object holds an owner and a free-list link */
    SLAB_HEADER = 48,     /* offset of the first object */
    USED_PER_FREE = 1024, /* a pool may have one free object per this many used, plus one slab */
    EVACUATION_CANDIDATES = 8,
    SLAB_IDS_INITIAL = 64,
    OFFSET_NEXT = 4 /* offset of the free-list link in a free object */
};
static_assert(sizeof(struct slab) <= SLAB_HEADER, "objects begin after the header");
static_assert(SLAB_HEADER % SLAB_UNIT == 0, "offsets are multiples of the unit");
static_assert(SLAB_LARGE_BYTES / SLAB_UNIT <= 1 << SLAB_OFFSET_BITS,
              "a reference can address the whole slab");

#define SLABS_MAX (1u << (31 - SLAB_OFFSET_BITS))

/* --- Memory ----------------------------------------------------------------------------------- */

void *slab_heap_allocate(struct slab_allocator *allocator, size_t size)
{
    struct shard_env *env = allocator->env;
    uint64_t max = env->memory_max;
    if (allocator->may_exceed_budget)
        env->memory_max = UINT64_MAX;
    void *memory = env_allocate(env, size, 0);
    env->memory_max = max;
    if (memory != NULL)
        allocator->bytes += size;
    return memory;
}

void slab_heap_release(struct slab_allocator *allocator, void *memory, size_t size)
{
    if (memory == NULL)
        return;
    allocator->bytes -= size;
    env_release(allocator->env, memory, size);
}

void slab_init(struct slab_allocator *allocator, struct shard_env *env, const uint32_t *sizes,
               uint32_t pools, void (*moved)(void *arg, slab_ref owner, slab_ref from, slab_ref to),
               void *arg)
{
    KHO_ASSERT(pools <= SLAB_POOLS_MAX);
    memset(allocator, 0, sizeof *allocator);
    allocator->env = env;
    allocator->moved = moved;
    allocator->arg = arg;
    queue_init(&allocator->fragmented);

    for (uint32_t i = 0; i < pools; i++) {
        KHO_ASSERT(sizes[i] % SLAB_UNIT == 0 && sizes[i] >= OBJECT_SIZE_MIN);
        KHO_ASSERT(sizes[i] <= SLAB_SMALL_BYTES / 2);
        allocator->pools[i].size = sizes[i];
        queue_init(&allocator->pools[i].partial);
        queue_init(&allocator->pools[i].link);
    }
}

void slab_fini(struct slab_allocator *allocator)
{
    for (uint32_t i = 0; i < SLAB_POOLS_MAX; i++)
        KHO_ASSERT(allocator->pools[i].capacity == 0);
    slab_heap_release(allocator, allocator->slabs, allocator->slab_max * sizeof(struct slab *));
    KHO_ASSERT(allocator->bytes == 0);
}

/* --- Slabs ------------------------------------------------------------------------------------ */

static struct slab *slab_of(const struct slab_allocator *allocator, slab_ref ref)
{
    return allocator->slabs[ref >> SLAB_OFFSET_BITS];
}

static slab_ref slab_object_ref(const struct slab *slab, uint32_t object)
{
    return slab->id << SLAB_OFFSET_BITS | (SLAB_HEADER + object * slab->size) / SLAB_UNIT;
}

/* Returns the size of the pool's next slab. There are only two sizes, so that the heap can reuse
 * the memory of released slabs. */
static uint32_t next_slab_bytes(const struct slab_pool *pool)
{
    bool small_pool = (uint64_t)pool->capacity * pool->size <= SLAB_LARGE_BYTES;
    return small_pool ? SLAB_SMALL_BYTES : SLAB_LARGE_BYTES;
}

/* Returns a free slab id, or SLABS_MAX if all are in use or the id table cannot grow. */
static uint32_t find_free_slab_id(struct slab_allocator *allocator)
{
    uint32_t id = allocator->lowest_free_id;
    while (id < allocator->slab_max && allocator->slabs[id] != NULL)
        id++;
    allocator->lowest_free_id = id;
    if (id < allocator->slab_max || id == SLABS_MAX)
        return id;

    /* The table is full, so it doubles. `id` is then the first of its new entries. */
    uint32_t max = (uint32_t)kho_max(allocator->slab_max * UINT64_C(2), SLAB_IDS_INITIAL);
    struct slab **slabs = slab_heap_allocate(allocator, max * sizeof *slabs);
    if (slabs == NULL)
        return SLABS_MAX;
    memset(slabs, 0, max * sizeof *slabs);
    if (allocator->slab_max > 0)
        memcpy(slabs, allocator->slabs, allocator->slab_max * sizeof *slabs);
    slab_heap_release(allocator, allocator->slabs, allocator->slab_max * sizeof *slabs);
    allocator->slabs = slabs;
    allocator->slab_max = max;
    return id;
}

static bool slab_add(struct slab_allocator *allocator, struct slab_pool *pool)
{
    uint32_t id = find_free_slab_id(allocator), bytes = next_slab_bytes(pool);
    if (id == SLABS_MAX)
        return false;
    struct slab *slab = slab_heap_allocate(allocator, bytes);
    if (slab == NULL)
        return false;

    uint32_t capacity = (bytes - SLAB_HEADER) / pool->size;
    *slab = (struct slab){.id = id,
                          .bytes = bytes,
                          .size = (uint16_t)pool->size,
                          .pool = (uint8_t)(pool - allocator->pools),
                          .capacity = (uint16_t)capacity};
    allocator->slabs[id] = slab;
    pool->capacity += capacity;
    queue_push(&pool->partial, &slab->link);
    return true;
}

static void slab_drop(struct slab_allocator *allocator, struct slab_pool *pool, struct slab *slab)
{
    KHO_ASSERT(slab->used == 0);
    queue_remove(&slab->link);
    if (pool->evacuating == slab)
        pool->evacuating = NULL;
    pool->capacity -= slab->capacity;
    allocator->slabs[slab->id] = NULL;
    allocator->lowest_free_id = (uint32_t)kho_min(allocator->lowest_free_id, slab->id);
    slab_heap_release(allocator, slab, slab->bytes);
}

/* --- Objects ---------------------------------------------------------------------------------- */

/* Stops the evacuation, so that the slab can be used for allocations again. */
static void evacuation_stop(struct slab_pool *pool)
{
    if (pool->evacuating != NULL)
        queue_push(&pool->partial, &pool->evacuating->link);
    pool->evacuating = NULL;
}

slab_ref slab_alloc(struct slab_allocator *allocator, uint32_t pool_index, slab_ref owner)
{
    struct slab_pool *pool = &allocator->pools[pool_index];
    KHO_ASSERT(owner != 0);

    /* The free objects of a slab that is being evacuated are used before any new memory. */
    if (queue_empty(&pool->partial))
        evacuation_stop(pool);
    if (queue_empty(&pool->partial) && !slab_add(allocator, pool))
        return 0;

    struct slab *slab = KHO_CONTAINER_OF(pool->partial.next, struct slab, link);
    slab_ref ref;

    /* A link of the free list is an object's index plus one, so that 0 ends the list. */
    if (slab->free != 0) {
        ref = slab_object_ref(slab, slab->free - 1u);
        slab->free = kho_load16(slab_object(allocator, ref) + OFFSET_NEXT);
    } else {
        ref = slab_object_ref(slab, slab->first_unused++);
    }

    kho_store32(slab_object(allocator, ref), owner);
    pool->used++;
    if (++slab->used == slab->capacity)
        queue_remove(&slab->link);
    return ref;
}

static bool pool_fragmented(const struct slab_pool *pool)
{
    return pool->capacity - pool->used >
           pool->used / USED_PER_FREE + next_slab_bytes(pool) / pool->size;
}

void slab_free(struct slab_allocator *allocator, slab_ref ref, uint32_t pool_index)
{
    struct slab_pool *pool = &allocator->pools[pool_index];
    struct slab *slab = slab_of(allocator, ref);
    uint8_t *object = slab_object(allocator, ref);
    KHO_ASSERT(slab->pool == pool_index && slab_object_owner(object) != 0);

    /* The owner 0 marks the object as free. A link of the free list is an index plus one. */
    kho_store32(object, 0);
    kho_store16(object + OFFSET_NEXT, slab->free);
    slab->free = (uint16_t)((uint32_t)(object - (uint8_t *)slab - SLAB_HEADER) / pool->size + 1);

    pool->used--;
    allocator->freed++;

    /* A slab that was full can serve allocations again, unless it is being evacuated. */
    if (slab->used-- == slab->capacity && pool->evacuating != slab)
        queue_push_front(&pool->partial, &slab->link);
    if (slab->used == 0)
        slab_drop(allocator, pool, slab);

    /* An empty link means that the pool is not queued for defragmentation yet. */
    if (queue_empty(&pool->link) && pool_fragmented(pool))
        queue_push(&allocator->fragmented, &pool->link);
}

void slab_notify_moved(const struct slab_allocator *allocator, slab_ref from, slab_ref to)
{
    allocator->moved(allocator->arg, slab_object_owner(slab_object(allocator, to)), from, to);
}

/* --- Evacuation ------------------------------------------------------------------------------- */

/* Chooses the slab to evacuate: the emptiest of the last EVACUATION_CANDIDATES in the `partial`
 * list, which are those that have been in the list longest. */
static struct slab *choose_slab_to_evacuate(const struct slab_pool *pool)
{
    struct slab *chosen = NULL;
    const struct queue *link = pool->partial.prev;
    for (uint32_t i = 0; i < EVACUATION_CANDIDATES && link != &pool->partial;
         i++, link = link->prev) {
        struct slab *slab = KHO_CONTAINER_OF(link, struct slab, link);
        if (chosen == NULL || slab->used < chosen->used)
            chosen = slab;
    }
    return chosen;
}

static void evacuation_begin(struct slab_pool *pool)
{
    KHO_ASSERT(pool->evacuating == NULL && !queue_empty(&pool->partial));
    struct slab *slab = choose_slab_to_evacuate(pool);
    queue_remove(&slab->link);
    pool->evacuating = slab;
    pool->evacuation_index = slab->first_unused;
}

/* Returns the next object to move, which is the used object with the highest index. */
static slab_ref evacuation_next(const struct slab_allocator *allocator, struct slab_pool *pool)
{
    KHO_ASSERT(pool->evacuating->used > 0);
    for (;;) {
        KHO_ASSERT(pool->evacuation_index > 0);
        slab_ref ref = slab_object_ref(pool->evacuating, --pool->evacuation_index);
        if (slab_object_owner(slab_object(allocator, ref)) != 0)
            return ref;
    }
}

/* Moves one object out of the slab that is being evacuated. Returns false, and stops the
 * evacuation, if the pool is no longer fragmented or no other slab has a free object. */
static bool pool_defragment(struct slab_allocator *allocator, struct slab_pool *pool)
{
    bool fragmented = pool_fragmented(pool);
    if (fragmented && pool->evacuating == NULL)
        evacuation_begin(pool);
    if (!fragmented || queue_empty(&pool->partial)) {
        evacuation_stop(pool);
        return false;
    }

    slab_ref from = evacuation_next(allocator, pool);
    slab_ref to = slab_alloc(allocator, pool->evacuating->pool,
                             slab_object_owner(slab_object(allocator, from)));
    KHO_ASSERT(to != 0); /* a partially used slab had a free object */
    memcpy(slab_object(allocator, to), slab_object(allocator, from), pool->size);
    slab_free(allocator, from, pool->evacuating->pool);
    slab_notify_moved(allocator, from, to);
    return true;
}

void slab_defragment(struct slab_allocator *allocator)
{
    uint32_t moves = allocator->freed;
    while (moves > 0 && !queue_empty(&allocator->fragmented)) {
        struct slab_pool *pool =
            KHO_CONTAINER_OF(allocator->fragmented.next, struct slab_pool, link);
        if (pool_defragment(allocator, pool))
            moves--;
        else
            queue_remove(&pool->link);
    }

    /* The moves have freed objects too, but those must not allow further moves. */
    allocator->freed = 0;
}
