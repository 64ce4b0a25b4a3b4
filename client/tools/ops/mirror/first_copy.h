/* first_copy.h: divides the first round of a track's feed among lanes.
 *
 * The lanes run beside the mirror's loop, so the other tracks stay current. Only one track has
 * lanes at a time, which bounds the memory. They read the track's ledger, so stop them before that
 * changes. When all have finished, the track's own stream continues with the later changes. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_FIRST_COPY_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_FIRST_COPY_H

#include "client/tools/ops/mirror/session.h"

/* Returns true if the track must call first_copy_step() instead of reading its stream. */
bool first_copy_needs_lanes(const struct track *track);
/* Starts the lanes unless another track has some, waits briefly, and moves their progress to the
 * track's state. Returns 0 or the error of a lane. After a transient one, the lanes keep trying. */
int first_copy_step(struct track *track);
/* Ends the track's lanes, if it has any. A later step continues from their cursors. */
void first_copy_stop(struct track *track);

#endif
