/* job_program.c: see job_program.h. */
#include "client/tools/program/job_program.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/std_fds.h>
#include <internal/program/help.h>

#include "client/tools/program/exit_code.h"
#include "client/tools/program/job.h"

static int print_help(const struct job_program *jobs, const struct args *args, const char *topic)
{
    const struct command *command;
    if (topic == NULL || strcmp(topic, "commands") == 0)
        jobs->print_overview();
    else if (strcmp(topic, "options") == 0)
        help_print_options("Global options", jobs->program->globals);
    else if ((command = jobs->find_command(args, topic)) != NULL)
        help_print_command(jobs->program, command);
    else
        return EXIT_USAGE;
    return EXIT_OK;
}

/* Runs the command "help", whose arguments begin at argv[at]. Options do not affect the help. */
static int run_help(const struct job_program *jobs, const struct args *args, int argc, char **argv,
                    int at)
{
    if (at + 1 < argc && argv[at + 1][0] != '-') {
        args_fail(args, "too many arguments: %s help [COMMAND]", args->program->name);
        return EXIT_USAGE;
    }
    return print_help(jobs, args, argv[at]);
}

/* Runs the command "version", whose options begin at argv[at]. */
static int print_version(struct args *args, int argc, char **argv, int at)
{
    static const struct command command = {.words = "version", .arguments = ""};
    args->command = &command;
    if (!args_parse_argv(args, argc, argv, at) || !args_check_usage(args, &command))
        return EXIT_USAGE;

    if (args_flag(args, "json"))
        printf("{\"code\":\"OK\",\"version\":\"%s\"}\n", kho_version_string());
    else
        printf("%s %s\n", args->program->name, kho_version_string());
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

static int dispatch(const struct job_program *jobs, struct args *args, int argc, char **argv)
{
    int at = 1;
    while (at < argc && argv[at][0] == '-' && strcmp(argv[at], "--version") != 0)
        if (!args_parse_option(args, argc, argv, &at))
            return EXIT_USAGE;

    if (at == argc) {
        jobs->print_overview();
        return args_flag(args, "help") ? EXIT_OK : EXIT_USAGE;
    }
    if (strcmp(argv[at], "version") == 0 || strcmp(argv[at], "--version") == 0)
        return print_version(args, argc, argv, at + 1);
    if (strcmp(argv[at], "help") == 0)
        return run_help(jobs, args, argc, argv, at + 1);

    args->command = jobs->find_command(args, argv[at]);
    if (args->command == NULL || !args_parse_argv(args, argc, argv, at + 1))
        return EXIT_USAGE;
    if (args_flag(args, "help"))
        return print_help(jobs, args, argv[at]);

    /* A command without a function of its own is the member `command` of a job type. */
    if (args->command->run != NULL)
        return args->command->run(args);
    return run_job(KHO_CONTAINER_OF(args->command, struct job_type, command), args);
}

int job_program_main(const struct job_program *jobs, int argc, char **argv)
{
    struct args args = {.program = jobs->program};
    kho_std_fds_open();
    int code = dispatch(jobs, &args, argc, argv);
    if (fflush(stdout) != 0 && code == EXIT_OK) {
        args_fail(&args, "cannot write to standard output: %s", strerror(errno));
        code = EXIT_OTHER;
    }

    args_fini(&args);
    return code;
}
