/* dump.h: writes the files of one backup point, and continues those of an earlier attempt. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_DUMP_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_DUMP_H

#include "client/tools/ops/backup/create/backup.h"
#include "client/tools/ops/copy/remote.h"

enum { DUMP_UNCHANGED = 1 }; /* the result of an optional point that is not needed */

/* All pointers are borrowed during dump_run(). */
struct dump {
    const struct backup_options *options;
    struct remote *remote;
    const struct catalog *catalog;
    const struct point_buffer *map;
    const struct kho_collection_info *collection; /* NULL for a point of the policy */
    const struct kho_result *records;             /* what a point of the policy holds */
    size_t record_count;
    /* The header, which the dump completes. A continued point keeps its id and its number. */
    struct point *point;
    bool optional; /* the point is not needed if it has no records */
    /* Is called after each round of the feed while the catalog is not locked. Returns 0 for another
     * round, an error, or 1 once it has locked the catalog and given the point its number. */
    int (*round_ended)(void *arg);
    void *arg;
    /* Is called with `alive_arg` on the caller's thread, for as long as the dump runs. */
    void (*alive)(void *alive_arg);
    void *alive_arg;
};

/* Returns 0, DUMP_UNCHANGED, KHO_ECANCELED, or an error of the cluster or the directory. The
 * pieces stay for the next attempt, unless the error is KHO_ECURSOR. */
int dump_run(const struct dump *dump, struct ops_error *error);

#endif
