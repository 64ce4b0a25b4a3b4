/* arena.h: memory for the keys and values of results, which is freed all at once. An arena is a
 * pointer to its newest chunk, and starts as NULL. */
#ifndef KHO_CLIENT_LIB_BASE_ARENA_H
#define KHO_CLIENT_LIB_BASE_ARENA_H

#include "client/lib/base/context.h"

struct arena_chunk {
    struct arena_chunk *next;
    size_t used, size;
    uint8_t bytes[];
};

/* Returns `len` bytes, or NULL if memory runs out. A new chunk has at least `chunk_bytes`. */
static inline uint8_t *arena_allocate(struct client *client, struct arena_chunk **arena, size_t len,
                                      size_t chunk_bytes)
{
    struct arena_chunk *chunk = *arena;
    if (chunk == NULL || len > chunk->size - chunk->used) {
        size_t size = kho_max(len, chunk_bytes);
        chunk = client_allocate(client, sizeof *chunk + size);
        if (chunk == NULL)
            return NULL;
        *chunk = (struct arena_chunk){.next = *arena, .size = size};
        *arena = chunk;
    }
    uint8_t *bytes = chunk->bytes + chunk->used;
    chunk->used += len;
    return bytes;
}

/* Removes and returns the chunk that consists of exactly these bytes, or returns NULL. */
static inline struct arena_chunk *arena_take(struct arena_chunk **arena, const void *bytes,
                                             size_t len)
{
    for (; *arena != NULL; arena = &(*arena)->next) {
        struct arena_chunk *chunk = *arena;
        if (chunk->bytes == bytes && chunk->size == len) {
            *arena = chunk->next;
            return chunk;
        }
    }
    return NULL;
}

static inline void arena_release(struct client *client, struct arena_chunk **arena)
{
    while (*arena != NULL) {
        struct arena_chunk *chunk = *arena;
        *arena = chunk->next;
        client_release(client, chunk);
    }
}

#endif
