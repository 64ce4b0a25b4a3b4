/* purge_find.h: finds the partitions in which tombstones could be purged. */
#ifndef KHO_CLIENT_REPAIR_PURGE_FIND_H
#define KHO_CLIENT_REPAIR_PURGE_FIND_H

#include "client/repair/repair_internal.h"

/* Asks all replicas where old deletes could go: repair_cleaned(). */
void repair_clean(struct client *client, struct repair *repair, struct kho_now now);
/* Could they in this partition, or did some replica drop them already and others not? */
bool repair_clean_found(const struct client *client, const struct repair *repair,
                        uint32_t partition);
void repair_clean_stop(struct client *client, struct repair *repair);

#endif
