/* collect.c: the command `kho audit collect`, which runs the audit job in the foreground. */
#include "client/agent/audit/audit_job.h"
#include "client/cli/common/commands.h"
#include "client/cli/output/print.h"
#include "client/cli/output/progress.h"

static int collect_run(const struct args *args)
{
    struct audit_state state = {.collector.observer = &terminal_observer};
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

const struct command command_audit_collect = {
    .words = "audit collect",
    .arguments = "DIR",
    .summary = "Copy the audit logs of all nodes into an archive.",
    .details = audit_details,
    .examples = "kho audit collect /var/lib/kho-audit --certs pki/auditor/main --retention 5y\n"
                "kho audit collect audit --once --certs pki/auditor/main",
    .options = audit_options,
    .run = collect_run,
};
