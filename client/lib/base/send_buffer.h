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
    /* For each part of `bytes`, NULL or the memory that holds its contents instead. */
    const uint8_t *parts[KHO_FRAME_MAX / CLIENT_SEND_PART];
    uint8_t bytes[KHO_FRAME_MAX];
};

/* Returns an empty buffer that the caller owns until send_buffer_put(); NULL if out of memory. */
struct send_buffer *send_buffer_get(struct client *client);
/* Returns a buffer to the pool, or frees it if the pool is full. */
void send_buffer_put(struct client *client, struct send_buffer *block);
/* Puts a value into the buffer at `to`. If the driver has an encryptor, the whole parts within the
 * value are not copied, so `from` must stay valid until send_buffer_finish(). */
void send_buffer_add_value(const struct client *client, struct send_buffer *block, uint8_t *to,
                           const uint8_t *from, uint32_t len);
/* Sets the bytes of the buffer's op, or passes them to the driver's encryptor. */
void send_buffer_finish(const struct client *client, struct send_buffer *block);
void send_buffers_free(struct client *client);

#endif
