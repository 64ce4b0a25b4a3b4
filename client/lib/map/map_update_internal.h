/* map_update_internal.h: the functions of map_update.c that map_force.c uses. */
#ifndef KHO_CLIENT_LIB_MAP_MAP_UPDATE_INTERNAL_H
#define KHO_CLIENT_LIB_MAP_MAP_UPDATE_INTERNAL_H

#include "client/lib/map/map_update.h"

/* Enters a phase that may follow the current one. */
void map_update_set_phase(struct map_update *update, enum map_update_phase to);
/* Stops the update, and calls its `end` callback. */
void map_update_end(struct client *client, struct map_update *update, int status,
                    struct kho_now now);
/* Makes a proposal that changes nothing but the epoch. */
int map_update_propose_raise(struct client *client, struct map_update *update, struct kho_now now);
/* Returns the decoded view of the proposed map. */
struct map map_update_proposal(const struct map_update *update);
/* Returns true if the latest proposal is the current map. */
bool map_update_is_current(const struct client *client, const struct map_update *update);
/* Returns true if a node whose request ended with `status` is left out when a majority is counted.
 * That is the case if it was reinitialised, or if an admin has declared it permanently lost and it
 * is indeed unreachable or replaced by another node. */
bool map_update_node_lost(struct client *client, const struct map_update *update, uint32_t index,
                          int status, struct kho_now now);
/* Sends the proposal to the authority. Returns 0, or an error if nothing was sent. */
int map_update_commit(struct client *client, struct map_update *update, struct kho_now now);
/* Installs the committed proposal, and distributes it. */
void map_update_committed(struct client *client, struct map_update *update, struct kho_now now);
/* Pushes the current map, which contains the committed change, to all nodes. */
void map_update_distribute(struct client *client, struct map_update *update, struct kho_now now);
/* Handles a failed attempt: schedules another one, or ends the update. */
void map_update_retry(struct client *client, struct map_update *update, int cause,
                      struct kho_now now);

#endif
