/* gathering.h: lets a small commit wait briefly for the writes that its shard has promised.
 *
 * If many clients make one put at a time, nearly every record would get a sync of its own. A
 * promise announces a write, so a small commit *gathers*: it stays open while at least as many
 * writes are expected as it holds. These rules keep anybody from waiting in vain:
 *
 * - A write's *delay* is the time since its promise, which is about its client's round trip. The
 *   write waits for at most a few delays, and never longer than GATHERING_MAX_NS. One that had no
 *   promise, such as an append or a copy, does not wait.
 * - A promise counts only while it is younger than those few delays, and only if the previous write
 *   on its connection was that prompt too. Nobody thus waits for a more distant client. A client
 *   that abandons a promise is not waited for again until it has made a prompt write.
 * - A client's own promises do not count, so a lone writer never waits.
 * - Only the promises of the same principal count, and a commit with the writes of two principals
 *   starts at once. A service can therefore delay only itself. */
#ifndef KHO_NODE_RPC_GATHERING_H
#define KHO_NODE_RPC_GATHERING_H

#include "node/rpc/request.h"

enum { GATHERING_MAX_NS = 3000000 };

/* Notes that the connection has got a promise for a write, or has released one. */
void gathering_note_promise(struct conn *conn);
void gathering_note_release(struct conn *conn);
/* Notes a request that has joined server->awaiting_commit. */
void gathering_note_write(const struct request *request);

/* Tells the store whether its open commit must wait. Call it after the step's last write. */
void gathering_step(struct server *server);
/* Returns when a commit that waits must start, or UINT64_MAX. */
uint64_t gathering_deadline(const struct server *server);

#endif
