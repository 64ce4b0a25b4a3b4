/* server.h: the server of one shard, as shard.c drives it. dispatch.c passes frames to the handlers
 * in data/ and admin/, which build on the request layer in node/rpc/.
 *
 * A frame is checked, then carried out where it lies: its bytes are lent for the call. What can't
 * be answered at once becomes a struct request: a write or flush that waits for its commit, a job
 * (READ, LIST, PULL, DIGEST) that goes on in later turns, a value that comes in parts, or an
 * admin's change that is being persisted. A frame for which there is no room stays with its
 * connection, which isn't read until there is (SERVE_WAIT). */
#ifndef KHO_NODE_SERVE_H
#define KHO_NODE_SERVE_H

#include "node/rpc/context.h"

int serve_init(struct serve *serve, const struct shard_options *options, struct shard_world *world);
/* The store comes later, since the share is taken first. */
void serve_attach(struct serve *serve, struct store *store);
void serve_fini(struct serve *serve);

void serve_hello(const struct serve *serve, struct wire_hello_node *ret_hello);
/* `refusal`: 0, or what the shard's phase says. */
void serve_accepted(struct serve *serve, int32_t handle, const struct wire_hello_client *hello,
                    int refusal);
/* As shard_receive_max(). */
size_t serve_receive_max(struct serve *serve, int32_t handle);
void serve_received(struct serve *serve, int32_t handle, const uint8_t *bytes, size_t len);
void serve_disconnected(struct serve *serve, int32_t handle);
void serve_completed(struct op *op);
/* What the store has finished, jobs, connections that waited. */
void serve_turn(struct serve *serve);
/* Seals and sends what the turn wrote. */
void serve_flush(struct serve *serve);
void serve_tick(struct serve *serve);
uint64_t serve_deadline(const struct serve *serve);
/* No new requests from now on. */
void serve_stop(struct serve *serve);
/* True when all requests have ended; connections without answers to send are closed. */
bool serve_stopped(struct serve *serve);
/* Gives up on peers that don't take their answers. */
void serve_abort(struct serve *serve);

#endif
