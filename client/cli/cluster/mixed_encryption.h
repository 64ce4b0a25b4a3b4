/* mixed_encryption.h: warns about a new node that is not encrypted, although other nodes are. */
#ifndef KHO_CLIENT_CLI_CLUSTER_MIXED_ENCRYPTION_H
#define KHO_CLIENT_CLI_CLUSTER_MIXED_ENCRYPTION_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"

/* Queries the nodes, and appends the warning "encryption_mixed" to `warnings` (topology.h) if it
 * applies to the node `name`. Nodes that do not respond promptly are ignored. */
void mixed_encryption_warn(struct connection *connection, const char *name, json_t *warnings);

#endif
