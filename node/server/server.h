/* server.h: the server of one shard, which shard.c drives. dispatch.c passes frames to the handlers
 * in data/ and admin/, which build on the request layer in node/rpc/.
 *
 * A frame is checked and handled in place; its bytes are borrowed for the call. If the response is
 * not immediate, the handler creates a struct request. That applies to a write or flush that waits
 * for its commit, a coroutine that continues in later steps, a value that arrives in several
 * frames, and an admin's change that is being persisted. If a resource is short, the frame stays
 * buffered in its connection, and reading pauses (FRAME_WAIT). */
#ifndef KHO_NODE_SERVER_SERVER_H
#define KHO_NODE_SERVER_SERVER_H

#include "node/rpc/context.h"

int server_init(struct server *server, const struct shard_options *options, struct shard_env *env);
/* Attaches the store, which is created after the server has reserved its buffer budget. */
void server_attach(struct server *server, struct store *store);
void server_fini(struct server *server);

void server_hello(const struct server *server, struct wire_hello_node *ret_hello);
/* Admits or refuses a new connection. `refusal` is 0, or the error to send because the shard is not
 * serving. */
void server_accepted(struct server *server, int32_t handle, const struct wire_hello_client *hello,
                     const struct principal *peer, int refusal);
/* These implement the functions of shard.h with the same names. */
void server_readable(struct server *server, int32_t handle);
int32_t server_next_readable(struct server *server);
uint32_t server_reads_max(const struct server *server);
size_t server_receive_max(struct server *server, int32_t handle);
void server_received(struct server *server, int32_t handle, const uint8_t *bytes, size_t len);
void server_disconnected(struct server *server, int32_t handle);
void server_completed(struct op *op);
/* Notes how long a step has taken. If that was long, the next ones do less. */
void server_note_work(struct server *server, uint64_t worked_ns);
/* Handles the store's completions, resumes paused connections and runs coroutines. Call it once per
 * step. */
void server_step(struct server *server);
/* Seals and sends the responses of this step. */
void server_flush(struct server *server);
void server_tick(struct server *server);
uint64_t server_deadline(const struct server *server);
/* Refuses new requests from now on, and closes each connection once its remaining responses are
 * sent. */
void server_stop(struct server *server);
/* Returns true if all requests have ended and all connections are closed. */
bool server_stopped(struct server *server);
/* Closes all connections, without waiting for their clients to read the remaining responses. */
void server_abort(struct server *server);

#endif
