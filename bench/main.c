/* main.c: dispatches the commands of kho-bench. The exit code is 0 on success, 1 if an operation
 * failed or a record differed, and 2 for a usage error. */
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

#include <internal/base/std_fds.h>
#include <kho/kho.h>

#include "bench/engine/engine.h"
#include "bench/load/load_main.h"
#include "bench/scenarios/churn.h"
#include "bench/scenarios/feed.h"
#include "bench/scenarios/hanoi.h"
#include "bench/scenarios/national.h"

static const char usage[] =
    "usage: kho-bench COMMAND [OPTION...]\n"
    "\n"
    "Throughput and latency of a cluster\n"
    "  put       Write records under keys that the benchmark chooses.\n"
    "  append    Write records under keys that the library generates.\n"
    "  get       Read records by key.\n"
    "  mixed     Read and write records according to a YCSB workload.\n"
    "\n"
    "Scenarios\n"
    "  hanoi     Load synthetic records of Hà Nội's citizens and check them all.\n"
    "  national  Load and check 100 million citizens, then restart a killed node.\n"
    "  churn     Measure latency while nodes are drained, replaced and repaired.\n"
    "  feed      Measure how fast the change feed catches up and delivers.\n"
    "\n"
    "Storage engine\n"
    "  engine    Measure one shard against the raw speed of its disk and CPU.\n"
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
    "national, churn, feed and engine never use a running cluster.\n"
    "\n"
    "Exit codes: 0 success; 1 failed operation, incorrect data, or no rate that meets\n"
    "the target of --find-rate; 2 usage error.\n";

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
    {&national_command, national_main},
    {&churn_command, churn_main},
    {&feed_command, feed_main},
    {&engine_command, engine_main},
};

static bool has_help_option(int argc, char **argv)
{
    for (int i = 1; i < argc; i++)
        if (strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0)
            return true;
    return false;
}

/* A client needs a socket for each shard of each node, and --connect runs many clients. */
static void raise_file_limit(void)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0) {
        files.rlim_cur = files.rlim_max;
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
}

int main(int argc, char **argv)
{
    const char *command = argc > 1 ? argv[1] : "";
    bool help = has_help_option(argc, argv);
    kho_std_fds_open();
    setvbuf(stdout, NULL, _IOLBF, 0); /* Progress must show in a pipe or a file too. */
    raise_file_limit();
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
