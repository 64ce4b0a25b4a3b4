/* core.h: decides what the backup job does next. It does no I/O, and reads no clock.
 *
 * A driver performs one action at a time, and passes the resulting event to backup_core_step(),
 * which returns the next action. The driver is backup_job.c, or the simulation in the tests.
 *
 * The job works in *rounds*, at least one per minute while nothing fails. A round runs those of
 * these *tasks* that are due:
 *
 *   LOAD -> BACKUP -> VERIFY -> LOSS_CHECK -> PRUNE -> RECHECK -> SEARCH
 *
 * The regular *check* consists of VERIFY, LOSS_CHECK, PRUNE, and a SEARCH that begins a rotation.
 * A task can take days. It pauses whenever it has an event, and the core may then run other actions
 * before it resumes the task. The core guarantees the following, even across failures and restarts:
 *
 * 1. Points stay on schedule. During long tasks, and while the job waits to retry a failure,
 *    *interim* backups do all that a backup does, except for full points. A task that holds no
 *    lock is also interrupted by a *whole* backup and loss check, normally every half hour.
 * 2. No finding is lost. It is saved and reported at once, and stays until its own subject has
 *    passed a check. No progress is saved that would keep a restarted job from an unsaved finding.
 * 3. Nothing is pruned unless the verification and the loss check of that round were complete.
 * 4. A check is marked as done only after its rotation has begun and its result has been sent.
 * 5. A damaged latest chain is replaced.
 * 6. If a backup finds no room, the check does not wait for its time, because it may make room. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_CORE_CORE_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_CORE_CORE_H

#include "client/tools/agent/backup/core/finding_set.h"

enum backup_action_kind {
    /* These start a task, which runs until its first event. */
    TASK_LOAD,       /* read the keys, the saved findings and the age of the last check */
    TASK_BACKUP,     /* write the points that are due */
    TASK_VERIFY,     /* read all points, or continue to do so */
    TASK_LOSS_CHECK, /* compare the new points with the earlier ones, and raise alarms */
    TASK_PRUNE,      /* remove the chains that verified points have made unnecessary */
    TASK_RECHECK,    /* read the damaged points again */
    TASK_SEARCH,     /* take a step in the search for forged erasures */

    /* These *writes* are short. Their only event is EVENT_ENDED. */
    WRITE_FINDING,  /* save `finding` */
    WRITE_REPORT,   /* tell the cluster about the open findings */
    WRITE_REMOVAL,  /* remove the file of `finding` */
    WRITE_POSITION, /* save how far the rotation has come */
    WRITE_MARK,     /* save that a check is done */

    /* These write to the log. Their only event is EVENT_ENDED. */
    LOG_CHECKED, /* all points have been read, and the old ones pruned */
    LOG_BEHIND,  /* something has failed in this round */
    LOG_CURRENT, /* the backups are up to date again */

    ACTION_RESUME, /* continue the task that was started last and has not ended */
    ACTION_WAIT,   /* sleep until `until_ms`; the event is EVENT_TIMER or EVENT_RELOADED */
    ACTION_EXIT,   /* no task is left, and the core must not be called again */
};

struct backup_action {
    enum backup_action_kind kind;
    uint64_t until_ms; /* when a task must pause, or a wait must end, with EVENT_TIMER */

    bool interim;         /* BACKUP, LOSS_CHECK: leave out full points */
    bool renews_reports;  /* BACKUP: the cluster may still show an earlier failure */
    bool replaces_chains; /* BACKUP: start a new chain wherever the latest one has a finding */
    bool afresh;          /* VERIFY: forget what earlier attempts have verified */
    bool begins_rotation; /* SEARCH: also check the subject of each forgery completely */
    bool ends_check;      /* REPORT: it is the result of a check */

    /* For a report, this is the most urgent of the `open_count` findings, or zero. */
    struct backup_finding finding;
    size_t open_count;
};

enum backup_event_kind {
    EVENT_TIMER,    /* time has passed; this is also the first event */
    EVENT_RELOADED, /* the admin has ended a wait, so everything that waits for a retry is due */
    EVENT_LOADED,   /* the task has read `finding` from the directory */
    EVENT_FOUND,    /* the task has seen the fault `finding`, which may be known */
    EVENT_PASSED,   /* the subject of `finding` has passed a complete check, or no longer exists */
    EVENT_ALARM,    /* the task has raised an alarm, which the next backup reports */
    EVENT_FAILED,   /* a part of the task has failed with `status` */
    EVENT_ENDED,    /* the action has ended with `outcome` */
};

