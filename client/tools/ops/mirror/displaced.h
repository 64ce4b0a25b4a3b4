/* displaced.h: names the locked records that a failback takes out of service (R20).
 *
 * A failover can lose writes. The replaced collection keeps them in the trash, but the services of
 * an archive rely on finding them. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_DISPLACED_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_DISPLACED_H

#include "client/tools/ops/mirror/session.h"

/* Compares two collections of the target. If `replaced` has locked records that `successor` lacks,
 * or has with another value, it names some, and reports the mirror's work as incomplete. Returns 0,
 * or fails like session_fail(). */
int displaced_report(struct mirror *mirror, const char *replaced, const char *successor);

#endif
