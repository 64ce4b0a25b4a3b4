/* min_moves.h: minimises the number of replicas that a new placement moves. */
#ifndef KHO_CLIENT_PLACEMENT_MIN_MOVES_H
#define KHO_CLIENT_PLACEMENT_MIN_MOVES_H

#include "client/placement/placement_table.h"

/* Makes the change of the table in force as small as it can be; each node keeps its share, rounded
 * up or down. -ENOMEM. */
int placement_least(struct placement *p);

#endif
