/* send_buffer.h: a pool of buffers that each hold the largest frame. */
#ifndef KHO_CLIENT_LIB_BASE_SEND_BUFFER_H
#define KHO_CLIENT_LIB_BASE_SEND_BUFFER_H

#include "client/lib/base/context.h"

/* A buffer for one send, or for a partly received frame. */
struct send_buffer {
    struct client_op op;
    struct send_buffer *next; /* next buffer in the pool */
    uint64_t serial;          /* serial number among the session's sends */
    uint32_t len;
    uint32_t raw_bytes;   /* uncompressed size of the records in its write blocks */
    bool has_large_value; /* the buffer holds part of a large value */
    uint8_t bytes[KHO_FRAME_MAX];
};

/* Returns an empty buffer that the caller owns until send_buffer_put(); NULL if out of memory. */
struct send_buffer *send_buffer_get(struct client *client);
/* Returns a buffer to the pool, or frees it if the pool is full. */
void send_buffer_put(struct client *client, struct send_buffer *block);
void send_buffers_free(struct client *client);

#endif
