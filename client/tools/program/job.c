/* job.c: runs a job; see job.h.
 *
 * An option comes from the command line, or else from the file of --config, or else from the
 * environment and kho.conf. SIGHUP reads all of them again. If they are then invalid, the job logs
 * the cause and keeps its settings. Signal handlers only set flags, so everything here runs in the
 * job's own thread, when it calls job_supervise(). */
#include "client/tools/program/job.h"

#include <stdarg.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/program/config.h>
#include <internal/program/notify.h>
#include <internal/program/signals.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/program/kho_conf.h"

enum { SIGNAL_POLL_MS = 100, RECONNECT_DELAY_MS = 2000 };

/* --- Configuration ---------------------------------------------------------------------------- */

/* Collects the options from all sources. The caller calls args_fini() even if this fails. */
static bool options_read(struct job *job, struct args *ret_args)
{
    const struct args *line = job->command_line;
    const struct config_format format = {
        .section = job->type->command.words,
        .command_line_only = (const char *const[]){"config", "help", NULL},
        .paths_start_at_file = true,
        .has_arguments = true,
        .remedy = "correct --config",
    };

    /* Each reload starts from a fresh copy of the command line, so a removed setting disappears. */
    *ret_args = (struct args){.program = line->program,
                              .command = line->command,
                              .error = job->problem,
                              .given_count = line->given_count};
    memcpy(ret_args->given, line->given, sizeof line->given);

    /* Parsing no arguments only allocates the list of words. */
    bool good = args_parse_argv(ret_args, 0, NULL, 0);
    for (size_t i = 0; good && i < line->word_count; i++)
        good = args_add_word(ret_args, line->words[i]);

    if (good && args_flag(line, "config"))
        good = config_read(ret_args, args_text(line, "config"), &format);
    return good && args_check_usage(ret_args, &job->type->command) && config_load(ret_args);
}

/* Reads the options and applies them. If it fails, it has changed nothing but *ret_args. */
static int configure(struct job *job, struct args *ret_args, struct ops_error *error)
{
    const struct job_type *type = job->type;
    uint64_t level = LEVEL_INFO;
    uint32_t deadline_ms;

    /* The deadline is parsed only so that an invalid one is refused now. */
    if (!options_read(job, ret_args) ||
        !args_choice(ret_args, "log-level", logger_levels, &level) ||
        !args_duration(ret_args, "deadline", &deadline_ms))
        return ops_fail(error, OPS_EUSAGE, "%s", job->problem);

    int rc = type->roles != 0 ? role_check(ret_args, "certs", type->roles, error) : 0;
    if (rc != 0)
        return rc;

    if ((job->reloads == 0 || type->reloadable != NULL) && !type->configure(job, ret_args))
        return ops_fail(error, OPS_EUSAGE, "%s", job->problem);

    logger_configure((enum log_level)level,
                     args_flag(ret_args, "json") ? LOGGER_JSON : LOGGER_TEXT);
    return 0;
}

static const char *value_text(const struct args *args, const char *name)
{
    const char *text = args_text(args, name);
    return text == NULL ? "unset" : text[0] == '\0' ? "set" : text;
}

static bool same_words(const struct args *a, const struct args *b)
{
    bool same = a->word_count == b->word_count;
    for (size_t i = 0; same && i < a->word_count; i++)
        same = strcmp(a->words[i], b->words[i]) == 0;
    return same;
}

/* Lists the changed options as "--name from OLD to NEW, ...". `applied` selects those that a reload
 * applies; otherwise it lists those that need a restart. The caller frees the result. */
