/* write_queue.h: keeps the queue of a shard's writes short in time (R18).
 *
 * The store accepts several MiB of writes that are not yet durable. If the disk is slow, that is
 * the work of seconds, and everything else that needs the disk waits behind it: the writes of other
 * services, the reads, the audit log and a new map.
 *
 * If the writes have a standing queue, it therefore gets a *limit*, which is what the disk writes
 * in a fraction of a second. Further writes wait in their connections, which take turns. The first
 * round of a put is then shed (shedding.h) only if so many connections wait that even one record
 * from each would fill the queue several times. For KHO_OVERLOAD_KEPT_NS after that, it is shed
 * whenever the queue is full. None of this applies to a tenant (account_limits.h) that writes
 * little. */
#ifndef KHO_NODE_RPC_WRITE_QUEUE_H
#define KHO_NODE_RPC_WRITE_QUEUE_H

#include "node/rpc/request.h"

/* Counts a request that has joined server->awaiting_commit. */
void write_queue_add(struct request *request);
/* Stops counting a request whose commit has ended. Pass them in the order of that queue. */
void write_queue_remove(const struct request *request);

/* Returns true if the connection may begin new puts, and then expects their writes. */
bool write_queue_admits(const struct conn *conn);
/* Returns true if the connection's writes must wait for a commit to complete. */
bool write_queue_is_full(const struct conn *conn);

#endif
