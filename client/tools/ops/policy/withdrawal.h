/* withdrawal.h: finds out whether a withdrawal of access has reached every node.
 *
 * A change of the map is complete once a majority of the nodes has it. But each node checks access
 * against its own map, and repair spreads a record that only one node has accepted. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_WITHDRAWAL_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_WITHDRAWAL_H

#include "client/tools/ops/cluster/connection.h"

/* Sends the client's map to all nodes. Returns the names of those that are not known to have it or
 * a later one, as "a,b", for the caller to free. Returns NULL if there are none, or if the cluster
 * is insecure. */
char *withdrawal_deliver(struct connection *connection);

#endif
