/* map_draft.h: builds the map that an update proposes, by editing a copy of the current one. */
#ifndef KHO_CLIENT_LIB_MAP_MAP_DRAFT_H
#define KHO_CLIENT_LIB_MAP_MAP_DRAFT_H

#include "client/lib/map/map_update.h"

/* Runs the update's edit on a copy of the current map. Returns 0, -ENOMEM, the edit's error,
 * KHO_ELOCKED (lock_draft.h), KHO_ETOOLARGE if a ledger does not fit, -EXFULL if a name does not,
 * or KHO_EMAP if the epoch has reached its maximum. After an error, *ret_parts is NULL. */
int map_draft_create(struct client *client, struct map_update *update,
                     struct map_update_parts **ret_parts, struct kho_now now);
/* Appends a collection, whose name the draft must not have yet, and gives it its `id` and `since`.
 * A `replicas` or `dataset` of 0 selects the default. Returns 0, -EINVAL if it has more replicas
 * than the cluster, or KHO_ETOOLARGE. */
int map_draft_add_collection(struct map_update_parts *draft, const struct map_collection *settings);
/* Adds a ledger for the data set of the collection `id`, unless it has one. Does nothing if `id` is
 * unknown, a hold or a ledger. map_draft_create() calls this for each right to erase, because a
 * service cannot change the map. Returns 0, or KHO_ETOOLARGE if the map has no room. */
int map_draft_add_ledger(struct map_update_parts *parts, uint32_t id);
/* Does the same for the root of the collection's family, if the collection is a copy in which an
 * erasure may begin (map_family.h). */
int map_draft_add_root_ledger(struct map_update_parts *parts, uint32_t id);
/* Does the same for any data set. The ledger gets at least the replicas of `owner`. */
int map_draft_add_ledger_of(struct map_update_parts *parts, const struct map_collection *owner,
                            uint64_t dataset);
/* Encodes the draft into update->body, and signs it if it has a security level. Returns 0, -ENOMEM,
 * KHO_ETOOLARGE, or an error of map_decode(), signing_complete() or signing_sign().
 */
int map_draft_encode(struct client *client, struct map_update *update,
                     struct map_update_parts *parts, struct kho_now now);
/* Frees a draft from map_draft_create(). NULL is allowed. */
void map_draft_destroy(struct client *client, struct map_update_parts *parts);

#endif
