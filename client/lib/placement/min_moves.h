/* min_moves.h: minimises the number of replicas that a new placement moves. */
#ifndef KHO_CLIENT_LIB_PLACEMENT_MIN_MOVES_H
#define KHO_CLIENT_LIB_PLACEMENT_MIN_MOVES_H

#include "client/lib/placement/placement_table.h"

/* Minimises the difference between the new table and the current one, while each node keeps its
 * target, rounded up or down. Returns 0 or -ENOMEM. */
int placement_minimise_moves(struct placement *p);

#endif
