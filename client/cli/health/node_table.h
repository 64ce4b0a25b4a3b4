/* node_table.h: presents the statistics of nodes as health conditions and as two tables. The first
 * table shows each node's identity and state, the second its use of disk and memory. */
#ifndef KHO_CLIENT_CLI_CLUSTER_NODE_TABLE_H
#define KHO_CLIENT_CLI_CLUSTER_NODE_TABLE_H

#include "client/cli/util/print.h"
#include "client/ops/cluster/node_conditions.h"

/* The functions below take the member "nodes" of a snapshot, or one of its elements; see
 * client/doc/status-json.md. */

/* Returns the version of a node that responded, or "unknown" if its report is invalid. */
const char *node_version(const json_t *node);
/* Returns the colour of the node's state. */
enum table_mark node_mark(const json_t *node);
/* Builds the first table, with one row per node. The caller calls table_fini(). */
void node_table_states(const json_t *nodes, struct table *ret_table);
/* Builds the second table, with one row per node that responded. */
void node_table_usage(const json_t *nodes, struct table *ret_table);

#endif
