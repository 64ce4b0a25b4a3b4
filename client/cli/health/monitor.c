/* monitor.c: `kho monitor` runs the monitor job in the foreground. */
#include "client/agent/monitor/monitor.h"
#include "client/cli/common/commands.h"
#include "client/cli/output/print.h"

static int monitor_run(const struct args *args)
{
    struct ops_error error;
    return job_run(&monitor_job, args, NULL, &error) == 0 ? EXIT_OK : report_failure(&error);
}

const struct command command_monitor = {
    .words = "monitor",
    .arguments = "",
    .summary = monitor_summary,
    .details = monitor_details,
    .examples = "kho monitor\n"
                "kho monitor --listen 10.0.0.5:7780 --https-cert web.pem --https-key web.key",
    .options = monitor_options,
    .run = monitor_run,
};
