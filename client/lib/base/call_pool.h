/* call_pool.h: caches the memory of finished calls for reuse.
 *
 * A batched call occupies one block of heap memory of a few hundred KiB. When several end at once,
 * the C library returns their memory to the system, and the next calls take a page fault for every
 * four records. The pool avoids this by keeping up to CALL_POOL_BLOCKS_IDLE blocks of at most
 * CALL_POOL_BYTES_MAX each until the client is closed, and one more for each that is in use, up to
 * CALL_POOL_BLOCKS_MAX in all.
 *
 * Calls with one small record arrive at a rate of 100,000 or more per second. Their blocks all have
 * CALL_POOL_BYTES_SMALL bytes, and the pool keeps up to CALL_POOL_SMALL_MAX of them (1 MiB) in a
 * separate stack. */
#ifndef KHO_CLIENT_LIB_BASE_CALL_POOL_H
#define KHO_CLIENT_LIB_BASE_CALL_POOL_H

#include <stddef.h>

struct client;

enum { CALL_POOL_BLOCKS_IDLE = 8, CALL_POOL_BLOCKS_MAX = 256 };
enum { CALL_POOL_BYTES_MIN = 32 << 10, CALL_POOL_BYTES_MAX = 2 << 20 };
enum { CALL_POOL_SMALL_MAX = 512, CALL_POOL_BYTES_SMALL = 2048 };

struct pooled_block {
    void *block;
    size_t bytes;
};

struct call_pool {
    struct pooled_block large[CALL_POOL_BLOCKS_MAX]; /* oldest first */
    unsigned count, in_use;
    void *small[CALL_POOL_SMALL_MAX];
    unsigned small_count;
};

/* Returns an uninitialised block of at least `bytes`, which the caller owns until call_pool_put().
 * The `block` member is NULL if memory runs out. */
struct pooled_block call_pool_get(struct client *client, size_t bytes);
void call_pool_put(struct client *client, struct pooled_block pooled_block);
void call_pool_free(struct client *client);

#endif
