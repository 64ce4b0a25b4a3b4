/* mirror_job.c: reads the options of a mirror (ops/mirror/mirror.h), and logs its events. */
#include "client/agent/mirror/mirror_job.h"

#include <internal/base/address.h>

#include "client/ops/base/text.h"
#include "client/ops/mirror/mirror.h"

static bool proceed_cb(void *job)
{
    return job_supervise(job);
}

static void event_cb(void *arg, const struct mirror_event *event)
{
    struct job *job = arg;
    const char *name = job->started.words[0];
    switch (event->kind) {
    case MIRROR_WAITING:
        job_report(job, LEVEL_WARNING, "mirror_waiting", event->status,
                   json_pack("{s:s}", "cluster", event->cluster),
                   "the mirror of %s is waiting after an error in the %s cluster: %s", name,
                   event->cluster, kho_strerror(event->status));
        break;
    case MIRROR_RESUMED:
        job_report(job, LEVEL_INFO, "mirror_resumed", 0, NULL, "the mirror of %s has resumed",
                   name);
        break;
    case MIRROR_RESTARTED:
        job_report(job, LEVEL_WARNING, "mirror_restarted", event->status, NULL,
                   "%s was replaced in the source, or its changes are no longer known; the mirror "
                   "makes a new copy",
                   name);
        break;
    case MIRROR_FILLING:
        job_report(job, LEVEL_INFO, "mirror_filling", 0,
                   json_pack("{s:s}", "staging", event->staging), "copying all records of %s to %s",
                   name, event->staging);
        break;
    case MIRROR_FILLED:
        job_report(job, LEVEL_INFO, "mirror_filled", 0, NULL, "the copy of %s is complete", name);
        if (event->replaced_id != 0)
            logger_event(LEVEL_WARNING, "mirror_replaced", 0, NULL,
                         "the previous collection in the target is now named %s.%u; drop it when "
                         "you no longer need it",
                         name, event->replaced_id);
        break;
    }
}

static bool configure(struct job *job, const struct args *args)
{
    char message[ADDRESS_MESSAGE_SIZE];
    (void)job;
    if (!args_flag(args, "to"))
        return args_fail(args, "give the target cluster with --to");
    if (!address_list_check(args_text(args, "to"), message, sizeof message))
        return args_fail(args, "--to: %s", message);
    /* A daemon would repeat --take-over at each restart, and could replace a promoted copy. */
    if (args_flag(args, "take-over") && !args_flag(args, "once"))
        return args_fail(args, "--take-over requires --once");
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
    /* Check the options now. If they were invalid, the mirror would try to connect forever. */
    int rc = target_options(ret_target, &checked, error);
    const char *problem = rc != 0 ? error->message : kho_options_error(checked);
    if (problem != NULL)
        rc = ops_fail(error, rc == 0 || rc == KHO_ECERTFILES ? OPS_EUSAGE : rc,
                      "the target cluster: %s", problem);
    kho_options_destroy(checked);
    /* The mirror must be an admin of the target, where it creates and renames collections. */
    return rc == 0 ? role_check(args, certs_option, ROLES_ADMIN, error) : rc;
}

static int run_and_log(struct job *job, const struct mirror_options *options,
                       struct ops_error *error)
{
    struct small_text count;
    uint64_t records;
    job_ready(job);
    job_report(job, LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
               "mirroring %s from %s to %s", options->name, options->source.seeds,
               options->target.seeds);
    int rc = mirror_run(options, &records, error);
    if (rc == 0)
        logger_event(LEVEL_INFO, options->once ? "mirror_caught_up" : "stopped", 0,
                     json_pack("{s:I}", "records", (json_int_t)records),
                     "the mirror of %s has %s; %s change%s copied", options->name,
                     options->once ? "caught up" : "stopped", human_count(records, &count),
                     plural(records));
    return rc;
}

static int run(struct job *job, struct ops_error *error)
{
    const struct args *args = &job->started;
    struct mirror_options options = {.name = args->words[0],
                                     .once = args_flag(args, "once"),
                                     .take_over = args_flag(args, "take-over"),
                                     .event = event_cb,
                                     .proceed = proceed_cb,
                                     .arg = job,
                                     .observer = job->state};
    if (remote_check_name(options.name, error) != 0)
        return error->status;
    if (job_target(job, &options.source, error) != 0)
        return error->status;
    int rc = derive_target(args, &options.source, &options.target, error);
    if (rc == 0)
        rc = run_and_log(job, &options, error);
    target_fini(&options.source);
    return rc;
}

static const struct option_spec job_options[] = {MIRROR_OPTIONS, {NULL, NULL, NULL}};

const struct job_type mirror_job = {
    .command = {.words = "mirror",
                .arguments = "NAME",
                .summary = "Keep a copy of a collection in another cluster.",
                .details = "'kho help mirror' describes the copy, and how to promote it.",
                .examples = "kho-agent mirror people --to 10.1.0.1:7700,10.1.0.2:7700",
                .options = job_options,
                .words_min = 1,
                .words_max = 1},
    .state_size = sizeof(struct ops_observer),
    .configure = configure,
    .run = run,
};
