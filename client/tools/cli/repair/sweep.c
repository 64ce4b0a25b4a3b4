/* sweep.c: `kho sweep` runs one full pass of the sweep (client/tools/object/sweep.h). */
#include <stdlib.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/program/jobs/repair_common.h"

#define GRACE_MAX_MS (UINT64_C(365) * 24 * 3600 * 1000)

static bool sweep_progress(const struct sweep_result *so_far, void *arg)
{
    const struct ops_progress progress = {
        .what = "sweep", .records = so_far->records, .bytes = so_far->bytes};
    (void)arg;
    ops_progress(&terminal_observer, &progress);
    return true;
}

static void sweep_print(const struct sweep_result *result, bool dry_run)
{
    struct small_text count, bytes, uploads;
    printf("%s unused record%s (%s) %s, and %s unfinished upload%s aborted\n",
           human_count(result->deleted, &count), plural(result->deleted),
           human_bytes(result->deleted_bytes, &bytes), dry_run ? "would be deleted" : "deleted",
           human_count(result->uploads_aborted, &uploads), plural(result->uploads_aborted));
    if (result->waiting > 0)
        printf("%s more (%s) can be deleted after the grace period\n",
               human_count(result->waiting, &count), human_bytes(result->waiting_bytes, &bytes));
    if (result->broken + result->failed > 0)
        printf("broken objects: %s; other failures: %s\n", human_count(result->broken, &count),
               human_count(result->failed, &uploads));
}

/* Returns EXIT_OK if the collection `name` can be swept. Otherwise it prints why not. */
static int check_collection(const struct connection *connection, const char *name)
{
    const struct kho_collection_info *info = connection_collection(connection, name);
    if (info == NULL)
        return report_no_collection(name);
    if (object_collection_is_live(info))
        return EXIT_OK;
    report_message(info->objects ? "%s is fenced, a copy or in the trash; only a collection that "
                                   "services can write to is swept"
                                 : "%s holds records, and only objects need a sweep",
                   name);
    return EXIT_USAGE;
}

/* Returns EXIT_OK, unless a sweep of everything has skipped a collection because of its fence. */
static int report_fenced(const struct connection *connection)
{
    struct kho_cluster_info info = {0};
    (void)kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        if (one->objects && one->fenced && one->state == KHO_COLLECTION_LIVE)
            return report_error(OPS_EUNHEALTHY,
                                "%s was skipped, because it is fenced; sweep the site that is in "
                                "service",
                                one->name);
    }
    return EXIT_OK;
}

static int sweep_run(const struct args *args)
{
    struct sweep_options options = {.only = args->word_count > 0 ? args->words[0] : NULL,
                                    .grace_ms = SWEEP_GRACE_MS,
                                    .upload_grace_ms = SWEEP_UPLOAD_GRACE_MS,
                                    .dry_run = args_flag(args, "plan"),
                                    .proceed = sweep_progress};
    struct sweep sweep = {NULL};
    struct sweep_result result = {0};
    struct kho_queue *queue = NULL;
    struct ops_error error;
    int code;

    if (!parse_max_rate(args, &options.bytes_per_second) ||
        !args_duration_within(args, "grace", 0, GRACE_MAX_MS, &options.grace_ms) ||
        !args_duration_within(args, "upload-grace", 0, GRACE_MAX_MS, &options.upload_grace_ms))
        return EXIT_USAGE;
    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0)
        return report_failure(&error);

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    code = options.only != NULL ? check_collection(connection, options.only) : EXIT_OK;

    /* The sweep makes blocking calls, which need a queue. It leaves its status in `result`. */
    if (code == EXIT_OK && (result.status = connection_open_queue(connection, &queue)) == 0)
        (void)sweep_pass(&sweep, queue, &options, &result);

    ops_progress(&terminal_observer, NULL);
    sweep_fini(&sweep);
    kho_queue_destroy(queue);
    int skip_code = options.only == NULL ? report_fenced(connection) : EXIT_OK;
    connection_close(connection);
    if (code != EXIT_OK)
        return code;

    if (args_flag(args, "json"))
        print_json_result(sweep_result_json(&result), false);
    else
        sweep_print(&result, options.dry_run);

    if (result.status == 0)
        return skip_code;
    char *text = sweep_error_text(&result, true);
    code = report_error(result.status, "%s", text);
    free(text);
    return code;
}

static const struct option_spec sweep_options[] = {
    {"grace", "TIME",
     "Keep what became unused less than this long ago, so that downloads can finish (default: "
     "1h)."},
    {"upload-grace", "TIME", "Abort the uploads that began this long ago (default: 7d)."},
    {"plan", NULL, "Count what would be deleted, but change nothing."},
    {"max-rate", "SIZE", "Bytes that the nodes read per second, or 'unlimited' (default: 64M)."},
    {NULL, NULL, NULL},
};

const struct command command_sweep = {
    .words = "sweep",
    .arguments = "[COLLECTION]",
    .summary = "Free the space of replaced objects and abandoned uploads.",
    .details = "The chunks of a replaced or deleted object, and those of an unfinished upload, "
               "count towards the quota until a sweep deletes them. The repair daemon sweeps by "
               "itself. This command lists all their keys, and is safe to interrupt and to "
               "repeat.\n\n"
               "Shorter grace periods can make downloads and uploads fail, but never harm a "
               "current object.",
    .examples = "kho sweep\n"
                "kho sweep scans --grace 0s --upload-grace 1d",
    .options = sweep_options,
    .run = sweep_run,
};
