/* witness.h: advances the nodes' witnesses, with which a rolled-back node is detected (R16). */
#ifndef KHO_CLIENT_ADMIN_REPAIR_WITNESS_H
#define KHO_CLIENT_ADMIN_REPAIR_WITNESS_H

#include "client/admin/repair/repair_state.h"

struct witness {
    bool trial;
    uint64_t epoch, map_hash; /* of the map in which the current round stamps */
    bool stamped[KHO_MAP_NODES_MAX];
    uint32_t request_count;
    struct request requests[];
};

/* Returns true if an advance is due, given the nodes that the comparison has reached. */
bool witness_is_due(const struct client *client, const struct repair *repair, struct kho_now now);
/* These start and continue the phase STAMP, and return its outcome. `own_epoch` is true if the
 * repair has just committed the current map, and a majority has it. */
int witness_stamp(struct client *client, struct repair *repair, bool own_epoch, struct kho_now now);
int witness_stamp_ended(struct repair *repair, const struct request *request, int status);
/* Returns true if enough nodes have their stamps, so that a new map cannot cost a quorum. */
bool witness_may_commit(const struct map *map, const struct repair *repair);
/* The map edit of the phase WITNESS. The update's owner is the repair. */
int witness_edit(struct client *client, struct map_update *change, struct map_update_parts *parts);
/* Returns true if the map has a witness from this round of every node that is not out. */
bool witness_is_complete(const struct map *map, const struct witness *witness);
/* Cancels the requests in flight, and frees the round's state. */
void witness_stop(struct client *client, struct repair *repair);

#endif
