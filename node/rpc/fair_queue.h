/* fair_queue.h: lets the tenants take turns wherever connections wait for a shard (R18).
 *
 * In the order of arrival, an admin or a light service would wait behind every connection of a
 * crowd. A shard therefore serves its queues in rounds, in which each tenant (account_limits.h) has
 * one turn. The connections of one tenant normally keep their order.
 *
 * A turn at a rate limit or at the disk can be one record or thousands, so the workers with the
 * largest frames would get most of either, and the calls of the others would time out. While a
 * tenant's gets or puts wait, the connection that has had the smallest share therefore goes first.
 * Goyal et al. describe this order in "Start-time Fair Queueing" (SIGCOMM 1996). Listings alone
 * keep their order, because new ones would otherwise overtake those that have begun. */
#ifndef KHO_NODE_RPC_FAIR_QUEUE_H
#define KHO_NODE_RPC_FAIR_QUEUE_H

#include "node/rpc/conn.h"

/* Sorts a queue of connections into rounds. `link_offset` is the place of the queue's links in
 * struct conn. The tenants come in the order of their first connections, so the head of the queue
 * stays there, and a tenant that has just been served comes last. It takes linear time. */
void fair_queue_sort(struct queue *conns, size_t link_offset);

static inline bool fair_queue_uses_shares(const struct conn *conn)
{
    return conn->shared->now.mono_ns < conn_tenant(conn)->shares_until_ns;
}

/* Notes that the connection has just had a turn at its rate limit. */
void fair_queue_note_turn(struct conn *conn);
/* Notes that the connection has added a write of `bytes` to the disk's queue. */
void fair_queue_note_write(struct conn *conn, uint32_t bytes);
/* Adds a connection that must wait to the shard's paused ones. It takes linear time if the shares
 * decide its place, and otherwise constant time. */
void fair_queue_pause(struct queue *paused, struct conn *conn);

#endif