static char *list_changes(const struct job *job, const struct args *after, bool applied)
{
    static const char *const of_log[] = {"log-level", "json", NULL};
    /* These options' values are not logged: a URL or a command may contain a secret. */
    static const char *const secret[] = {"etcd", "to-etcd", "key-command", NULL};

    /* An option that needs a restart still has its value from the start, whatever earlier reloads
     * have read. */
    const struct args *before = applied ? job->args : &job->started;
    const struct option_spec *spec;
    char *text = NULL;
    size_t size;
    FILE *list = abort_if_null(open_memstream(&text, &size));

    for (size_t i = 0; (spec = args_spec_at(after, i)) != NULL; i++) {
        const char *from = value_text(before, spec->name), *to = value_text(after, spec->name);
        bool reloadable = config_is_listed(of_log, spec->name) ||
                          config_is_listed(job->type->reloadable, spec->name);
        if (reloadable != applied || strcmp(from, to) == 0)
            continue;
        fprintf(list, "%s--%s", ftell(list) > 0 ? ", " : "", spec->name);
        if (!config_is_listed(secret, spec->name))
            fprintf(list, " from %s to %s", from, to);
    }

    if (!applied && !same_words(before, after))
        fprintf(list, "%sthe arguments", ftell(list) > 0 ? ", " : "");
    fclose(list);
    return abort_if_null(text);
}

/* Returns one of the job's connections, or NULL. */
static struct connection *connection_at(const struct job *job, size_t index)
{
    return job->connections[index] != NULL ? *job->connections[index] : NULL;
}

static void reload(struct job *job)
{
    /* Read into the slot that is not job->args, because the job may still point into job->args. */
    struct args *args = &job->reloaded[job->args == &job->reloaded[0]];
    struct ops_error error;
    job->reloads++;

    /* Renewed certificates take effect even if the configuration is invalid. */
    for (size_t i = 0; i < JOB_CONNECTIONS_MAX; i++)
        if (connection_at(job, i) != NULL)
            kho_reload_certs(connection_at(job, i)->client);

    args_fini(args);
    if (configure(job, args, &error) != 0) {
        logger_event(LEVEL_ERROR, "reload_failed", OPS_EUSAGE, NULL,
                     "the configuration was not reloaded, and the old settings stay in effect: %s",
                     error.message);
        return;
    }

    char *applied = list_changes(job, args, true), *deferred = list_changes(job, args, false);
    logger_event(LEVEL_INFO, "reloaded", 0, NULL, "configuration reloaded: %s%s",
                 applied[0] != '\0' ? "changed " : "no setting in effect has changed", applied);
    if (deferred[0] != '\0')
        logger_event(LEVEL_WARNING, "restart_needed", 0, NULL, "restart the %s job to change %s",
                     job->type->command.words, deferred);
    free(applied);
    free(deferred);
    config_log_overridden(args);

    job->args = args;
}

/* --- Signals and systemd ---------------------------------------------------------------------- */

static void catch_signals(void)
{
    sigset_t ignored;
    signals_init();
    signals_ignored(&ignored);
    for (int number = 1; number < NSIG; number++)
        if (number == SIGTERM || number == SIGINT || sigismember(&ignored, number) == 1)
            signals_catch(number, SA_RESTART);
}

void job_ready(struct job *job)
{
    job->ready = true;
    notify_send("READY=1");
}

bool job_supervise(struct job *job)
{
    if (signals_stop_requested()) {
        if (job->ready)
            notify_send("STOPPING=1");
        job->ready = false;
        return false;
    }

    for (int number; (number = signals_take()) != 0;) {
        if (number == SIGHUP)
            reload(job);
        else
            signals_log_ignored(number);
    }

    if (job->watchdog_ms != 0 && clock_ms() >= job->next_watchdog_ms) {
        notify_send("WATCHDOG=1");
        job->next_watchdog_ms = clock_ms() + job->watchdog_ms;
    }
    return true;
}

bool job_sleep(struct job *job, uint64_t ms)
{
    uint64_t end_ms = clock_ms() + ms;
    unsigned reloads = job->reloads;
    while (job_supervise(job)) {
        uint64_t now = clock_ms();
        if (now >= end_ms || job->reloads != reloads)
            return true;

        uint32_t step_ms = (uint32_t)kho_min(end_ms - now, SIGNAL_POLL_MS);

        /* Only one loop can wait, so the second connection's is polled at each step. */
        if (connection_at(job, 1) != NULL)
            uv_run(&connection_at(job, 1)->loop, UV_RUN_NOWAIT);
        if (connection_at(job, 0) != NULL)
            connection_sleep(connection_at(job, 0), step_ms);
        else
            uv_sleep(step_ms);
    }
    return false;
}

