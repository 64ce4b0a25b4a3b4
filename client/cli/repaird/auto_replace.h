/* give_up.h: a lost node's share goes to a spare one, or to the others; then it leaves the map. */
#ifndef KHO_CLI_GIVE_UP_H
#define KHO_CLI_GIVE_UP_H

#include "client/cli/cluster/rebalance.h"

/* `spares`: "HOST:PORT,…", running nodes without a map, the first that is free takes its place;
 * NULL or none free: the other nodes do. *ret_by: the new node's name, or "". Where it was
 * interrupted, the same again goes on. 0, or as moving_run; KHO_ENOTHOME: the node is the map's
 * home, without which nothing can be decided. */
int give_up(struct moving *moving, const char *name, const char *spares, char ret_by[33]);

#endif
