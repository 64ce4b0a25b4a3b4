/* snapshot_text.h: prints a snapshot for people, as `kho status` shows it. */
#ifndef KHO_CLIENT_TOOLS_CLI_HEALTH_SNAPSHOT_TEXT_H
#define KHO_CLIENT_TOOLS_CLI_HEALTH_SNAPSHOT_TEXT_H

#include "client/tools/ops/health/snapshot.h"

/* Prints the snapshot on stdout. `details` expands the abridged lists, such as that of the
 * problems. It adds the tables of node_table.h and of the principals, and what blocks a
 * rebalance. */
void snapshot_print(const struct snapshot *snapshot, bool details);

#endif
