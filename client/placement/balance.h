/* balance.h: moves replicas until each node holds its target number. */
#ifndef KHO_CLIENT_PLACEMENT_BALANCE_H
#define KHO_CLIENT_PLACEMENT_BALANCE_H

#include "client/placement/placement_table.h"

/* Moves cells from those that hold too much to those that lack some. -ENOMEM. */
int placement_even(struct placement *p);

#endif
