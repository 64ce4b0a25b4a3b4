/* directory_watch.h: makes `kho status` warn if a directory of backups, audit volumes or receipts
 * is not the expected one, has lost files, or is on a volume that is filling. It also reports the
 * times of the directory's off-site copy, so that the program that copies needs no certificate.
 *
 * A directory cannot show that by itself, so its tally (tally.h) is compared with its last report
 * in the cluster. In that run_record, `point` is the number of files. A failure keeps the last good
 * tally, and has a code of job_record.h. A waiver (protection.h) accepts the directory as it is.
 *
 * No other directory of a client needs this. The repair job and the mirror keep their state in the
 * clusters, the monitor keeps none, and a gateway brings its key tables up to date from the feed.
 */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_DIRECTORY_WATCH_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_DIRECTORY_WATCH_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/job_record.h"

enum directory_state {
    DIRECTORY_UNKNOWN,   /* it or its report cannot be read, or its first report not be stored */
    DIRECTORY_EXPECTED,  /* it matches its last report, has none, or was accepted by a waiver */
    DIRECTORY_REPLACED,  /* it is another directory */
    DIRECTORY_INCOMPLETE /* it is the same directory, but has lost files */
};

/* Compares and reports the files of `dir` that match a shell pattern. Call it before and after
 * adding files. An `auditor` has one report. Others pass NULL, and share HEALTH_DIRECTORIES_MAX
 * reports, of which a new directory takes the oldest without a failure. If the cluster or the
 * directory cannot be read, it does nothing, because the job's own report then lapses. */
void directory_watch(struct connection *connection, const char *auditor, const char *dir,
                     const char *pattern);
/* Does the same for a large directory, whose `files` the caller has counted. No other process may
 * report this directory. */
void directory_watch_counted(struct connection *connection, const char *dir, uint64_t files);

/* An audit archive is too large to be listed, and mostly grows within its last file. */
struct archive_watch {
    /* The caller measures these. The position rises with every block that the archive gets. */
    uint64_t files, position;
    bool lacks_acknowledged;  /* the nodes say so; it counts only if the report has no position */
    struct run_record report; /* the last report, if the archive was the expected one, or zero */
};
/* Returns true if the auditor's report is readable, and has a position. */
bool directory_watch_has_position(struct connection *connection, const char *auditor);
/* Works like directory_watch() for an auditor's archive, which no other process may report. Returns
 * the result of the comparison. An archive that is behind its reported position is an outdated
 * copy. It gets a new id, and so remains another directory even once it has caught up. */
enum directory_state directory_watch_archive(struct connection *connection, const char *auditor,
                                             const char *dir, struct archive_watch *archive);
/* Starts to report that the expected archive has reached `position`, unless that is no news. It
 * does not wait, so it can be called after each commit. */
void directory_watch_advance(struct connection *connection, const char *auditor,
                             struct archive_watch *archive, uint64_t position);

#endif
