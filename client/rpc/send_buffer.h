/* send_buffer.h: a pool of buffers that each hold the largest frame. */
#ifndef KHO_CLIENT_RPC_SEND_BUFFER_H
#define KHO_CLIENT_RPC_SEND_BUFFER_H

#include "client/base/context.h"

/* A block of bytes on its way out, or a frame that is only partly here. */
struct send_block {
    struct client_op op;
    struct send_block *next; /* in the pool */
    uint64_t serial;         /* of the session's sends */
    uint32_t len;
    uint32_t bundled; /* bytes of the records in its bundles, before compression */
    bool streams;     /* a part of a large value */
    uint8_t bytes[KHO_FRAME_MAX];
};

/* Returns an empty buffer, which the caller owns until send_block_give(), or NULL if memory is out.
 */
struct send_block *send_block_take(struct client *client);
/* Returns a buffer to the pool, or frees it if the pool is full. */
void send_block_give(struct client *client, struct send_block *block);
/* Frees the buffers in the pool. */
void send_blocks_free(struct client *client);

#endif
