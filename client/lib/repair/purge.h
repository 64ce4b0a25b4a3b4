/* purge.h: purges the tombstones on which all replicas agree. */
#ifndef KHO_CLIENT_LIB_REPAIR_PURGE_H
#define KHO_CLIENT_LIB_REPAIR_PURGE_H

#include "client/lib/repair/repair_state.h"

/* Makes the replicas purge the old tombstones on which they agree, and then ends the repair with
 * status 0. */
void repair_purge(struct client *client, struct repair *repair, struct kho_now now);
void repair_purge_schedule(struct client *client, struct repair *repair, struct kho_now now);
void repair_purge_stop(struct client *client, struct repair *repair);
/* Returns the highest version counter whose tombstones are old enough to purge at `wall_ms`, given
 * the longest keep_deletes_s of any collection and the repair's options. */
uint64_t purge_counter_limit(const struct repair *repair, const struct map *map, uint64_t wall_ms);

#endif
