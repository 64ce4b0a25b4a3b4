/* fair_queue.h: lets the tenants take turns wherever connections wait for a shard (R18).
 *
 * In the order of arrival, an admin or a light service would wait behind every connection of a
 * crowd. A shard therefore serves its queues in rounds, in which each tenant (account_limits.h) has
 * one turn. The connections of one tenant keep their order. */
#ifndef KHO_NODE_RPC_FAIR_QUEUE_H
#define KHO_NODE_RPC_FAIR_QUEUE_H

#include "node/rpc/conn.h"

/* Sorts a queue of connections into rounds. `link_offset` is the place of the queue's links in
 * struct conn. The tenants come in the order of their first connections, so the head of the queue
 * stays there, and a tenant that has just been served comes last. It takes linear time. */
void fair_queue_sort(struct queue *conns, size_t link_offset);

#endif
