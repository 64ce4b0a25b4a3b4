/* names.h: reads from a map to which family a name belongs. internal/api/names.h has the contracts,
 * except that a name is given by its hash here, unless its pattern counts too. */
#ifndef KHO_CLIENT_LIB_MAP_NAMES_H
#define KHO_CLIENT_LIB_MAP_NAMES_H

#include <internal/api/names.h>
#include <internal/proto/map.h>

struct name_owner names_owner(const struct map *map, uint64_t hash);
/* Works like names_owner(), but an unknown name belongs to the owner of its pattern. */
struct name_owner names_find(const struct map *map, const char *name);
enum name_verdict names_judge(const struct map *map, struct name_owner owner, uint64_t dataset,
                              unsigned reasons);
bool names_has_role(const struct map *map, uint64_t dataset, enum name_role role);
void names_visit(const struct map *map, uint64_t dataset, kho_name_row_cb cb, void *arg);

/* Returns the hash of the name's pattern (name_rows.h), or 0 if the name has no digit. */
uint64_t names_pattern_hash(const char *name);

/* Returns true if the name, which was last used for `dataset`, must have a row of its own. Without
 * one, it would count as a main name, and an unrelated new collection would join an old family.
 * That is so if the family's id is derived from the name, even if only a backup has the family. It
 * is also so while the trash or a ledger shows the name as that of a root. */
bool names_leads_to_root(const struct map *map, uint64_t hash, uint64_t dataset);

/* An ordinary collection may leave behind a row for its name, and one for withdrawn grants. */
enum { NAMES_ROWS_PER_COLLECTION = 2 };
/* Returns the rows that are neither used nor reserved. Each collection reserves those that it may
 * leave behind, so that a full table prevents no drop and no release of a hold, unless merges have
 * taken those rows. */
size_t names_room(const struct map *map);
/* Returns the room that a collection or a hold of this data set needs to get the name. It needs
 * none to continue a data set under a known name, so that a full table prevents no such restore. */
size_t names_rows_needed(const struct map *map, const char *name, uint64_t dataset);
/* Returns true if kho_names_forget() removes the row. */
bool names_is_outdated(const struct map *map, struct name_row row, uint32_t until_s);

/* Returns the name that a collection has, or that it had before it was dropped. */
static inline const char *names_name_of(const struct map_collection *collection)
{
    return collection->state == KHO_COLLECTION_TRASHED ? collection->former_name : collection->name;
}

#endif
