/* purge.h: purges the tombstones on which all replicas agree. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_PURGE_H
#define KHO_CLIENT_ADMIN_REPAIR_PURGE_H

#include "client/admin/repair/repair_state.h"

/* Allocates the purge, starts the phase FIND (purge_find.h), and returns its outcome. */
int purge_start(struct client *client, struct repair *repair, struct kho_now now);
/* These start and continue the phase SURVEY or PURGE at repair->next_partition, and return its
 * outcome. */
int purge_schedule(struct client *client, struct repair *repair, struct kho_now now);
int purge_request_ended(struct client *client, struct request *request, int status,
                        struct kho_now now);
/* The map edit of the phase WATERMARK. The update's owner is the repair. */
int purge_watermark_edit(struct client *client, struct map_update *change,
                         struct map_update_parts *parts);
void repair_purge_stop(struct client *client, struct repair *repair);

#endif
