/* check.h: verifies the points in a backup directory, and removes old chains. It needs no cluster,
 * and may run beside a backup. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CHECK_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_CHECK_H

#include "client/tools/ops/backup/create/backup.h"

struct check_options {
    /* The directory, the names, the keys and the callbacks. Without names, all points are checked.
     * `done` may be NULL.
     */
    const struct backup_options *backup;
    unsigned lanes;    /* how many files are verified at a time; 0 for the default */
    bool headers_only; /* read no records; `keep_s` must be 0 */
    /* If this is not 0, a chain is removed once an intact full point that follows it is this old.
     * A point stays if it has a revocation that the latest policy lacks, or a ledger entry that
     * the remaining points lack. So does the last policy of each cluster, and the last one that
     * has a dropped collection. All points of a collection or a hold are removed once it has been
     * gone from the trash for this long. The points of this age in the latest chain of a
     * collection or a hold may be merged (merging.h). Whatever an alarm keeps (alarm.h) stays. */
    uint32_t keep_s;
    uint64_t now_ms; /* the time by which those ages are measured; 0 removes nothing */
    /* NULL, or a file that lists what an interrupted check has found intact, which is not read
     * again. The caller removes it before a new check. */
    const char *journal;
    /* This receives backup->arg, and may be NULL. */
    void (*removed)(void *arg, const char *path);
};

/* Sets options->now_ms to a time that this machine and the nodes have both reached, so that one
 * fast clock removes no recent point. Returns 0, KHO_EUNAVAILABLE or an error of connecting. */
int check_confirm_time(struct check_options *options, const struct target *target,
                       struct ops_error *error);

/* Tells the backup job of `dir`, if there is one, that reading a point has failed with `status`.
 * The job then reports the damage, and replaces the chain. Errors that may be the caller's own,
 * such as a wrong key, are ignored. If the finding cannot be saved, the observer is warned. */
void check_notify_job(const char *dir, const struct catalog_entry *entry, int status,
                      const struct ops_observer *observer);

/* Reads and verifies every point of the collections, and removes the old ones. Returns 0 if it has
 * tried them all, KHO_ENOCOLLECTION if a collection has none, KHO_ECANCELED or -errno. -EBUSY means
 * that all were checked, but that old ones have stayed because of catalog_init_pinned() or a
 * running loss_check_run(). */
int check_backups(const struct check_options *options, struct ops_error *error);

#endif
