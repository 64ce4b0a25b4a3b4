/* health.h: the conditions in which a running shard does not do all of its work.
 *
 * Every condition is a statistic that is 0 while the shard is healthy. The shard checks these
 * statistics once per second and whenever a client requests them. It writes one log line when a
 * condition starts and one when it ends. `kho status` derives a node's state from the same
 * statistics. To add a condition, add its statistic to KHO_STATS, and a row to the tables in
 * health.c, client/admin/cluster/health.c and client/tools/ops/cluster/node_conditions.c.
 *
 * Nodes do not talk to each other, so a shard learns the cluster's time and epoch from its clients.
 * That information affects only statistics and log lines, never the response to a request. */
#ifndef KHO_NODE_SERVER_ADMIN_HEALTH_H
#define KHO_NODE_SERVER_ADMIN_HEALTH_H

#include <internal/proto/wire.h>

#include "node/rpc/context.h"

/* Initialises the estimate of the cluster's time (wire.h) from the shard's own clock. Skew is
 * therefore detected only if that clock later jumps, or if a client reports the skew. */
void health_start(struct health *health, struct kho_now now);

/* Times a disk operation from when the driver takes it until it completes. */
static inline void health_op_started(struct health *health, struct op *op, struct kho_now now)
{
    op->started_ns = now.mono_ns;
    queue_push(&health->disk_ops, &op->in_flight);
}
static inline void health_op_completed(struct op *op)
{
    queue_remove(&op->in_flight);
}

/* Records that a client was refused because all connections are in use. */
void health_client_refused(struct health *health, struct kho_now now);
/* Records that a client of this cluster uses the map of `epoch`. */
void health_epoch_seen(struct server *server, uint64_t epoch);
/* Records the clock skew and the epoch that a client found by comparing the nodes. They replace the
 * shard's own estimates. */
void health_reported(struct server *server, const struct wire_health_report *report);

/* Sets the statistics that this module measures; `stats` has STAT_COUNT entries. */
void health_stats(const struct server *server, uint64_t *stats);
/* Logs the conditions that started or ended since the previous check. */
void health_check(struct server *server);
/* Returns when health_check() must run even if nothing else wakes the shard, or UINT64_MAX. */
uint64_t health_deadline(const struct server *server);

#endif
