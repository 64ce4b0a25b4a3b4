/* admission.h: enforces the limit on a shard's connections. */
#ifndef KHO_NODE_RPC_ADMISSION_H
#define KHO_NODE_RPC_ADMISSION_H

#include "node/rpc/context.h"

/* Decides whether a new connection is served, and evicts another one if necessary. Returns 0,
 * KHO_ECONNLIMIT, or KHO_ENODEBUSY if the buffer budget is exhausted. */
int admission_check(struct server *server, bool admin);
/* Evicts idle connections while more than `clients_max` are admitted, so that the connections
 * reserved for admins become free again. Returns true if there are still too many. */
bool admission_restore_reserve(struct server *server);

#endif
