/* promote.h: the commands that retire a mirror, in its target cluster or in its source cluster. */
#ifndef KHO_CLIENT_OPS_MIRROR_PROMOTE_H
#define KHO_CLIENT_OPS_MIRROR_PROMOTE_H

#include "client/ops/copy/remote.h"

/* Turns the copy into an ordinary collection, which has every write from before
 * *ret_copied_until_ms. Returns 0, -EBUSY if the mirror is running, KHO_ENOCOLLECTION if there is
 * no complete copy, or an error of the cluster. */
int mirror_promote(struct remote *target, const char *name, uint64_t *ret_copied_until_ms,
                   struct ops_error *error);
/* Deletes the mirror's report, which would otherwise show an ever growing lag. */
int mirror_forget(struct remote *remote, const char *name, struct ops_error *error);

#endif
