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
    memset(block->parts, 0, sizeof block->parts);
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

void send_buffer_add_value(const struct client *client, struct send_buffer *block, uint8_t *to,
                           const uint8_t *from, uint32_t len)
{
    size_t start = (size_t)(to - block->bytes), end = start + len;
    size_t first_part = (start + CLIENT_SEND_PART - 1) / CLIENT_SEND_PART;
    size_t end_part = end / CLIENT_SEND_PART;
    KHO_ASSERT(end <= KHO_FRAME_MAX);
    if (client->encryptor.encrypt == NULL || first_part >= end_part) {
        if (len > 0)
            memcpy(to, from, len);
        return;
    }

    /* Both ends are copied, because TLS records of their own would cost more than that. */
    size_t head = first_part * CLIENT_SEND_PART - start, tail = end % CLIENT_SEND_PART;
    memcpy(to, from, head);
    memcpy(to + len - tail, from + len - tail, tail);
    for (size_t i = first_part; i < end_part; i++)
        block->parts[i] = from + (i * CLIENT_SEND_PART - start);
}

void send_buffer_finish(const struct client *client, struct send_buffer *block)
{
    block->op.len = block->len;
    if (client->encryptor.encrypt == NULL) {
        block->op.data = block->bytes;
        return;
    }

    for (size_t i = 0; i * CLIENT_SEND_PART < block->len; i++)
        if (block->parts[i] == NULL)
            block->parts[i] = block->bytes + i * CLIENT_SEND_PART;
    client->encryptor.encrypt(client->encryptor.arg, &block->op, block->parts);
}

void send_buffers_free(struct client *client)
{
    while (client->send_buffer_pool.free_blocks != NULL) {
        struct send_buffer *block = client->send_buffer_pool.free_blocks;
        client->send_buffer_pool.free_blocks = block->next;
        client_release(client, block);
    }
}