void job_report(struct job *job, enum log_level level, const char *event, int status, json_t *facts,
                const char *format, ...)
{
    char state[1024] = "STATUS=", *message = state + strlen(state);
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof state - (size_t)(message - state), format, list);
    va_end(list);

    /* Replace line breaks, because systemd would take each line for a separate notification. */
    for (char *at = message; (at = strchr(at, '\n')) != NULL;)
        *at = '?';
    notify_send(state);

    if (status == 0 || status != job->failure)
        logger_event(level, event, status, facts, "%s", message);
    else
        json_decref(facts);
    job->failure = status;
}

/* --- Running ---------------------------------------------------------------------------------- */

int job_target(const struct job *job, struct target *ret_target, struct ops_error *error)
{
    struct kho_options *options = NULL;
    int rc = target_from_args(&job->started, ret_target, error);
    /* Check the options by loading them, including the default certificate of a local cluster. */
    if (rc == 0 && (rc = target_options(ret_target, &options, error)) != 0)
        target_fini(ret_target);
    kho_options_destroy(options);
    if (rc == KHO_ECERTFILES)
        rc = error->status = OPS_EUSAGE;
    return rc;
}

int job_connect(struct job *job, struct connection **ret_connection, struct ops_error *error)
{
    struct target target;
    int rc;
    if (job_target(job, &target, error) != 0)
        return error->status;

    while ((rc = connection_create(&target, ret_connection, error)) != 0) {
        job_report(job, LEVEL_WARNING, "no_cluster", rc, NULL,
                   "cannot get the cluster map from %s: %s; retrying", target.seeds,
                   cause_is_release(rc) ? error->message : kho_strerror(rc));
        if (!job_sleep(job, RECONNECT_DELAY_MS)) {
            rc = ops_fail(error, KHO_ECANCELED, "stopped before a node returned the cluster map");
            break;
        }

        /* Check the role again, because each attempt rereads the certificate files. */
        if (job->type->roles != 0 &&
            (rc = role_check(&job->started, "certs", job->type->roles, error)) != 0)
            break;
    }

    if (rc == 0)
        job->connections[0] = ret_connection;
    if (rc == 0 && job->failure != 0)
        job_report(job, LEVEL_INFO, "connected", 0, NULL, "connected to %s", target.seeds);
    target_fini(&target);
    return rc;
}

struct run_record job_last_report(struct connection *connection, const char *key)
{
    char *text;
    struct run_record record;
    const bool is_valid = reserved_load(connection, key, &text) == 0 &&
                          run_record_decode(text, strlen(text), &record);
    free(text);
    return is_valid ? record : (struct run_record){.started_at_ms = wall_clock_ms()};
}

int job_run(const struct job_type *type, const struct args *command_line, void *state,
            struct ops_error *error)
{
    void *own_state = state == NULL ? abort_if_null(calloc(1, type->state_size)) : NULL;
    struct job job = {.state = state != NULL ? state : own_state,
                      .args = &job.started,
                      .type = type,
                      .command_line = command_line,
                      .watchdog_ms = notify_watchdog_interval_ms()};

    /* An error in the configuration must be logged too. configure() sets the final level. */
    logger_open(STDOUT_FILENO, status_code_name);
    logger_configure(LEVEL_INFO, args_flag(command_line, "json") ? LOGGER_JSON : LOGGER_TEXT);

    int rc = configure(&job, &job.started, error);
    if (rc == 0) {
        catch_signals();
        rc = type->run(&job, error);
    }

    args_fini(&job.started);
    args_fini(&job.reloaded[0]);
    args_fini(&job.reloaded[1]);
    free(own_state);
    return rc;
}
