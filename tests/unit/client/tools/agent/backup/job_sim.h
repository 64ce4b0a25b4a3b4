/* job_sim.h: drives the backup job's core against a model of its directory and its cluster.
 *
 * The model judges only the actions, and what they leave on the disk and in the cluster. Of the
 * core's state, it reads just what the real driver does. */
#ifndef KHO_TESTS_UNIT_CLIENT_TOOLS_AGENT_BACKUP_JOB_SIM_H
#define KHO_TESTS_UNIT_CLIENT_TOOLS_AGENT_BACKUP_JOB_SIM_H

#include <internal/base/quantities.h>

#include "client/tools/agent/backup/core/core.h"

#define WEEK_MS (168 * HOUR_MS)

/* What can have a finding. */
enum subject {
    OLD_POINT,    /* only the verification reads it */
    LATEST_POINT, /* the same, but it is in the latest chain */
    NEW_POINT,    /* the loss check reads it too, once */
    FIRST_LEDGER, /* the rotation reaches it in its first step */
    LAST_LEDGER,  /* the rotation reaches it in its last step */
    THE_CHECK,
    SUBJECTS
};

enum violation {
    NO_VIOLATION,
    POINT_LATE,
    FINDING_LOST,
    FINDING_STALE,
    PRUNED_UNCHECKED,
    RESULT_LOST,
    ROTATION_SKIPPED,
    CHECK_OVERDUE,
    CHAIN_KEPT,
};

/* An outage has the bit 1 << kind for each kind of action that fails, and these bits. */
enum {
    REPORTS_DENIED = 1 << 20,
    PRUNING_LOCKED = 1 << 21,
    WRITES_IN_DOUBT = 1 << 22, /* the writes that fail take effect nevertheless */
    FULL_POINTS_FAIL = 1 << 23,
    CLUSTER_DOWN = 1 << TASK_BACKUP | 1 << TASK_SEARCH | 1 << WRITE_REPORT,
    DISK_FULL = 1 << TASK_BACKUP | 1 << WRITE_FINDING,
    DISK_GONE = ((1 << LOG_CHECKED) - 1) & ~(1 << TASK_SEARCH | 1 << WRITE_REPORT),
};

struct job_sim {
    uint64_t now_ms;
    unsigned outage;          /* the test sets this */
    enum violation violation; /* the first one */
    uint64_t checks, chains;  /* how many have been completed */
    uint64_t disturbed_ms;    /* the time of the last outage or restart */

    struct fault {
        bool exists;
        uint64_t changed_ms; /* when it was caused or repaired */
        uint64_t seen_ms;    /* when a task first told the core of it, or 0 */
        bool unread;         /* the loss check has yet to pass it */
        bool in_latest_chain;
    } faults[SUBJECTS];

    struct {
        bool findings[SUBJECTS];
        uint64_t mark_ms, chain_ms;      /* when the last check and full point ended, or 0 */
        uint64_t verified_ms, dumped_ms; /* the work that an unfinished one has done */
        unsigned steps_left;             /* of the rotation */
        bool chain_unread;               /* the loss check has yet to pass the latest full point */
    } disk;
    size_t reported; /* how many findings the cluster shows */

    /* A restart loses this. */
    struct job_process {
        struct backup_core core;
        struct backup_event event;
        struct sim_task {
            struct backup_action action;
            enum subject next; /* it has dealt with the subjects before this one */
            uint64_t worked_ms;
            bool failed, full;
        } tasks[BACKUP_TASKS_MAX];
        unsigned task_count;
        unsigned steps_left;
        bool stopping;
        bool verified, compared; /* in this round */
        bool rotated, sent;      /* since the last pruning */
        uint64_t backed_up_ms;
    } process;
};

/* All long work takes a fixed share of `check_every_ms`. */
void job_sim_init(struct job_sim *sim, uint64_t check_every_ms);
void job_sim_copy(struct job_sim *copy, const struct job_sim *sim);
void job_sim_fini(struct job_sim *sim);

/* Passes one event to the core, performs its action, and checks the guarantees of core.h. */
void job_sim_step(struct job_sim *sim);
/* Takes steps for this long, or until a violation. */
void job_sim_run(struct job_sim *sim, uint64_t duration_ms);
/* Returns the time without disturbances after which the job must have caught up. */
uint64_t job_sim_recovery_ms(const struct job_sim *sim);

/* Causes or repairs a fault. */
void job_sim_set_fault(struct job_sim *sim, enum subject subject, bool exists);
/* These restart the job, as after SIGKILL and SIGTERM. */
void job_sim_kill(struct job_sim *sim);
void job_sim_stop(struct job_sim *sim);

#endif
