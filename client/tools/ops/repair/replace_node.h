/* replace_node.h: moves the replicas of a lost node to a standby node or to the remaining nodes,
 * and then removes it from the map. The repair job decides when that happens. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_REPLACE_NODE_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_REPLACE_NODE_H

#include "client/tools/ops/repair/rebalance.h"

/* Replaces the node `name`. `standbys` is a list "HOST:PORT,..." of running nodes without a map,
 * and the first usable one takes over. If it is NULL or none is usable, the remaining nodes take
 * over. `ret_new_name` receives the new node's name, or "". Calling this again resumes an
 * interrupted replacement.
 *
 * Returns 0, an error of the rebalance, or KHO_ENOTAUTHORITY if the lost node is the map authority,
 * without which no map change can be committed. */
int replace_node(struct rebalance *rebalance, const char *name, const char *standbys,
                 char ret_new_name[33]);

#endif
