/* main.c: dispatches the commands of kho-bench. The exit code is 0 on success, 1 if an operation
 * failed or a record differed, and 2 for a usage error. */
#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/file_limit.h>
#include <internal/base/std_fds.h>
#include <internal/program/help.h>
#include <kho/kho.h>

#include "bench/engine/engine.h"
#include "bench/load/load_main.h"
#include "bench/scenarios/scenarios.h"
#include "bench/util/message.h"

static const struct program program = {.name = "kho-bench"};

static const struct benchmark {
    const char *heading; /* the title of a help section that starts here, or NULL */
    const struct program *program;
    const struct command *command;
    int (*run)(const struct args *args);
} benchmarks[] = {
    {"Throughput and latency of a cluster", &load_program, &load_commands[LOAD_PUT], load_main},
    {NULL, &load_program, &load_commands[LOAD_APPEND], load_main},
    {NULL, &load_program, &load_commands[LOAD_GET], load_main},
    {NULL, &load_program, &load_commands[LOAD_MIXED], load_main},
    {"Scenarios", &program, &national_command, national_main},
    {NULL, &program, &churn_command, churn_main},
    {NULL, &program, &feed_command, feed_main},
    {"Storage engine", &program, &engine_command, engine_main},
};

static const char usage_end[] =
    "\n"
    "Other\n"
    "  help      Print this text. 'help COMMAND' prints a command's options.\n"
    "  version   Print the program's version.\n"
    "\n"
    "Examples\n"
    "  kho-bench put --batch 256 --inflight 8\n"
    "  kho-bench mixed --workload b --json result.json --html result.html\n"
    "  kho-bench get --batch 1 --find-rate 'p99<5ms'\n"
    "\n"
    "A benchmark starts its own local nodes, unless --cluster or KHO_CLUSTER names a\n"
    "running cluster. On such a cluster it uses only collections named bench.*, and\n"
    "drops them at the end unless --keep is given. --local overrides KHO_CLUSTER.\n"
    "churn, feed and engine never use a running cluster.\n"
    "\n"
    "Exit codes: 0 success; 1 failed operation, incorrect data, or a missed target of\n"
    "--find-rate or --check; 2 usage error.\n";

static void print_usage(FILE *file)
{
    fputs("Usage: kho-bench COMMAND [OPTION...]\n", file);
    for (size_t i = 0; i < KHO_COUNT_OF(benchmarks); i++) {
        if (benchmarks[i].heading != NULL)
            fprintf(file, "\n%s\n", benchmarks[i].heading);
        help_print_entry(file, benchmarks[i].command->words, benchmarks[i].command->summary, 12);
    }
    fputs(usage_end, file);
}

int main(int argc, char **argv)
{
    const char *command = argc > 1 ? argv[1] : "";
    bool help = args_mention(argc, argv, "--help") || args_mention(argc, argv, "-h");

    kho_std_fds_open();
    setvbuf(stdout, NULL, _IOLBF, 0); /* Progress must show in a pipe or a file too. */
    (void)file_limit_raise();

    if (strcmp(command, "help") == 0) {
        if (argc > 3 && argv[3][0] != '-') {
            warnx("too many arguments: kho-bench help [COMMAND]");
            return 2;
        }
        help = true;
        command = argc > 2 ? argv[2] : "";
    }

    for (size_t i = 0; i < KHO_COUNT_OF(benchmarks); i++) {
        struct args args = {.program = benchmarks[i].program, .command = benchmarks[i].command};
        if (strcmp(command, args.command->words) != 0)
            continue;
        if (!help)
            return options_parse(&args, argc - 1, argv + 1) ? benchmarks[i].run(&args) : 2;
        help_print_command(args.program, args.command);
        if (args.program->globals != NULL)
            help_print_options("Options of every load", args.program->globals);
        return 0;
    }

    if (help) {
        print_usage(stdout);
        return 0;
    }
    if (strcmp(command, "version") == 0 || strcmp(command, "--version") == 0) {
        if (argc > 2) {
            warnx("too many arguments: kho-bench version");
            return 2;
        }
        printf("kho-bench %s\n", kho_version_string());
        return 0;
    }

    if (argc > 1)
        warnx("unknown command '%s'", command);
    print_usage(stderr);
    return 2;
}
