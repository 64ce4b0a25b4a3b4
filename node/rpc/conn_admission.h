/* conn_admission.h: limits a shard's connections, and shares its memory among principals. */
#ifndef KHO_NODE_RPC_CONN_ADMISSION_H
#define KHO_NODE_RPC_CONN_ADMISSION_H

#include "node/rpc/context.h"

/* Decides whether a new connection is served, and evicts another one if necessary. Returns 0,
 * KHO_ECONNLIMIT, or KHO_ENODEBUSY if the buffer budget is exhausted. */
int admission_check(struct server *server, const struct account *account, bool admin);
/* Evicts idle connections while more than `clients_max` are admitted, so that the connections
 * reserved for admins become free again. Returns true if there are still too many. */
bool admission_restore_reserve(struct server *server);
/* Frees memory for the account `claimant` in a secured cluster. If another principal holds far more
 * memory, some of its connections are closed. Returns true if any were closed. */
bool admission_reclaim_memory(struct server *server, const struct account *claimant);
/* Calls admission_reclaim_memory() for a principal whose connection has waited for memory too long,
 * if there is one. */
void admission_relieve_waiters(struct server *server);

#endif
