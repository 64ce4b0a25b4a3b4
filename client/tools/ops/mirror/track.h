/* track.h: mirrors one data set, in short steps. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_TRACK_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_TRACK_H

#include "client/tools/ops/mirror/session.h"

/* Works for a few seconds at most, unless a page or an erasure takes longer. Returns 1 if the
 * target has all that the source had when the latest round began, 0 if there is more to do, or an
 * error. KHO_ECOLLECTIONEXISTS means that the target has another collection in place of the copy. A
 * step may follow any error. */
int track_step(struct track *track);
/* Frees the track, whose streams may be open. */
void track_destroy(struct track *track);

/* Fails with KHO_ECOLLECTIONEXISTS if the target's collection `replaced` may be in service, so that
 * a take-over must not replace it with a copy of the data set. It can also return an error of the
 * target. */
int track_check_replaced(struct mirror *mirror, uint64_t dataset,
                         const struct kho_collection_info *replaced);

#endif
