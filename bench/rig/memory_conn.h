/* memory_conn.h: an in-memory client connection to a complete shard. It carries the wire protocol
 * without a socket. */
#ifndef KHO_BENCH_RIG_MEMORY_CONN_H
#define KHO_BENCH_RIG_MEMORY_CONN_H

#include "bench/rig/shard_rig.h"

#include <internal/proto/wire_codec.h>

struct memory_conn {
    struct shard_rig *node;
    struct wire_hello_node hello; /* the HELLO received from the shard */
    bool handshake_done, receiving, closed;
    uint8_t *out; /* frames not yet delivered to the shard */
    size_t out_len, out_max;
    uint8_t *in; /* the start of an incomplete message from the shard */
    size_t in_len;
    uint64_t frames;
    /* Receives each response frame. Checksums are verified only on a sample of the frames, because
     * that work belongs to the client and not to the engine being measured. */
    void (*on_frame)(void *owner, const struct wire_header *header, const uint8_t *body);
    void *owner;
};

/* Performs the HELLO handshake. The caller must then set `on_frame` and `owner` before the first
 * request. Returns 0, or -1 after a message on stderr. */
int memory_conn_open(struct memory_conn *client, struct shard_rig *node);
void memory_conn_close(struct memory_conn *client);
/* Returns space for a request body of `len` bytes. memory_conn_send() then completes the frame. */
uint8_t *memory_conn_body(struct memory_conn *client, size_t len);
void memory_conn_send(struct memory_conn *client, uint8_t type, uint64_t request, uint16_t count,
                      size_t len);
/* Runs one event-loop step of the shard and this connection, and waits if there is nothing to do.
 * Returns 0, or -1 after an error or if the shard has closed the connection. */
int memory_conn_step(struct memory_conn *client);

#endif
