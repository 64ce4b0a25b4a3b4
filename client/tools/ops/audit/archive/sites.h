/* sites.h: finds the periods in which another site may have served a searched collection, and joins
 * the searches of several sites.
 *
 * A data set is *away* while it is fenced or a mirror's copy, and before a restore or a mirror has
 * brought it to the cluster. The accesses of that time are in another cluster's archive.
 *
 * A promotion and a restore look up a key that consists of SOURCE_KEY_PREFIX and the id of the
 * cluster from which the collection has come. An archive closes another one's gap only if such an
 * entry links the two, so a site that has served between them stays a gap. A restore also looks up
 * RESTORED_KEY, which shows that there was another cluster even if its archive is not searched.
 *
 * A site logs nothing when a mirror of it is promoted, but learns of that later. The mirror looks
 * up PROMOTED_KEY once it finds the promoted copy. The commands that set and lift a fence look up
 * FENCED_KEY. The actor of both is the time up to which the copies were known to follow, or 0 if
 * there is none. If a fence is lifted, a backup counts as such a copy too. A site that serves
 * beside this one, and never meets it, leaves no trace. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SITES_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_SITES_H

#include "client/tools/ops/audit/archive/search.h"

/* Returns the time up to which an archive has the logs of all current nodes. If one has never been
 * collected, that is the time of the archive. */
uint64_t sites_collected_ms(const struct checkpoint *head);

/* Call this once after search_run() of `first`, and of the searches that are linked to it by
 * `next`, which are of different clusters. Each search gets a gap for each period in which a data
 * set with one of its names was away, as far as no other archive covers that. It also sets their
 * `until_ms`.
 */
void sites_find_gaps(struct search *first);

/* Moves the accesses of the linked searches to `first`, in the order of their times. */
void sites_join_accesses(struct search *first);

/* Returns the search that has found one of the accesses of `first`. */
const struct search *sites_origin(const struct search *first, const struct access *access);

#endif
