/* balance.h: moves replicas until each node holds its target number. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_BALANCE_H
#define KHO_CLIENT_ADMIN_PLACEMENT_BALANCE_H

#include "client/admin/placement/placement_table.h"

/* Moves cells (placement.h) from nodes above their target to nodes below it. Returns 0 or
 * -ENOMEM. */
int placement_equalise(struct placement *p);

#endif
