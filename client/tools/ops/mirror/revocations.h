/* revocations.h: makes the target refuse the keys that the source has revoked, except those that
 * are confined to a mirror's target (policy/revocation.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_REVOCATIONS_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_REVOCATIONS_H

#include "client/tools/ops/mirror/session.h"

/* Fails with OPS_EUSAGE if the mirror's key for the target is an admin of the source too. */
int revocations_check_confined(struct mirror *mirror);
/* Marks the keys that the track's stored map revokes, and the target does not. Call this before a
 * state with `predates_marks` is saved, because any of those keys may be a mirror's. Returns 0 or
 * an error of the target. */
int revocations_spare_stored(struct track *track);
/* Copies the revocations if the source's policy has changed. A failure does not stop the records.
 * It makes the mirror incomplete, and a later call tries again. */
void revocations_copy(struct mirror *mirror);
/* Returns 1 if the collection marks the key as confined, 0 if not, or an error of the cluster. */
int revocations_find_mark(struct remote *remote, const char *collection,
                          const uint8_t fingerprint[KHO_FINGERPRINT_SIZE]);

#endif
