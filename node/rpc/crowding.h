/* crowding.h: the queue for a shard's CPU, and what the shard tells those who stand in it (R18).
 *
 * A request waits for the CPU in its socket. The driver reports each socket that has bytes, and
 * then reads them in the order that this module chooses, in which the tenants take turns
 * (fair_queue.h).
 *
 * Shedding (shedding.h) cannot shorten that queue, because a refusal costs the CPU nearly as much
 * as a response. Only the clients can, by sending less. A client that has a single request in
 * flight cannot tell a queue from a slow link or a stall, though, and to pause for those would only
 * prolong them. If a connection has had to wait for many others, it is therefore *crowded*, and its
 * responses are marked with KHO_FRAME_CROWDED. A light tenant beside a crowd is not.
 *
 * If the queue is long, a client may get no response before it gives its connection up, and
 * reconnections would add to the load. The shard therefore also *warns* all connections of a tenant
 * that waits long, with a marked heartbeat.
 *
 * The mark alone changes nothing. A client pauses only if its calls also fail
 * (client/lib/base/congestion_window.h). */
#ifndef KHO_NODE_RPC_CROWDING_H
#define KHO_NODE_RPC_CROWDING_H

#include "node/rpc/context.h"

/* Queues an open connection whose socket has bytes, unless it is queued already. */
void crowding_enqueue(struct conn *conn);
/* Removes and returns the connection whose socket is to be read next, or NULL if none waits. */
struct conn *crowding_dequeue(struct server *server);
/* Returns true if a connection has just waited in a crowd for the CPU. The shard then notices late
 * that its disk has finished, and a refusal would only be repeated at the CPU's expense. */
bool crowding_cpu_is_short(const struct server *server);
/* Notes that the connection's coroutines lack a resource, for which `ahead` others wait before it.
 * Listings are not shed, so a crowd of them can only be marked. */
void crowding_note_starved(struct conn *conn, uint32_t ahead);
/* Warns the tenants that have long been waiting. Call it in each step. */
void crowding_warn(struct server *server);

#endif
