/* dataset.h: edits a draft of the map when a collection gets a name or loses it. It decides which
 * data set the collection belongs to, and where the grants go. internal/api/admin.h states these
 * rules for the callers of kho_collection_drop() and kho_collection_rename().
 *
 * Every `struct map_collection *` points into parts->collections. */
#ifndef KHO_CLIENT_LIB_CONTROL_DATASET_H
#define KHO_CLIENT_LIB_CONTROL_DATASET_H

#include "client/lib/map/map_update.h"

/* Returns true if another collection is the current one of this collection's data set. */
bool dataset_has_other_current(const struct map_update_parts *parts,
                               const struct map_collection *collection);
/* Fences a collection that has just become LIVE, if the site has other live collections and all of
 * them are fenced (R12.6). */
void dataset_extend_fence(const struct map_update_parts *parts, struct map_collection *collection);
/* Creates a collection. Unless `settings` chooses a data set, it gets that of its name. Returns 0,
 * an error of map_draft_add_collection(), KHO_ETOOLARGE if the map would have too many holds,
 * KHO_ECOLLECTIONEXISTS if the data set would have two current collections, or -ENOTUNIQ if the
 * name is of another family, or if it is no main name and `settings` chooses no data set. */
int dataset_add(struct map_update_parts *parts, const struct map_collection *settings);
/* Gives a collection the name `name`, and what belongs to that name. `holder` is the collection
 * that has the name now, or NULL. The caller drops it afterwards. Returns 0, or -ENOTUNIQ if the
 * name is of another family, or if an original would replace its copy. */
int dataset_rename(struct map_update_parts *parts, struct map_collection *collection,
                   const char *name, const struct map_collection *holder, bool take_over);
/* Sets or lifts the quarantine of a data set's collections and ledgers, and of its copies, which
 * depend on the same ledgers. Returns 0 or -EALREADY. */
int dataset_quarantine(struct map_update_parts *parts, uint64_t dataset, bool quarantined);
/* Moves a data set's collections, holds and copies to `successor`, quarantines that, and removes
 * the superseded ledgers, including those of a root that has left the map. That invalidates all
 * pointers to collections. Returns 0, -EALREADY, KHO_ETOOLARGE, or KHO_ECHANGED if `successor` does
 * not supersede the data set. */
int dataset_supersede(struct map_update_parts *parts, uint64_t dataset, uint64_t successor);
/* Call this when a mirror's copy has become LIVE. If it was the last, the copies in the trash count
 * as promoted too. Otherwise their later promotion would apply the source's outdated policy. */
void dataset_end_mirroring(struct map_update_parts *parts);
/* Moves a collection to the trash. Removes it from the map instead if `permanently` is set, or if
 * it is FILLING or already in the trash. That invalidates all pointers to collections. */
void dataset_drop(struct client *client, struct map_update *change, struct map_update_parts *parts,
                  struct map_collection *collection, bool permanently);

/* Returns true if the collection `id` is in the trash, and would come back as a predecessor of the
 * collection `of`. A grant that is withdrawn from `of` must be withdrawn from it too. */
bool dataset_is_predecessor(const struct map *map, uint32_t id, uint32_t of);

#endif
