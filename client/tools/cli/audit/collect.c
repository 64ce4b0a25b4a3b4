/* collect.c: the command `kho audit collect`, which runs the audit job once. */
#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/program/jobs/audit_job.h"

static int collect_run(const struct args *args)
{
    struct audit_state state = {.collector = {.once = true, .observer = &terminal_observer}};
    const struct collector *result = &state.collector;
    struct small_text blocks, bytes;
    struct ops_error error;
    int status = job_run(&audit_job, args, &state, &error);
    if (state.has_result && args_flag(args, "json"))
        print_json_result(json_pack("{s:I, s:I, s:I}", "blocks", (json_int_t)result->blocks,
                                    "bytes", (json_int_t)result->bytes, "breaks",
                                    (json_int_t)result->breaks),
                          false);
    else if (state.has_result)
        printf("collected %s block%s (%s)\n", human_count(result->blocks, &blocks),
               plural(result->blocks), human_bytes(result->bytes, &bytes));
    return status != 0 ? report_failure(&error) : EXIT_OK;
}

static const struct option_spec collect_options[] = {AUDIT_OPTIONS, {NULL, NULL, NULL}};

const struct command command_audit_collect = {
    .words = "audit collect",
    .arguments = "DIR",
    .summary = "Bring the archive of the audit logs up to date.",
    .details = "Does the work of 'kho-agent audit', and exits when the archive has everything from "
               "before this command. It skips an unreadable block only with '--skip-after 0s'. The "
               "exit code is 3 if a node is unreachable, 5 if the last volume is incomplete, and 8 "
               "if a chain has ever been broken, or if DIR is not a listed auditor's current "
               "archive or cannot be compared with it.",
    .examples = "kho audit collect audit --certs pki/auditor/main",
    .options = collect_options,
    .run = collect_run,
    .needs_all_nodes = true,
};
