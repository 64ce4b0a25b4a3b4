/* main.c: the `kho-agent` program. It runs one long-lived job (program/job.h), or prints help. */
#include <string.h>

#include <internal/base/base.h>
#include <internal/program/help.h>
#include <internal/program/signals.h>

#include "client/tools/agent/backup/backup_job.h"
#include "client/tools/agent/monitor/monitor.h"
#include "client/tools/agent/receipts/receipts_job.h"
#include "client/tools/agent/repair/repair.h"
#include "client/tools/ops/audit/archive/mapping_guard.h"
#include "client/tools/program/job_program.h"
#include "client/tools/program/jobs/audit_job.h"
#include "client/tools/program/jobs/mirror_job.h"
#include "client/tools/program/kho_conf.h"

static const struct program program = {.name = "kho-agent", .globals = args_globals};
static const struct job_type *const jobs[] = {&repair_job, &monitor_job, &backup_job,
                                              &mirror_job, &audit_job,   &receipts_job};

enum { SUMMARY_COLUMN = 12 };

static void print_overview(void)
{
    puts("Usage: kho-agent JOB [ARGUMENT...] [OPTION...]\n\n"
         "kho-agent runs one long-lived job for a cluster, until SIGTERM.\n\n"
         "Jobs:");
    for (size_t i = 0; i < KHO_COUNT_OF(jobs); i++)
        help_print_entry(stdout, jobs[i]->command.words, jobs[i]->command.summary, SUMMARY_COLUMN);
    help_print_text(
        "\n'kho-agent help JOB' explains a job, and 'kho-agent help options' lists the options "
        "that all jobs accept. The exit codes are those of kho.\n\n"
        "A job logs to standard error, or with --json to standard output, one object per line. "
        "SIGHUP reloads its configuration and its certificate.\n\n"
        "The unit kho-agent@JOB runs a job with the file /etc/kho/kho-JOB.conf. To run a job "
        "several times, append a hyphen and any name to JOB, as in mirror-notes.");
}

/* Returns the job for a word such as "mirror" or "mirror-notes", or NULL after printing an error.
 */
static const struct command *find_job(const struct args *args, const char *word)
{
    const char *name = strndupa(word, strcspn(word, "-"));
    for (size_t i = 0; i < KHO_COUNT_OF(jobs); i++)
        if (strcmp(jobs[i]->command.words, name) == 0)
            return &jobs[i]->command;
    args_fail(args, "unknown job '%s'; 'kho-agent help' lists the jobs", word);
    return NULL;
}

int main(int argc, char **argv)
{
    const struct job_program agent = {&program, print_overview, find_job};
    signals_recover_bus_errors(mapping_guard_recover);
    return job_program_main(&agent, argc, argv);
}
