/* node_table.h: the tables of `kho status --details`. The caller calls table_fini() for each. */
#ifndef KHO_CLIENT_TOOLS_CLI_HEALTH_NODE_TABLE_H
#define KHO_CLIENT_TOOLS_CLI_HEALTH_NODE_TABLE_H

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/health/snapshot.h"

/* Returns the colour of the node's state. */
enum table_mark node_mark(const struct snapshot_node *node);
/* Builds a table with the identity and the state of each node. */
void node_table_states(const struct snapshot *snapshot, struct table *ret_table);
/* Builds a table with the disk and memory use of each node that responded. */
void node_table_usage(const struct snapshot *snapshot, struct table *ret_table);
/* Builds a table of the nodes' master keys, audit logs and erasures; empty if security is off. */
void node_table_privacy(const struct snapshot *snapshot, struct table *ret_table);

#endif
