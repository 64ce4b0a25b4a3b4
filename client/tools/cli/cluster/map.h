/* map.h: the JSON form of the cluster map, which `kho debug bundle` shares with `kho cluster map`.
 */
#ifndef KHO_CLIENT_TOOLS_CLI_CLUSTER_MAP_H
#define KHO_CLIENT_TOOLS_CLI_CLUSTER_MAP_H

#include <internal/api/admin.h>
#include <jansson.h>

/* Returns the whole map as an object, which the caller owns. */
json_t *map_json(const struct kho_map *map);

#endif
