/* head.h: mends the heads (placement.h) that have too many nodes of one zone or machine. Release
 * 0.6.0 has made such heads, and so can a change of zones or a drain. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_HEAD_H
#define KHO_CLIENT_ADMIN_PLACEMENT_HEAD_H

#include "client/admin/placement/placement_table.h"

/* Replaces each such node for which a node outside the row is allowed. The table must be full. */
void heads_replace_misfits(struct placement *p);

/* Where a head can be mended only with a node of its tail, restores the current row, and replaces
 * just that node. The next round can then put it into the head. The loads are invalid afterwards.
 */
void heads_free_successors(struct placement *p);

#endif
