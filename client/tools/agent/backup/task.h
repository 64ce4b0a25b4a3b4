/* task.h: performs the tasks that the core (core/core.h) asks for.
 *
 * A task calls a blocking operation of client/tools/ops in a coroutine. The operation's callbacks
 * start no work. They only pause the task with an event, and the core decides what follows. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_TASK_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_TASK_H

#include "client/tools/agent/backup/core/core.h"
#include "client/tools/agent/backup/coroutine.h"
#include "client/tools/agent/backup/ledger_watch.h"
#include "client/tools/ops/backup/repository/alarm.h"

/* What the tasks of one job share. */
struct task_context {
    /* The job sets these, and zeroes the rest. */
    struct job *job;
    const struct finding_set *findings; /* the core's; it changes while a task is paused */
    struct target target;
    struct backup_options options; /* no callbacks; the tasks renew the keys and `checked_ms` */
    uint32_t keep_s;
    bool thresholds_reviewed; /* mistyped names have been logged since the last reload */

    struct ledger_watch ledgers;
    struct alarms alarms;  /* those that have been logged; the job frees the items */
    uint64_t confirmed_ms; /* the time that the nodes confirmed before the last verification */
};

/* All members are private. It must not move until it has ended. */
struct task {
    struct task_context *context;
    struct backup_action action;
    struct backup_options options; /* a copy, which a reload does not change */
    struct coroutine coroutine;
    struct backup_event event; /* why it has paused or ended */
    bool started, failed;
};

/* Returns the time for the core. It includes any time for which the machine was suspended. */
uint64_t task_clock_ms(void);

/* Runs a task until its first event, and returns that. */
struct backup_event task_start(struct task *task, struct task_context *context,
                               const struct backup_action *action);
/* Runs a task that has not returned EVENT_ENDED until its next event. */
struct backup_event task_resume(struct task *task, uint64_t until_ms);

#endif
