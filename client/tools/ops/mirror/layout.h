/* layout.h: mirrors the CSV header of a collection (transfer/csv_layout.h), so that an export has
 * it after a failover too. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_LAYOUT_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_LAYOUT_H

#include "client/tools/ops/mirror/session.h"

/* Gives the track's complete copy the layout of its source, if that is due. It does nothing if the
 * mirror may not read the source's layouts, and only warns of an error. */
void layout_copy(struct track *track);

#endif
