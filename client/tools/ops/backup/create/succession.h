/* succession.h: decides whether a cluster and its collections may add points to a directory.
 *
 * The latest point is what a restore brings back. A reinstalled cluster, or a collection that was
 * dropped and created again, must therefore not write it. One whose records came from a restore, a
 * mirror or a take-over continues the backups of its predecessor, if handover.h allows that too.
 *
 * Both functions return 0, OPS_EFOREIGN, or the error of a point that they could not read. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_SUCCESSION_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_SUCCESSION_H

#include <internal/api/admin.h>

#include "client/tools/ops/backup/repository/catalog.h"

/* Accepts a cluster that has written to the directory before, and one that has inherited a
 * collection of the directory and can read some point. It refuses a cluster whose restore is
 * unfinished, and one whose collection is now backed up by another cluster, as after a failover.
 * If the latest policy is encrypted, one of the keys must open that or another encrypted point. */
int succession_check_cluster(const struct catalog *catalog, const struct kho_map *map,
                             struct ops_error *error);
/* Accepts the map's collection `index` if it has written to the directory before, if its name has
 * no readable points, or if it has inherited its records. */
int succession_check_collection(const struct catalog *catalog, const struct kho_map *map,
                                uint32_t index, struct ops_error *error);

#endif
