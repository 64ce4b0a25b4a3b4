/* names.h: reads from a map to which family a name belongs. internal/api/names.h has the contracts,
 * except that a name is given by its hash here. */
#ifndef KHO_CLIENT_LIB_MAP_NAMES_H
#define KHO_CLIENT_LIB_MAP_NAMES_H

#include <internal/api/names.h>
#include <internal/proto/map.h>

struct name_owner names_owner(const struct map *map, uint64_t hash);
enum name_verdict names_judge(const struct map *map, uint64_t hash, uint64_t dataset,
                              unsigned reasons);
bool names_has_role(const struct map *map, uint64_t dataset, enum name_role role);
void names_visit(const struct map *map, uint64_t dataset, kho_name_row_cb cb, void *arg);

/* Returns the name that a collection has, or that it had before it was dropped. */
static inline const char *names_name_of(const struct map_collection *collection)
{
    return collection->state == KHO_COLLECTION_TRASHED ? collection->former_name : collection->name;
}

#endif
