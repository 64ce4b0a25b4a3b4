/* merging.h: replaces many small incremental points by one merged point (catalog.h), so that a
 * chain that continues for years does not slow down whoever lists the directory or restores it.
 *
 * The merged point has all their records, and the header and the map of the last one. It is never
 * merged again, so no record is copied twice. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_MERGING_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_MERGING_H

#include "client/tools/ops/backup/repository/catalog.h"

/* Finds the first run of points that is worth merging, from `*first` to before `end`. These must be
 * intact points of one chain. Returns its length and moves *first to its start, or returns 0. */
size_t merging_find(const struct catalog_entry **first, const struct catalog_entry *end);
/* Writes the merged point of such a run, which supersedes its points. `proceed` returns false to
 * cancel. Returns 0, KHO_ECANCELED or an error of catalog.h. */
int merging_write(const struct catalog *catalog, const struct catalog_entry *first, size_t count,
                  bool (*proceed)(void *arg), void *arg, struct ops_error *error);

#endif
