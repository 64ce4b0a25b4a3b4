/* slow_disk.h: finds the nodes whose disks are far slower than those of their peers. Quorums hide
 * such a disk until another node stops. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_SLOW_DISK_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_SLOW_DISK_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

/* Sets `disk_slow` of the snapshot's nodes, and clears `safe_to_stop` of those that hide a slow
 * disk. It returns at once unless the recent commits of a node stand out. It then watches that node
 * for up to a few seconds, in which it writes the probe's keys. If the nodes cannot be queried, it
 * finds nothing. */
void slow_disks_find(struct connection *connection, struct snapshot *snapshot);

#endif
