/* purge_find.h: finds the partitions in which tombstones could be purged. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_PURGE_FIND_H
#define KHO_CLIENT_ADMIN_REPAIR_PURGE_FIND_H

#include "client/admin/repair/repair_state.h"

/* These start and continue the phase FIND, and return its outcome. */
int purge_find(struct client *client, struct repair *repair, struct kho_now now);
int purge_find_request_ended(struct client *client, struct request *request, int status,
                             struct kho_now now);
/* Returns true if all replicas have responded, and either the partition may have purgeable
 * tombstones, or some replicas have purged further than others. */
bool purge_find_is_candidate(const struct client *client, const struct repair *repair,
                             uint32_t partition);
void purge_find_stop(struct client *client, struct repair *repair);
/* Returns the highest version counter whose tombstones are old enough to purge at `wall_ms`, given
 * the longest keep_deletes_s of any collection and the repair's options. */
uint64_t purge_counter_limit(const struct repair *repair, const struct map *map, uint64_t wall_ms);

#endif
