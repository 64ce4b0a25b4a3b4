/* unshared.h: finds the source's records that only the target has erased.
 *
 * A site's ledger outlasts its collection. If the other site has missed an erasure, as in a
 * failover, that ledger would keep a record out of every later copy, although the source serves it.
 * If the source has stored the record again since, a copy would revive the person instead. */
#ifndef KHO_CLIENT_TOOLS_OPS_MIRROR_UNSHARED_H
#define KHO_CLIENT_TOOLS_OPS_MIRROR_UNSHARED_H

#include "client/tools/ops/mirror/session.h"

/* Counts those records of the track's collection `source` in track->unshared. It may have to list
 * all keys, so it keeps a recent result. In a mirror with `once`, warnings name the keys.
 * If there are none, the source gets the entries that it lacks, if the mirror may store them.
 * Returns 0 or an error. */
int unshared_check(struct track *track, const struct kho_collection_info *source);
/* Returns true if that check has found such records, or could not store those entries. */
bool unshared_forbids_copy(const struct track *track);
/* Describes that refusal, and returns OPS_EFAILED. */
int unshared_refuse(const struct track *track);

#endif
