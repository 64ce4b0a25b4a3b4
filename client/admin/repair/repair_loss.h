/* repair_loss.h: records and discards the data that a repair finds to be lost, or possibly lost. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_LOSS_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_LOSS_H

#include "client/admin/repair/repair_state.h"

/* Records any certain or possible loss in the collection that the unit has just finished.
 * `too_many_damaged` means that too few replicas of the partition are undamaged to rule out a loss.
 * Returns 0 or -ENOMEM. */
int repair_note_loss(struct client *client, struct repair_unit *unit, bool too_many_damaged);
/* Returns true if the map records a loss in the collection that is newer than all damage. */
bool repair_loss_is_recorded(const struct repair *repair, const struct map_collection *collection);
/* Returns true if the unit may give up data of its current collection. If the admin accepts the
 * loss but the map does not record it yet, it returns false, and the next pass updates the map. */
bool repair_accepts_loss(const struct repair_unit *unit);
/* A map edit that sets loss_epoch to the new epoch in each of repair->lossy_collections. */
int repair_record_losses(struct client *client, struct map_update *update,
                         struct map_update_parts *parts);
/* Discards versions whose value no replica has, if they were never acknowledged or an admin accepts
 * their loss. It covers the batch of keys that `unit` has just listed. Returns their outcome. */
int repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now);
/* Handles the end of a request to discard. Returns its unit if it was the last, else NULL. */
struct repair_unit *repair_discard_ended(struct client *client, struct request *request,
                                         int status);
void repair_discard_stop(struct client *client, struct repair_unit *unit);
/* Adds a loss for each collection and partition that has too few intact replicas without the
 * rolled-back nodes. Returns their number, or -ENOMEM. */
int repair_note_rollback_losses(struct client *client, struct repair *repair);
/* An edit of the map that salvages the rolled-back nodes. The update's owner is the repair. */
int repair_salvage(struct client *client, struct map_update *update,
                   struct map_update_parts *parts);

#endif
