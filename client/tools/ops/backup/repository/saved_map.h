/* saved_map.h: reads the cluster map, and so the policy, that a backup directory has saved. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_SAVED_MAP_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_SAVED_MAP_H

#include "client/tools/ops/backup/repository/catalog.h"

/* Reads the encoded map of the policy's last point before a time, as inventory_init_until() defines
 * that. Its signature is not checked. The caller frees ret_map->bytes. Returns 0, KHO_ENOCOLLECTION
 * or an error of the catalog. */
int saved_map_read(const char *dir, const struct keyring *keyring, uint64_t until_ms,
                   struct point_buffer *ret_map, struct ops_error *error);

#endif