enum backup_outcome {
    OUTCOME_DONE,    /* a task has done all for which it has sent no EVENT_FAILED */
    OUTCOME_SKIPPED, /* a task was cancelled, or has had no cluster or no point to work on */
    OUTCOME_BUSY,    /* a task has left work undone, because another process holds a lock */
    OUTCOME_FAILED,  /* a write has failed, and may or may not have taken effect */
    OUTCOME_DENIED,  /* the job lacks the right to report */
};

struct backup_event {
    enum backup_event_kind kind;
    bool stopping; /* the job must stop, so the tasks cancel themselves once they are resumed */

    enum backup_outcome outcome;
    int status;
    struct backup_finding finding;
    bool in_latest_chain;  /* FOUND: the damage affects its collection's latest point */
    uint64_t check_age_ms; /* the end of LOAD: the age of the mark, or UINT64_MAX for none */
};

/* A task of a round can be interrupted by one whole backup, two interim backups and one loss
 * check. */
enum { BACKUP_TASKS_MAX = 5 };

/* The driver zeroes this, and sets the two intervals, which it may change at any time. All times
 * are those of one monotonic clock. */
struct backup_core {
    uint64_t every_ms, check_every_ms;

    /* The driver may read these two. */
    struct finding_set findings;
    uint64_t successes; /* counts the backups with loss checks that ended while nothing failed */

    /* The rest is private. */
    uint64_t now_ms;
    bool started, stopping;
    bool loaded;                 /* `findings` includes those of earlier processes */
    struct backup_action action; /* the one that the driver is performing */

    /* The tasks that have not ended. All but the last are paused. */
    struct backup_task_state {
        struct backup_action action;
        int failure;      /* the status of its latest EVENT_FAILED, or 0 */
        bool interrupted; /* another task has run since this one paused */
    } tasks[BACKUP_TASKS_MAX];
    unsigned task_count;

    struct {
        enum backup_stage {
            STAGE_WAIT,
            STAGE_LOAD,
            STAGE_BACKUP,
            STAGE_VERIFY,
            STAGE_LOSS_CHECK,
            STAGE_PRUNE,
            STAGE_RECHECK,
            STAGE_SEARCH,
            STAGE_LOG_CHECK,
            STAGE_ALARM,
            STAGE_END,
        } stage;
        bool failed;
        bool lacks_room;    /* a backup of this round has found the volume full */
        bool current;       /* nothing has failed since the start of the previous round */
        uint64_t retry_ms;  /* the pause after the previous round if it failed, else 0 */
        uint64_t failed_ms; /* the latest failure, or else the start, before which one may lie */
        uint64_t due_ms;
    } round;

    struct {
        uint64_t due_ms;
        bool unchecked; /* the loss check has yet to follow a backup */
        bool alarmed;   /* a new alarm waits for a backup */
    } interim;

    struct {
        uint64_t began_ms; /* the start of the latest whole backup */
        uint64_t due_ms;   /* when the next one may interrupt a task */
        bool unchecked;    /* the loss check has yet to follow such an interruption */
    } whole;

    /* The failures of the whole backup and of the whole loss check since each last succeeded. */
    struct backup_failures {
        unsigned count; /* those in close succession, as during one outage, count once */
        uint64_t latest_ms;
    } backup_failures, loss_check_failures;

    struct {
        /* How far this round has come. */
        enum { CHECK_IDLE, CHECK_DUE, CHECK_VERIFIED, CHECK_COMPARED, CHECK_PRUNED } progress;
        bool unmarked; /* the check that ended at `ended_ms` has yet to be marked */
        uint64_t ended_ms;
        /* These describe a series of incomplete attempts, and are otherwise 0. */
        uint64_t retry_ms, retry_due_ms, overdue_ms, afresh_due_ms;
    } check;

    /* The pause between the checks that a full volume causes, and when the next may begin. */
    struct {
        uint64_t pause_ms, due_ms;
    } room;

    struct {
        bool must_begin; /* a check waits for the start of its rotation */
        bool unsaved;    /* the position has changed */
        uint64_t due_ms;
    } search;

    struct {
        bool chain_wanted;
        uint64_t chain_pause_ms, chain_due_ms;
        uint64_t recheck_pause_ms, recheck_due_ms;
    } damage;

    struct {
        bool news;          /* a finding has opened or closed since the last report */
        bool result;        /* an attempt at a check has ended since then */
        uint64_t repeat_ms; /* when to repeat it, or 0 */
    } report;

    struct {
        unsigned failed; /* a bit for each kind that is not tried before `retry_due_ms` */
        uint64_t retry_due_ms;
    } writes;
};

/* Takes the event that the previous action has produced, and returns the next action. */
struct backup_action backup_core_step(struct backup_core *core, const struct backup_event *event,
                                      uint64_t now_ms);
void backup_core_fini(struct backup_core *core);

static inline bool backup_action_is_task(enum backup_action_kind kind)
{
    return kind <= TASK_SEARCH;
}

#endif
