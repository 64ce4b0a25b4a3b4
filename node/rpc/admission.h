/* admission.h: enforces the limit on a shard's connections. */
#ifndef KHO_NODE_ADMISSION_H
#define KHO_NODE_ADMISSION_H

#include "node/rpc/context.h"

/* Decides whether a new connection is served, and evicts another one if that makes room. Returns 0,
 * KHO_ECONNLIMIT, or KHO_ENODEBUSY if the share is used up. */
int serve_admit(struct serve *serve, bool admin);
/* Evicts idle connections while some of the admins' reserve is in use. Returns true if it still is.
 */
bool serve_restore_reserve(struct serve *serve);

#endif
