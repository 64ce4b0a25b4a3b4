/* map_force.h: commits the proposal of a map update by sending it to a majority of the nodes. */
#ifndef KHO_CLIENT_LIB_MAP_MAP_FORCE_H
#define KHO_CLIENT_LIB_MAP_MAP_FORCE_H

#include "client/lib/map/map_update.h"

/* Returns true if no authority can commit the update, so a majority of the nodes must do so. */
bool map_force_needed(const struct client *client, const struct map_update *update);
/* Starts a forced update by requesting the maps of the nodes, except the lost authority and those
 * that are out. Returns 0 or an error. */
int map_force_gather(struct client *client, struct map_update *update, struct kho_now now);
/* Drops the requests of the GATHER phase, and frees the maps that it has received. */
void map_force_nodes_free(struct client *client, struct map_update *update);

#endif
