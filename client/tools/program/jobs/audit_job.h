/* audit_job.h: the job that collects the audit logs into an archive. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOBS_AUDIT_JOB_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOBS_AUDIT_JOB_H

#include "client/tools/ops/audit/collector.h"
#include "client/tools/ops/health/directory_watch.h"
#include "client/tools/ops/health/job_record.h"
#include "client/tools/program/job.h"

/* The verification of the archive, which has its own thread so that it does not delay collecting.
 * While `running` is set, the members from `status` on belong to that thread. */
struct archive_check {
    const char *dir, *ca;
    uint64_t every_ms, due_ms;
    uv_thread_t thread;
    bool running;
    _Atomic bool done, stop;
    int status;
    uint64_t flaws; /* the changed files and the broken chains */
    uint64_t rotation_ms;
    struct ops_error failure; /* describes `status`, and names the files */
};

struct audit_state {
    struct collector collector;
    struct archive_check check;
    struct run_record verified;     /* the result of the last verification; see job_last_report() */
    enum directory_state directory; /* the latest result that was not DIRECTORY_UNKNOWN, if any */
    bool unconfirmed;               /* a warning says that the directory cannot be compared */
    struct archive_watch volumes;
    /* The position at which this run has found the directory, until that has been compared with
     * the report, and then UINT64_MAX. */
    uint64_t uncompared_position;
    uint64_t report_due_ms, position_due_ms;
    bool may_create; /* the first archive may begin where a volume seems to be missing */
    bool failing;    /* a failure has been reported, and nothing has been collected since */
    bool has_result; /* a run with `once` has ended, and the collector has its totals */
};

extern const struct job_type audit_job;

/* The options that the job and `kho audit collect` share. */
#define AUDIT_OPTIONS                                                                              \
    {"retention", "TIME", "Remove what was collected longer ago than this (default: keep all)."},  \
        {"skip-after", "TIME",                                                                     \
         "Skip a block that a node cannot read for this long (default: 10m)."},                    \
        BULK_RATE_OPTION

json_t *gap_json(const struct gap *gap);

#endif
