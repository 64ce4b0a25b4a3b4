/* ledger_watch.h: the backup job's search for forged erasures (forgery.h).
 *
 * Each step checks the new entries while their tombstones still exist, which also keeps `kho
 * verify` cheap, and continues the rotation at a fixed rate. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_LEDGER_WATCH_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_LEDGER_WATCH_H

#include "client/tools/ops/backup/create/backup.h"
#include "client/tools/ops/erasure/forgery.h"
#include "client/tools/program/job.h"

/* It starts zeroed. */
struct ledger_watch {
    uint64_t rotation_ms; /* about how long the last rotation that it began takes, or 0 */

    /* Private state. */
    struct forgery_position position;
    uint64_t stepped_ms; /* when the last step began, by clock_ms(), or 0 */
    bool paused;         /* no mark can be stored, so further checks would only repeat long work */
};

/* All pointers are borrowed during the step. */
struct ledger_watch_request {
    struct job *job;
    const struct target *target;
    const struct backup_options *options;
    /* Begin a rotation unless one is running, and check the known forgeries again. */
    bool begin;
    struct backup_findings known;
    /* These get options->arg. A known forgery has passed if its data set is no longer in use, or if
     * a comparison of all keys with all entries has found nothing. */
    void (*found)(void *arg, const struct backup_finding *finding, const struct ops_error *failure);
    void (*passed)(void *arg, const struct backup_finding *finding);
};

/* Takes a step. Returns false if the cluster was unavailable at its start, or it was cancelled. */
bool ledger_watch_step(struct ledger_watch *watch, const struct ledger_watch_request *request);
/* Saves the rotation's position for the next process, or removes the file if no rotation is
 * running. Returns 0 or -errno. */
int ledger_watch_save(const struct ledger_watch *watch, const char *dir, struct ops_error *error);

#endif
