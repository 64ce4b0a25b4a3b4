/* mirror_job.c: reads the options of a mirror (ops/mirror/mirror.h), and logs its events. */
#include "client/tools/program/jobs/mirror_job.h"

#include <internal/base/address.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/mirror/mirror.h"

const char *const *mirror_names(const struct args *args)
{
    static const char *const none[] = {NULL};
    return args->word_count > 0 ? args->words : none;
}

static bool proceed_cb(void *job)
{
    return job_supervise(job);
}

static void event_cb(void *arg, const struct mirror_event *event)
{
    struct job *job = arg;
    static const struct {
        enum log_level level;
        const char *code, *text;
    } events[] = {
        [MIRROR_WAITING] = {LEVEL_WARNING, "mirror_waiting", "waiting after an error: "},
        [MIRROR_RESUMED] = {LEVEL_INFO, "mirror_resumed", "the mirror has resumed"},
        [MIRROR_RESTARTED] = {LEVEL_WARNING, "mirror_restarted",
                              "the source was replaced, or its changes are no longer known"},
        [MIRROR_FILLING] = {LEVEL_INFO, "mirror_filling", "copying all records"},
        [MIRROR_FILLED] = {LEVEL_INFO, "mirror_filled", "the copy is complete"},
        [MIRROR_TRASHED] = {LEVEL_WARNING, "mirror_trashed",
                            "the target's previous collection is now in its trash"},
        [MIRROR_HELD] = {LEVEL_INFO, "mirror_held", "a hold was copied"},
        [MIRROR_RELEASED] = {LEVEL_WARNING, "mirror_released", "a hold was released"},
    };

    const char *name = event->collection;
    bool failed = event->kind == MIRROR_WAITING;
    job->failure = 0; /* the same error of another collection is no repetition */
    job_report(job, events[event->kind].level, events[event->kind].code,
               failed ? event->error->status : 0, json_pack("{s:s*}", "collection", name),
               "%s%s%s%s", name != NULL ? name : "", name != NULL ? ": " : "",
               events[event->kind].text, failed ? event->error->message : "");
}

static void warning_cb(void *arg, const char *message)
{
    static const char LEVEL[] = "warning: "; /* the log states the level itself */
    (void)arg;
    if (strncmp(message, LEVEL, strlen(LEVEL)) == 0)
        message += strlen(LEVEL);
    logger_event(LEVEL_WARNING, "mirror_warning", 0, NULL, "%s", message);
}

static bool configure(struct job *job, const struct args *args)
{
    char message[ADDRESS_MESSAGE_SIZE];
    (void)job;
    if (!args_flag(args, "to"))
        return args_fail(args, "give the target cluster with --to");
    if (!address_list_check(args_text(args, "to"), message, sizeof message))
        return args_fail(args, "--to: %s", message);
    return true;
}

/* Fills in the settings for the target cluster. It has its own etcd, if any, but uses the source's
 * etcd credentials. It also uses the source's certificate, unless --to-certs names another one. */
static int derive_target(const struct args *args, const struct target *source,
                         struct target *ret_target, struct ops_error *error)
{
    const char *certs_option = args_flag(args, "to-certs") ? "to-certs" : "certs";
    struct kho_options *checked = NULL;
    *ret_target = *source;
    ret_target->seeds = args_text(args, "to");
    ret_target->local_dir = NULL;
    ret_target->certs = args_text(args, certs_option);
    ret_target->etcd.endpoints = args_text(args, "to-etcd");
    if (ret_target->etcd.endpoints == NULL)
        ret_target->etcd = (struct target_etcd){.user = NULL};

    /* Check the options now. If they were invalid, the mirror would try to connect forever.
     * Unusable certificate files become OPS_EUSAGE, so that systemd does not restart the job. */
    int rc = target_options(ret_target, &checked, error);
    const char *problem = rc != 0 ? error->message : kho_options_error(checked);
    if (problem != NULL)
        rc = ops_fail(error, rc == 0 || rc == KHO_ECERTFILES ? OPS_EUSAGE : rc,
                      "the target cluster: %s", problem);
    kho_options_destroy(checked);
    if (rc != 0)
        return rc;

    /* The mirror must be an admin of the target, where it creates and renames collections. */
    rc = role_check(args, certs_option, ROLES_ADMIN, error);
    if (rc != 0 && !args_flag(args, "to-certs"))
        return ops_fail(
            error, rc,
            "the mirror needs the certificate of an admin for the target, and --certs is "
            "not one; name it with --to-certs");
    return rc;
}

static int run_and_log(struct job *job, const struct mirror_options *options,
                       struct ops_error *error)
{
    struct small_text count;
    uint64_t records;
    job_ready(job);
    job_report(job, LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
               "mirroring from %s to %s", options->source.seeds, options->target.seeds);

    int rc = mirror_run(options, &records, error);
    if (rc == 0)
        logger_event(LEVEL_INFO, options->once ? "mirror_caught_up" : "stopped", 0,
                     json_pack("{s:I}", "records", (json_int_t)records),
                     "the mirror has %s; %s change%s copied",
                     options->once ? "caught up" : "stopped", human_count(records, &count),
                     plural(records));
    return rc;
}

static int run(struct job *job, struct ops_error *error)
{
    static const struct ops_observer logging = {.warning = warning_cb};
    const struct args *args = &job->started;
    const struct mirror_job_state *state = job->state;
    struct mirror_options options = {.names = mirror_names(args),
                                     .once = state->once,
                                     .take_over = args_flag(args, "take-over"),
                                     .reinstate = args_flag(args, "reinstate"),
                                     .listed = args_text(args, "listed"),
                                     .same_people = args_flag(args, "same-people"),
                                     .event = event_cb,
                                     .proceed = proceed_cb,
                                     .arg = job,
                                     .observer = state->once ? &state->observer : &logging};

    for (size_t i = 0; i < args->word_count; i++)
        if (remote_check_name(args->words[i], error) != 0)
            return error->status;
    if (job_target(job, &options.source, error) != 0)
        return error->status;

    int rc = derive_target(args, &options.source, &options.target, error);
    if (rc == 0)
        rc = run_and_log(job, &options, error);
    target_fini(&options.source);
    return rc;
}

/* The job has no --take-over, which it would repeat at each restart. */
static const struct option_spec job_options[] = {MIRROR_OPTIONS, JOB_OPTIONS, {NULL, NULL, NULL}};

const struct job_type mirror_job = {
    .command = {.words = "mirror",
                .arguments = "[COLLECTION...]",
                .summary = "Keep copies of collections in another cluster.",
                .details =
                    "Copies the collections, or all of them, to the target cluster, and then "
                    "follows their changes. A copy gets its name once it is complete. It has the "
                    "source's versions, settings, holds and erasures. Until 'kho mirror promote', "
                    "services cannot write to it, and nothing in it expires.\n\n"
                    "The mirror stores its position in the target, so it can be killed, and "
                    "started again on any machine. It waits for a cluster that is down. It refuses "
                    "to run beside another mirror of a collection, or to write to one that it did "
                    "not create or that was promoted. It does not start if the source accepts its "
                    "key for the target. 'kho status' shows its lag, which is the "
                    "span of writes that a failover would lose.",
                .examples = "kho-agent mirror --to 10.1.0.1:7700,10.1.0.2:7700",
                .options = job_options},
    .state_size = sizeof(struct mirror_job_state),
    .configure = configure,
    .run = run,
};
