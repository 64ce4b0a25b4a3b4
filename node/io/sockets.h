/* sockets.h: receives from, sends to and closes the sockets of a shard's connections. */
#ifndef KHO_NODE_IO_SOCKETS_H
#define KHO_NODE_IO_SOCKETS_H

#include "node/base/op.h"
#include "node/io/engine/io_engine.h"
#include "node/io/listen.h"
#include "node/io/mailbox.h"
#include "node/shard.h"

/* The memory that TLS needs. A connection holds its keys, the client's certificates, and at most
 * one record in each direction. Each shard also has memory for larger encrypted responses. */
enum { SOCKETS_TLS_CONNECTION_BYTES = 56 << 10, SOCKETS_TLS_SHARD_BYTES = 2 << 20 };

struct sockets;

/* Creates the socket table, or returns NULL if there is no memory. All arguments are borrowed until
 * sockets_destroy(). Completed ops are appended to `done`. New connections and received bytes go
 * directly to the shard, from sockets_adopt() and io_engine_reap(). */
struct sockets *sockets_create(struct io_engine *engine, struct shard *shard,
                               uint32_t connections_max, struct queue *done);
/* Closes all sockets and frees the table. NULL is allowed. Destroy the engine first. */
void sockets_destroy(struct sockets *sockets);
/* Takes ownership of a socket that has sent its HELLO. The socket becomes a connection, or is
 * refused with a reason and closed. */
void sockets_adopt(struct sockets *sockets, const struct arrival *arrival);
/* Sets the credentials that TLS connections must satisfy, and ends those that do not. They are
 * borrowed until the next call. */
void sockets_set_credentials(struct sockets *sockets, const struct credentials *credentials);
/* Ends each TLS connection whose server certificate (this node's) has expired. Call it once per
 * step, before io_engine_reap(). */
void sockets_tick(struct sockets *sockets);
/* Returns the monotonic time in ns at which sockets_tick() is due, or UINT64_MAX. */
uint64_t sockets_deadline(const struct sockets *sockets);
/* Logs that a socket is refused, with a rate limit. It does not close the socket. */
void sockets_log_refusal(struct sockets *sockets, const struct listen_peer *peer, const char *why);
/* Refuses all new sockets from now on. */
void sockets_stop(struct sockets *sockets);
/* Sets the current time. Call it at the start of each step. */
void sockets_set_time(struct sockets *sockets, struct kho_now now);
/* Returns the time that was set, or that of the latest receive since then. */
struct kho_now sockets_time(const struct sockets *sockets);
/* Starts OP_SEND, OP_RECEIVE or OP_CLOSE. */
void sockets_start(struct sockets *sockets, struct op *op);
/* Reads the readable sockets, in the order that the shard chooses. Call it once per step, after
 * io_engine_reap(). Returns true if some may be left, so that the next step must follow at
 * once. */
bool sockets_receive(struct sockets *sockets);
/* Makes the handles of closed connections reusable. Call it once per step, after the shard has
 * received all completed connection ops. */
void sockets_recycle(struct sockets *sockets);
/* Returns true if no connection is open. */
bool sockets_idle(const struct sockets *sockets);

#endif
