/* main.c: kho-bench's commands. Exit codes: 0 all compared equal, 1 something
 * failed or differed, 2 wrong use. */
#include <stdio.h>
#include <string.h>

#include <base/std_fds.h>
#include <kho/kho.h>

#include "bench/engine/engine.h"
#include "bench/load/load_main.h"
#include "bench/scenarios/churn.h"
#include "bench/scenarios/hanoi.h"

static const char usage[] =
    "usage: kho-bench COMMAND [OPTION…]\n"
    "\n"
    "  hanoi     loads a population like Hà Nội's into three local nodes of its own, updates one\n"
    "            citizen in a hundred, reads every record back and compares it with what the\n"
    "            generator says, verifies all replicas, and reports rates, latencies, CPU, memory\n"
    "            and disk a record\n"
    "  put       writes records by key, as fast as it goes\n"
    "  append    writes records under new keys, which the library gives\n"
    "  get       reads records by key\n"
    "  mixed     reads and writes records as a workload of YCSB has them\n"
    "  churn     what services feel while nodes are drained, replaced and repaired\n"
    "  engine    measures one shard without sockets, beside what its disk and core can do at best\n"
    "  help [COMMAND]\n"
    "            this text, or the options of a command (the same as COMMAND --help)\n"
    "  version   the program's version\n"
    "\n"
    "A benchmark starts its own local nodes, unless --cluster names a running cluster. There it\n"
    "uses only collections named bench.*, and drops them at the end unless --keep is given.\n"
    "\n"
    "Exit codes: 0 everything compared equal, 1 something failed or differed, 2 wrong use.\n";

static int load_run_main(int argc, char **argv)
{
    struct load_options options;
    char error[ARGS_ERROR_MAX];
    unsigned command = 0;
    while (strcmp(argv[0], load_command_name(command)) != 0)
        command++;
    if (load_options_parse(command, argc - 1, argv + 1, &options, error, sizeof error) != 0)
        return args_usage_error(&load_commands[command], error);
    return load_main(&options);
}

static const struct {
    const struct args_command *args;
    int (*run)(int argc, char **argv); /* argv[0] is the command's name */
} commands[] = {
    {&load_commands[LOAD_PUT], load_run_main},
    {&load_commands[LOAD_APPEND], load_run_main},
    {&load_commands[LOAD_GET], load_run_main},
    {&load_commands[LOAD_MIXED], load_run_main},
    {&hanoi_command, hanoi_main},
    {&churn_command, churn_main},
    {&engine_command, engine_main},
};

static bool has_help_option(int argc, char **argv)
{
    for (int i = 1; i < argc; i++)
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0)
            return true;
    return false;
}

int main(int argc, char **argv)
{
    const char *command = argc > 1 ? argv[1] : "";
    bool help = has_help_option(argc, argv);
    kho_standard_open();
    if (strcmp(command, "help") == 0) {
        help = true;
        command = argc > 2 ? argv[2] : "";
    }
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        if (strcmp(command, commands[i].args->name) != 0)
            continue;
        if (!help)
            return commands[i].run(argc - 1, argv + 1);
        args_print_help(commands[i].args);
        return 0;
    }
    if (help) {
        fputs(usage, stdout);
        return 0;
    }
    if (strcmp(command, "version") == 0 || strcmp(command, "--version") == 0) {
        printf("kho-bench %s\n", kho_version_string());
        return 0;
    }
    if (argc > 1)
        fprintf(stderr, "kho-bench: unknown command '%s'\n", command);
    fputs(usage, stderr);
    return 2;
}
