/* purge_find.h: finds the partitions in which tombstones could be purged. */
#ifndef KHO_CLIENT_LIB_REPAIR_PURGE_FIND_H
#define KHO_CLIENT_LIB_REPAIR_PURGE_FIND_H

#include "client/lib/repair/repair_state.h"

/* Queries all replicas for partitions with purgeable tombstones, and then calls
 * repair_purge_schedule(). */
void purge_find(struct client *client, struct repair *repair, struct kho_now now);
/* Returns true if the partition may have purgeable tombstones, or if some replicas have purged
 * further than others. */
bool purge_find_is_candidate(const struct client *client, const struct repair *repair,
                             uint32_t partition);
void purge_find_stop(struct client *client, struct repair *repair);

#endif
