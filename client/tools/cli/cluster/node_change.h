/* node_change.h: runs a change of the membership for a command, and prints its result. */
#ifndef KHO_CLIENT_TOOLS_CLI_CLUSTER_NODE_CHANGE_H
#define KHO_CLIENT_TOOLS_CLI_CLUSTER_NODE_CHANGE_H

#include "client/tools/cli/common/connect.h"
#include "client/tools/ops/membership/node_change.h"

/* Applies the change or, with --plan, shows it. `outcome` describes the result to the user, such as
 * "drained". Returns an exit code. */
int node_change_show(const struct args *args, struct rebalance *rebalance,
                     struct kho_node_change *wanted, const char *outcome);
/* Prints the failure of a change, and returns its exit code. */
int node_change_report(const struct rebalance *rebalance, const struct ops_error *error);

#endif
