/* main.c: the `kho-agent` program. It runs one long-lived job (common/job.h), or prints help. If
 * the job fails, the last lines of its log give the cause, and the exit code is the one that `kho`
 * has for that failure. */
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/std_fds.h>
#include <internal/program/help.h>

#include "client/agent/audit/audit_job.h"
#include "client/agent/backup/backup_job.h"
#include "client/agent/common/exit_code.h"
#include "client/agent/common/kho_conf.h"
#include "client/agent/mirror/mirror_job.h"
#include "client/agent/monitor/monitor.h"
#include "client/agent/receipts/receipts_job.h"
#include "client/agent/repair/repair.h"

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
static const struct job_type *find_job(const struct args *args, const char *word)
{
    const char *name = strndupa(word, strcspn(word, "-"));
    for (size_t i = 0; i < KHO_COUNT_OF(jobs); i++)
        if (strcmp(jobs[i]->command.words, name) == 0)
            return jobs[i];
    args_fail(args, "unknown job '%s'; 'kho-agent help' lists the jobs", word);
    return NULL;
}

static int print_help(const struct args *args, const char *topic)
{
    const struct job_type *job;
    if (topic == NULL || strcmp(topic, "commands") == 0)
        print_overview();
    else if (strcmp(topic, "options") == 0)
        help_print_options("Global options", args_globals);
    else if ((job = find_job(args, topic)) != NULL)
        help_print_command(&program, &job->command);
    else
        return EXIT_USAGE;
    return EXIT_OK;
}

static int run_job(const struct job_type *job, const struct args *args)
{
    struct ops_error error;
    int rc = job_run(job, args, NULL, &error);
    if (rc == 0)
        return EXIT_OK;
    logger_event(LEVEL_ERROR, "failed", rc, NULL, "%s", error.message);
    for (char *rest = error.details; rest != NULL && *rest != '\0';)
        logger_event(LEVEL_ERROR, "failure_detail", rc, NULL, "%s", strsep(&rest, "\n"));
    return exit_code_for_status(rc);
}

static int dispatch(struct args *args, int argc, char **argv)
{
    int at = 1;
    if (argc > 1 && (strcmp(argv[1], "version") == 0 || strcmp(argv[1], "--version") == 0)) {
        printf("kho-agent %s\n", kho_version_string());
        return EXIT_OK;
    }
    while (at < argc && argv[at][0] == '-')
        if (!args_parse_option(args, argc, argv, &at))
            return EXIT_USAGE;
    if (at == argc) {
        print_overview();
        return args_flag(args, "help") ? EXIT_OK : EXIT_USAGE;
    }
    if (strcmp(argv[at], "help") == 0)
        return print_help(args, argv[at + 1]);
    const struct job_type *job = find_job(args, argv[at]);
    if (job == NULL)
        return EXIT_USAGE;
    args->command = &job->command;
    if (!args_parse_argv(args, argc, argv, at + 1))
        return EXIT_USAGE;
    return args_flag(args, "help") ? print_help(args, argv[at]) : run_job(job, args);
}

int main(int argc, char **argv)
{
    struct args args = {.program = &program};
    kho_std_fds_open();
    int code = dispatch(&args, argc, argv);
    args_fini(&args);
    return fflush(stdout) != 0 && code == EXIT_OK ? EXIT_OTHER : code;
}
