/* lock_draft.h: applies the rules of locked collections to a draft of the map (R20). */
#ifndef KHO_CLIENT_LIB_MAP_LOCK_DRAFT_H
#define KHO_CLIENT_LIB_MAP_LOCK_DRAFT_H

#include "client/lib/map/map_update.h"

/* Call this after any edit. It pins each locked collection that is in use as an original, and notes
 * in a lock's history that it changes at `now_ms`. Returns 0, or KHO_ELOCKED if the draft breaks a
 * rule of map_lock.h, sets the lock of a copy, shortens the lock of a collection in use, or gives
 * one too short a retention or too few replicas. */
int lock_draft_finish(struct map_update_parts *parts, uint64_t now_ms);

#endif
