/* revoked.h: lets a mirror notice a promotion although the target refuses its key.
 *
 * The mirror's key for the target is revoked in the source, so that it is no admin there. A
 * promotion adopts that revocation. The source must still learn that it is outdated. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_REVOKED_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_REVOKED_H

#include "client/tools/ops/mirror/session.h"

/* Reads the target's map with the certificate for the source, and reports to the source each of the
 * mirror's collections that is in service in the target. It does nothing if a cluster is
 * unavailable, or if it has tried in the last few seconds. */
void revoked_report_promotions(struct mirror *mirror);

#endif
