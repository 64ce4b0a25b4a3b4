/* call_pool.c: owns the cached blocks (call_pool.h).
 *
 * The most recently returned block is reused first, because it may still be in the CPU cache. A
 * full pool evicts its oldest block, so that sizes no longer in use do not stay. If an allocation
 * fails while large blocks are cached, the pool frees all cached blocks and tries again. */
#include "client/lib/base/call_pool.h"

#include "client/lib/base/context.h"

static bool worth_keeping(size_t bytes)
{
    return bytes >= CALL_POOL_BYTES_MIN && bytes <= CALL_POOL_BYTES_MAX;
}

static struct pooled_block call_pool_remove(struct call_pool *call_pool, unsigned i)
{
    KHO_ASSERT(i < call_pool->count);
    struct pooled_block pooled_block = call_pool->large[i];
    call_pool->count--;
    memmove(&call_pool->large[i], &call_pool->large[i + 1],
            (call_pool->count - i) * sizeof pooled_block);
    return pooled_block;
}

struct pooled_block call_pool_get(struct client *client, size_t bytes)
{
    struct call_pool *call_pool = &client->call_pool;
    bytes = kho_max(bytes, CALL_POOL_BYTES_SMALL);
    if (bytes == CALL_POOL_BYTES_SMALL && call_pool->small_count > 0)
        return (struct pooled_block){.block = call_pool->small[--call_pool->small_count],
                                     .bytes = bytes};

    /* Reuse a large block only if the call needs at least half of it. */
    if (worth_keeping(bytes)) {
        for (unsigned i = call_pool->count; i-- > 0;)
            if (call_pool->large[i].bytes >= bytes && call_pool->large[i].bytes / 2 <= bytes) {
                call_pool->in_use++;
                return call_pool_remove(call_pool, i);
            }
        /* Round the size up, so that a slightly larger call can reuse the block. */
        bytes = kho_round_up(bytes, CALL_POOL_BYTES_MIN / 2);
    }

    /* If memory is short, the pool's idle blocks may be the reason. */
    void *block = client_allocate(client, bytes);
    if (block == NULL && call_pool->count > 0) {
        call_pool_free(client);
        block = client_allocate(client, bytes);
    }
    call_pool->in_use += block != NULL && worth_keeping(bytes);
    return (struct pooled_block){.block = block, .bytes = bytes};
}

void call_pool_put(struct client *client, struct pooled_block pooled_block)
{
    struct call_pool *call_pool = &client->call_pool;
    if (pooled_block.bytes == CALL_POOL_BYTES_SMALL &&
        call_pool->small_count < CALL_POOL_SMALL_MAX) {
        call_pool->small[call_pool->small_count++] = pooled_block.block;
        return;
    }

    if (!worth_keeping(pooled_block.bytes)) {
        client_release(client, pooled_block.block);
        return;
    }

    call_pool->in_use--;
    while (call_pool->count >=
           kho_min(CALL_POOL_BLOCKS_IDLE + call_pool->in_use, CALL_POOL_BLOCKS_MAX))
        client_release(client, call_pool_remove(call_pool, 0).block);
    call_pool->large[call_pool->count++] = pooled_block;
}

void call_pool_free(struct client *client)
{
    while (client->call_pool.small_count > 0)
        client_release(client, client->call_pool.small[--client->call_pool.small_count]);
    while (client->call_pool.count > 0)
        client_release(client, call_pool_remove(&client->call_pool, 0).block);
}
