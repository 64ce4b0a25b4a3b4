/* attempt.h: writes the files of one backup point, and continues those of an earlier attempt. */
#ifndef KHO_CLIENT_OPS_BACKUP_ATTEMPT_H
#define KHO_CLIENT_OPS_BACKUP_ATTEMPT_H

#include "client/ops/backup/backup.h"
#include "client/ops/copy/remote.h"

enum { ATTEMPT_UNCHANGED = 1 }; /* the result of an optional point that is not needed */

/* All pointers are borrowed during attempt_run(). */
struct attempt {
    const struct backup_options *options;
    struct remote *remote;
    const struct catalog *catalog;
    const struct point_buffer *map;
    const struct kho_collection_info *collection; /* NULL for a point of the policy */
    /* The header, which the attempt completes. A continued point keeps its id and its number. */
    struct point *point;
    bool optional; /* the point is not needed if it has no records */
    /* Is called after each round of the feed while the catalog is not locked. Returns 0 for another
     * round, an error, or 1 once it has locked the catalog and given the point its number. */
    int (*round_ended)(void *arg);
    void *arg;
};

/* Returns 0, ATTEMPT_UNCHANGED, KHO_ECANCELED, or an error of the cluster or the directory. The
 * pieces stay for the next attempt, unless the error is KHO_ECURSOR. */
int attempt_run(const struct attempt *attempt, struct ops_error *error);

#endif
