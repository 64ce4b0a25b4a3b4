/* job.h: what all long-lived jobs share: their configuration and its reload, signals, the log,
 * the reload of certificates, and their status for systemd.
 *
 * A job defines a struct job_type. `kho-agent JOB` and the `kho` command that does its work
 * once both pass it to job_run(). A job logs with logger_event(), and never prints.
 *
 * The file of --config has a line "name = value" per option (internal/program/config.h), and lines
 * such as "arguments = /srv/backup notes" for the positional arguments. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOB_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOB_H

#include <internal/program/args.h>
#include <internal/program/logger.h>

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/job_record.h"
#include "client/tools/program/target_args.h"

/* The entries that the options of every job include. */
#define JOB_OPTIONS                                                                                \
    {"config", "FILE", "Read \"name = value\" lines from FILE. SIGHUP reloads it."},               \
        LOG_LEVEL_OPTION

struct job;

struct job_type {
    /* The name, help and options of `kho-agent NAME`; command.run is not used. The number of
     * arguments is checked against `command` after the file of --config has been read. */
    struct command command;
    unsigned roles;    /* the roles that --certs may have, such as ROLES_ADMIN; 0 allows all */
    size_t state_size; /* the size of job.state */
    /* The options that a reload applies besides --log-level and --json, ended by NULL. A change of
     * any other option is logged as needing a restart. */
    const char *const *reloadable;
    /* Checks the options and stores them in job->state. It is called before run(), and on a reload
     * unless `reloadable` is NULL. In a reload, job->args still has the previous options. If an
     * option is invalid, it changes nothing, and returns false after args_fail(), which the
     * args_*() functions call themselves. `args` is valid until the next successful reload. */
    bool (*configure)(struct job *job, const struct args *args);
    /* Calls job_ready(), and works until job_supervise() returns false or the work is done. Returns
     * 0, or a negative status with `error` filled in. */
    int (*run)(struct job *job, struct ops_error *error);
};

enum { JOB_CONNECTIONS_MAX = 2 };

struct job {
    void *state;             /* the job's own data, whose layout the job type defines */
    struct args started;     /* the options at the start, valid until run() has returned */
    const struct args *args; /* the options of the last successful reload, or `started` */
    unsigned reloads;        /* counts each SIGHUP, before configure() is called */
    /* The job may store the addresses of its connection pointers here. Open connections reload
     * their certificates on SIGHUP, and job_sleep() runs their event loops. */
    struct connection **connections[JOB_CONNECTIONS_MAX];
    /* The rest is private. */
    const struct job_type *type;
    const struct args *command_line;
    struct args reloaded[2]; /* storage for `args`; reloads alternate between the two */
    bool ready; /* systemd has been told that the job is ready, and not yet that it stops */
    uint64_t watchdog_ms, next_watchdog_ms;
    int failure; /* the status of the last job_report() */
    char problem[ARGS_ERROR_MAX];
};

/* Reads the configuration, starts the log, catches the signals and runs the job. A foreground
 * command passes its own `state` to set callbacks and to read results. With NULL, the state starts
 * zeroed. Returns 0, or a negative status with `error` filled in. */
int job_run(const struct job_type *type, const struct args *command_line, void *state,
            struct ops_error *error);

/* Tells systemd that the job has started. A job is ready even if no node responds. */
void job_ready(struct job *job);
/* Handles the signals that have arrived, and tells systemd's watchdog that the job is alive. It is
 * cheap, and must be called at least once per minute, also while the cluster is unreachable.
 * Returns false once SIGTERM or SIGINT has arrived. */
bool job_supervise(struct job *job);
/* Calls job_supervise() repeatedly for `ms` milliseconds, and returns its last result. It returns
 * early if the job must stop, and after a SIGHUP. */
bool job_sleep(struct job *job, uint64_t ms);
/* Like target_from_args() for job->started. KHO_ECERTFILES becomes OPS_EUSAGE, so that systemd does
 * not restart the job. Other errors stay unchanged, because they may be due to a wrong clock. */
int job_target(const struct job *job, struct target *ret_target, struct ops_error *error);
/* Connects to the cluster of job->started, and retries until a node returns the map. The caller
 * closes *ret_connection, which becomes job->connections[0]. Returns 0, or else fills in `error`
 * and returns KHO_ECANCELED if the job must stop, or another status if an option is invalid. */
int job_connect(struct job *job, struct connection **ret_connection, struct ops_error *error);
/* Returns the report under `key`. If there is no readable one, it has only the present time as its
 * last success. A failure must keep that time, or the waiver of an earlier failure would apply. */
struct run_record job_last_report(struct connection *connection, const char *key);

/* Reports what the job is doing, or with a negative `status` why it cannot work. `systemctl status`
 * shows the latest report. It is also logged as by logger_event(), unless it repeats the error
 * status of the previous report. */
void job_report(struct job *job, enum log_level level, const char *event, int status, json_t *facts,
                const char *format, ...) __attribute__((format(printf, 6, 7)));

#endif
