/* backup.h: backs up collections to a directory, or verifies the files there. Each backup of a
 * collection is one file, which is called a point (point.h). */
#ifndef KHO_CLIENT_OPS_BACKUP_BACKUP_H
#define KHO_CLIENT_OPS_BACKUP_BACKUP_H

#include "client/ops/backup/catalog.h"
#include "client/ops/cluster/target.h"

/* All pointers are borrowed during the call. */
struct backup_options {
    const char *dir;
    /* The collections. Without any names, all are backed up except the reserved ones and the
     * unfinished copies of restores and mirrors. */
    const char *const *names;
    size_t name_count;
    struct keyring keyring; /* if it is not empty, new points are encrypted */
    bool full;              /* start new chains */
    uint64_t full_every_ms; /* start a new chain once its full point is this old; 0 for never */
    uint64_t every_ms;      /* skip a collection until its latest point is this old */
    /* Receives each point that was written, or that was checked and can be restored. */
    void (*done)(void *arg, const struct point *point);
    /* Receives the failure of one collection or point. The others are still processed. */
    void (*failed)(void *arg, const struct ops_error *failure);
    /* Is called between pages, and returns false to cancel a backup. NULL is allowed. */
    bool (*proceed)(void *arg);
    void *arg;
    const struct ops_observer *observer;
};

/* Returns 0 if it has tried every collection. Otherwise it returns -EBUSY if another backup is
 * writing to the directory, KHO_ECANCELED, or an error of the directory or the connection. */
int backup_run(const struct target *target, const struct backup_options *options,
               struct ops_error *error);
/* Reads and verifies every point of the collections. Returns 0 if it has tried them all,
 * KHO_ENOCOLLECTION if a collection has none, or -errno. */
int backup_check(const struct backup_options *options, struct ops_error *error);

#endif
