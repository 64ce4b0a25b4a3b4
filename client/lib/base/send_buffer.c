/* send_buffer.c: owns the pool of buffers for sends and for partly received frames. */
#include "client/lib/base/send_buffer.h"

#define SEND_POOL_MAX 16u /* buffers kept for reuse: 4 MiB */

struct send_buffer *send_buffer_get(struct client *client)
{
    struct send_buffer_pool *pool = &client->send_buffer_pool;
    struct send_buffer *block = pool->free_blocks;
    if (block != NULL) {
        pool->free_blocks = block->next;
        pool->free_count--;
    } else {
        block = (struct send_buffer *)client_allocate(client, sizeof *block);
    }
    if (block == NULL)
        return NULL;
    memset(&block->op, 0, sizeof block->op);
    block->next = NULL;
    block->len = 0;
    block->raw_bytes = 0;
    block->has_large_value = false;
    return block;
}

void send_buffer_put(struct client *client, struct send_buffer *block)
{
    struct send_buffer_pool *pool = &client->send_buffer_pool;
    KHO_ASSERT(pool->free_count <= SEND_POOL_MAX);
    if (pool->free_count == SEND_POOL_MAX) {
        client_release(client, block);
        return;
    }
    block->next = pool->free_blocks;
    pool->free_blocks = block;
    pool->free_count++;
}

void send_buffers_free(struct client *client)
{
    while (client->send_buffer_pool.free_blocks != NULL) {
        struct send_buffer *block = client->send_buffer_pool.free_blocks;
        client->send_buffer_pool.free_blocks = block->next;
        client_release(client, block);
    }
}
