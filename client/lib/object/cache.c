/* cache.c: keeps the recent chunks of an object, and decides how far to read ahead (cache.h).
 *
 * A read requests its own chunk and those ahead of it, unless the cache has them, and then waits
 * only for its own. A new chunk replaces the least recently used one. Chunks never change, so none
 * can become stale.
 *
 * Failure: a read reports only what fails while it runs. A get that failed earlier is repeated,
 * because the cluster may have recovered since. */
#include "client/lib/object/cache.h"

enum {
    /* A streak survives a seek this short, with which a parser skips padding or looks back. */
    STREAK_GAP_MAX = 64 << 10,
    /* A caller that has asked for less may only be examining the file's header. */
    DOWNLOAD_BYTES_MIN = 32 << 10
};

_Static_assert(OBJECT_CACHE_CHUNKS >= OBJECT_WINDOW_MAX + 1,
               "reading ahead must not evict the chunk that is being read");

/* --- Chunks ----------------------------------------------------------------------------------- */

static void chunk_evict(struct object_cache *cache, struct object_cached_chunk *chunk)
{
    if (chunk->tag != 0) {
        kho_queue_cancel(cache->store->queue, chunk->tag);
        (void)kho_queue_finish(cache->store->queue, chunk->tag, NULL);
    }
    kho_completions_release(&chunk->completion, 1);
    *chunk = (struct object_cached_chunk){0};
}

static bool chunk_contains(const struct object_cached_chunk *chunk, uint64_t offset)
{
    return chunk->start <= offset && offset < chunk->end;
}

/* Returns the slot that contains `offset`, or else the one to reuse for it. A caller that has never
 * jumped has no use for earlier chunks, so it gets only the slots for reading ahead. */
static struct object_cached_chunk *slot_find(struct object_cache *cache, uint64_t offset)
{
    size_t count = cache->has_jumped ? OBJECT_CACHE_CHUNKS : object_chunks_held(cache->store);
    struct object_cached_chunk *oldest = cache->chunks;
    for (struct object_cached_chunk *slot = cache->chunks; slot < cache->chunks + count; slot++) {
        if (chunk_contains(slot, offset))
            return slot;
        if (slot->last_use < oldest->last_use)
            oldest = slot;
    }
    return oldest;
}

/* Reuses a slot for the chunk that contains `offset`, and starts its get. Returns 0 or an error. */
static int chunk_request(struct object_cache *cache, struct object_cached_chunk *chunk,
                         uint64_t offset)
{
    struct object_chunk_cursor cursor;
    size_t skip = object_chunk_locate(&cache->object->head, offset, &cursor);
    chunk_evict(cache, chunk);
    int len = object_chunk_start(cache->store, cache->object, &cursor, &chunk->tag);
    if (len < 0)
        return len;
    chunk->start = offset - skip;
    chunk->end = chunk->start + (uint64_t)len;
    return 0;
}

/* Requests the missing chunks from `offset` to `end`, as far as the window allows. Returns 0 or an
 * error. */
static int chunks_request(struct object_cache *cache, uint64_t offset, uint64_t end)
{
    for (unsigned i = 0; i < object_chunks_held(cache->store) && offset < end; i++) {
        struct object_cached_chunk *chunk = slot_find(cache, offset);
        int status = chunk_contains(chunk, offset) ? 0 : chunk_request(cache, chunk, offset);
        if (status != 0)
            return status;
        chunk->last_use = ++cache->uses;
        offset = chunk->end;
    }
    return 0;
}

/* Waits until a requested chunk has its bytes. Returns 0, or evicts it and returns an error. */
static int chunk_await(struct object_cache *cache, struct object_cached_chunk *chunk)
{
    if (chunk->tag == 0)
        return 0;
    int status = object_chunk_finish(cache->store, chunk->tag, chunk->end - chunk->start,
                                     &chunk->completion);
    chunk->tag = 0;
    if (status != 0)
        chunk_evict(cache, chunk);
    return status;
}

/* Takes the result of a chunk's get if that has ended, and evicts the chunk if it has failed. */
static void chunk_poll(struct object_cache *cache, struct object_cached_chunk *chunk)
{
    struct kho_completion *get = &chunk->completion;
    if (chunk->tag == 0 || kho_queue_wait(cache->store->queue, chunk->tag, 0, get) != 0)
        return;
    chunk->tag = 0;
    if (get->status != 0 || get->records->value_len != chunk->end - chunk->start)
        chunk_evict(cache, chunk);
}

/* --- Reading ahead ---------------------------------------------------------------------------- */

/* Begins a new streak, unless a read at `offset` continues the current one. */
static void streak_update(struct object_cache *cache, uint64_t offset)
{
    bool is_first = cache->streak_end == 0;
    bool is_near = offset <= cache->streak_end + STREAK_GAP_MAX &&
                   cache->streak_end <= offset + STREAK_GAP_MAX;
    if (is_first || !is_near || offset < cache->streak_start) {
        cache->streak_start = offset;
        cache->has_jumped = !is_first;
    }
}

/* Returns the offset up to which a read of `len` bytes should fetch. A download gets the whole
 * window at once. After a jump, the cache reads only as far ahead as the streak is long, so a wrong
 * guess costs about as much as the bytes that were used. */
static uint64_t read_ahead_end(const struct object_cache *cache, uint64_t offset, size_t len)
{
    uint64_t streak_len = offset - cache->streak_start;
    bool is_download = !cache->has_jumped && streak_len + len >= DOWNLOAD_BYTES_MIN;
    return is_download ? UINT64_MAX : offset + len + streak_len;
}

/* --- The cache -------------------------------------------------------------------------------- */

void object_cache_init(struct object_cache *cache, struct object_store *store,
                       const struct object *object)
{
    *cache = (struct object_cache){.store = store, .object = object};
}

int object_cache_read(struct object_cache *cache, uint64_t offset, uint64_t end, void *buffer,
                      size_t capacity)
{
    const struct object_head *head = &cache->object->head;
    KHO_ASSERT(capacity > 0 && offset < end && end <= head->info.size);
    size_t len = kho_min(capacity, end - offset);

    /* A small object has its data in the head. */
    if (head->run_count == 0) {
        memcpy(buffer, head->body + offset, len);
        return (int)len;
    }

    /* The poll evicts a chunk whose earlier get has failed, so that it is requested again. The
     * chunks to read ahead are requested before the wait, so that they arrive in parallel. */
    streak_update(cache, offset);
    chunk_poll(cache, slot_find(cache, offset));
    int status = chunks_request(cache, offset, kho_min(read_ahead_end(cache, offset, len), end));
    struct object_cached_chunk *chunk = slot_find(cache, offset);
    if (status == 0)
        status = chunk_await(cache, chunk);
    if (status != 0)
        return status;

    KHO_ASSERT(chunk_contains(chunk, offset));
    const uint8_t *bytes = chunk->completion.records->value;
    len = kho_min(len, chunk->end - offset);
    memcpy(buffer, bytes + (offset - chunk->start), len);
    cache->streak_end = offset + len;
    return (int)len;
}

void object_cache_fini(struct object_cache *cache)
{
    for (size_t i = 0; i < OBJECT_CACHE_CHUNKS; i++)
        chunk_evict(cache, &cache->chunks[i]);
}
