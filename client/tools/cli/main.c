/* main.c: the `kho` program. It finds the command, parses its arguments and runs it, or prints
 * help.
 *
 * A command is one or two words, and options may appear anywhere. The exit code is that of the
 * command, EXIT_USAGE if the command line is invalid, or EXIT_OTHER if the output cannot be
 * written. */
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/std_fds.h>
#include <internal/program/help.h>
#include <internal/program/signals.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/passphrase_prompt.h"
#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/audit/archive/mapping_guard.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/program/kho_conf.h"

/* The commands in the order of `kho help`. */
static const struct {
    const struct command *command;
    const char *heading; /* set for the first command of each group */
} commands[] = {
#define COMMAND_ROW(command, heading) {&command, heading},
    ALL_COMMANDS(COMMAND_ROW)
#undef COMMAND_ROW
};
enum { COMMANDS = sizeof commands / sizeof commands[0], GROUP_WIDTH = 20, SUMMARY_COLUMN = 25 };

#define AGENT_HINT "kho-agent runs jobs such as repair as daemons; see 'kho-agent help'."
static const struct program program = {"kho", args_globals, report_message};

static void print_command(const struct command *command)
{
    help_print_command(&program, command);
    puts("\n'kho help options' lists the global options, such as --cluster and --json.");
}

/* Prints one line per group with the first words of its commands, so that it fits one screen. */
static void print_overview(void)
{
    puts("Usage: kho COMMAND [ARGUMENT...] [OPTION...]\n\n"
         "kho reads and writes the records of a replicated cluster, and manages it.\n" AGENT_HINT);
    for (size_t i = 0; i < COMMANDS; i++) {
        const char *words = commands[i].command->words;
        int len = (int)strcspn(words, " ");
        if (commands[i].heading != NULL)
            printf("\n  %-*s%.*s", GROUP_WIDTH, commands[i].heading, len, words);
        else if (strncmp(words, commands[i - 1].command->words, (size_t)len + 1) != 0)
            printf(", %.*s", len, words);
    }
    puts("\n\nTo try kho on this machine, run 'kho local up'. For more help:\n"
         "  kho help COMMAND    Explain a command, or list its subcommands.\n"
         "  kho help commands   List all commands, with one line about each.\n"
         "  kho help options    List the global options, the exit codes and the units.");
}

static void print_commands(void)
{
    for (size_t i = 0; i < COMMANDS; i++) {
        const struct command *command = commands[i].command;
        if (commands[i].heading != NULL)
            printf("\n%s:\n", commands[i].heading);
        help_print_entry(stdout, command->words, command->summary, SUMMARY_COLUMN);
    }
    puts("\nOther:");
    help_print_entry(stdout, "help [COMMAND]", "Show an overview, or the help of one command.",
                     SUMMARY_COLUMN);
    help_print_entry(stdout, "version", "Show the version of this program.", SUMMARY_COLUMN);
    puts("\n" AGENT_HINT);
}

static void print_options(void)
{
    help_print_options("Global options", args_globals);
    putchar('\n');
    help_print_text(
        "Lines such as \"deadline = 5s\" in /etc/kho/kho.conf and ~/.config/kho/kho.conf "
        "set defaults for these options. KHO_CONFIG names one file to read instead.");
    puts("\nExit codes:\n"
         "  0  success                   5  data is damaged, or replicas differ\n"
         "  1  no such record or grant   6  any other failure\n"
         "  2  usage error               7  no such collection or node\n"
         "  3  unavailable               8  incomplete or degraded; read the warning\n"
         "  4  a write is in doubt       9  the condition of a write is false\n"
         "                              10  access is denied, or a certificate is refused\n"
         "                              11  a receipt is still open\n");
    help_print_text(
        "A TIME is written as 500ms, 10s, 5m, 2h, 14d or 5y, and a SIZE as 64K, 32M or 4G "
        "(powers of 1,024). 'kho help get' explains how keys are written.");
}

static int print_version(const struct args *args)
{
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s}", "version", kho_version_string()), false);
    else
        printf("kho %s\n", kho_version_string());
    return EXIT_OK;
}

/* Returns how many words at argv[at] name this command, or 0 if they do not. */
static int match_command(const struct command *command, int argc, char **argv, int at)
{
    const char *space = strchr(command->words, ' ');
    if (space == NULL)
        return strcmp(command->words, argv[at]) == 0;
    size_t len = (size_t)(space - command->words);
    bool first = strlen(argv[at]) == len && strncmp(command->words, argv[at], len) == 0;
    return first && at + 1 < argc && strcmp(space + 1, argv[at + 1]) == 0 ? 2 : 0;
}

static const struct command *find_command(int argc, char **argv, int *at)
{
    for (size_t i = 0; i < COMMANDS; i++) {
        int words = match_command(commands[i].command, argc, argv, *at);
        if (words > 0) {
            *at += words;
            return commands[i].command;
        }
    }
    return NULL;
}

/* Lists the two-word commands whose first word is `word`. Returns their number. */
static int print_subcommands(const char *word, FILE *file)
{
    int found = 0;
    size_t len = strlen(word);
    for (size_t i = 0; i < COMMANDS; i++) {
        const struct command *command = commands[i].command;
        if (strncmp(command->words, word, len) == 0 && command->words[len] == ' ') {
            char usage[PRINT_COLUMNS];
            snprintf(usage, sizeof usage, "kho %s%s%s", command->words,
                     *command->arguments != '\0' ? " " : "", command->arguments);
            help_print_entry(file, usage, command->summary, 6);
            found++;
        }
    }
    return found;
}

/* Returns the command that is closest to the words, or NULL. `next` may be NULL. `word_is_known`
 * says that `word` names a group of commands, so that the mistake is in `next`. */
static const char *suggest_command(const char *word, const char *next, bool word_is_known)
{
    /* Any two letters are close to both "ls" and "rm", but neither is a typo for the other. */
    if (word_is_known && next != NULL && strlen(next) <= 2)
        return NULL;

    /* A match of both words together is preferred to a match of one word. */
    char two_words[2 * PRINT_COLUMNS];
    snprintf(two_words, sizeof two_words, "%s %s", word, next != NULL ? next : "");
    struct suggestion pair = {.typed = two_words};
    struct suggestion single = {.typed = word_is_known && next != NULL ? next : word};
    if (!word_is_known) {
        suggestion_consider(&single, "help", "help");
        suggestion_consider(&single, "version", "version");
    }

    /* The first of equally close commands wins, so "status" comes before "backup status". */
    for (size_t i = 0; i < COMMANDS; i++) {
        const char *name = commands[i].command->words;
        if (strchr(name, ' ') == NULL)
            suggestion_consider(&single, name, name);
    }

    for (size_t i = 0; i < COMMANDS; i++) {
        const char *name = commands[i].command->words, *second = strchr(name, ' ');
        if (second == NULL)
            continue;
        suggestion_consider(&pair, name, name);
        /* The first word may be missing ("drain") or wrong ("node rebalance"). */
        suggestion_consider(&single, second + 1, name);
    }
    return pair.best != NULL ? pair.best : single.best;
}

/* Reports an unknown command. `next` is the argument after `word`, or NULL. */
static int report_unknown_command(const char *word, const char *next)
{
    bool known = print_subcommands(word, stderr) > 0;
    if (next != NULL && next[0] == '-')
        next = NULL;
    if (known && next == NULL)
        return report_error(OPS_EUSAGE, "'%s' needs a subcommand; see 'kho help %s'", word, word);
    const char *suggestion = suggest_command(word, next, known);
    const char *space = known ? " " : "", *second = known ? next : "";
    if (suggestion != NULL)
        return report_error(OPS_EUSAGE, "unknown command '%s%s%s'; did you mean 'kho %s'?", word,
                            space, second, suggestion);
    return report_error(OPS_EUSAGE, "unknown command '%s%s%s'; 'kho help' lists the commands", word,
                        space, second);
}

static int run_help(int argc, char **argv, int at)
{
    /* Options do not affect the help, and "help" and "version" have no page of their own. */
    while (at < argc && argv[at][0] == '-')
        at++;
    if (at == argc || strcmp(argv[at], "help") == 0 || strcmp(argv[at], "version") == 0) {
        print_overview();
        return EXIT_OK;
    }

    const char *word = argv[at];
    bool is_topic = strcmp(word, "commands") == 0 || strcmp(word, "options") == 0;
    if (is_topic && at + 1 < argc && argv[at + 1][0] != '-')
        return report_error(OPS_EUSAGE, "too many arguments: kho help %s", word);
    if (strcmp(word, "commands") == 0) {
        print_commands();
        return EXIT_OK;
    }
    if (strcmp(word, "options") == 0) {
        print_options();
        return EXIT_OK;
    }

    const struct command *command = find_command(argc, argv, &at);

    /* find_command() skips only the words of a command that it has found. */
    at += command == NULL;
    bool has_next_word = at < argc && argv[at][0] != '-';
    if (has_next_word && command != NULL)
        return report_error(OPS_EUSAGE, "'%s' has no subcommand '%s'", command->words, argv[at]);

    if (command != NULL) {
        print_command(command);
        return EXIT_OK;
    }
    if (!has_next_word && print_subcommands(word, stdout) > 0)
        return EXIT_OK;
    return report_unknown_command(word, has_next_word ? argv[at] : NULL);
}

static int run_command(struct args *args, int argc, char **argv, int at)
{
    const struct command *command = args->command;
    if (!args_parse_argv(args, argc, argv, at))
        return EXIT_USAGE;
    print_set_json_stream(args_flag(args, "json") ? stdout : NULL);
    if (args_flag(args, "help")) {
        print_command(command);
        return EXIT_OK;
    }
    if (!args_check_usage(args, command))
        return EXIT_USAGE;
    return config_load(args) ? terminal_exit_code(command->run(args)) : EXIT_USAGE;
}

static int dispatch(struct args *args, int argc, char **argv)
{
    int at = 1;

    /* Global options may precede the command. An overview would spoil the output for a JSON
     * reader. */
    while (at < argc && argv[at][0] == '-' && strcmp(argv[at], "--version") != 0)
        if (!args_parse_option(args, argc, argv, &at))
            return EXIT_USAGE;

    if (at == argc && !args_flag(args, "help")) {
        if (!args_flag(args, "json"))
            print_overview();
        print_set_error(OPS_EUSAGE, "no command was given; 'kho help' lists the commands");
        return EXIT_USAGE;
    }

    if (at == argc || strcmp(argv[at], "help") == 0)
        return run_help(argc, argv, at == argc ? at : at + 1);
    if (strcmp(argv[at], "version") == 0 || strcmp(argv[at], "--version") == 0) {
        for (at++; at < argc && argv[at][0] == '-';)
            if (!args_parse_option(args, argc, argv, &at))
                return EXIT_USAGE;
        return at == argc ? print_version(args)
                          : report_error(OPS_EUSAGE, "too many arguments: kho version");
    }

    int first = at;
    args->command = find_command(argc, argv, &at);
    if (args->command == NULL) {
        /* The word may name a group of commands, such as "node". */
        if (args_flag(args, "help"))
            return run_help(argc, argv, first);
        bool has_next_word = first + 1 < argc;
        if (has_next_word &&
            (strcmp(argv[first + 1], "--help") == 0 || strcmp(argv[first + 1], "-h") == 0))
            return run_help(argc, argv, first);
        return report_unknown_command(argv[first], has_next_word ? argv[first + 1] : NULL);
    }
    return run_command(args, argc, argv, at);
}

/* Like kho_std_fds_open(), but a closed standard output stays unwritable. A command would otherwise
 * report success for output that nobody got, and `kho feed` would move its cursor past it. */
static void std_fds_open(void)
{
    bool output_closed = fcntl(STDOUT_FILENO, F_GETFD) < 0;
    kho_std_fds_open();
    int fd = output_closed ? open("/dev/null", O_RDONLY) : -1;
    if (fd >= 0) {
        dup2(fd, STDOUT_FILENO);
        close(fd);
    }
}

/* Makes the standard output durable if it is a file, because a script may next delete the records
 * that it has saved there. Returns false after printing an error. */
static bool output_sync(void)
{
    /* The files in /proc and /sys count as regular, but cannot be synced. */
    int error = file_sync_with_name(STDOUT_FILENO, "/dev/stdout");
    if (error == 0 || error == -EINVAL)
        return true;

    report_message("cannot sync the standard output: %s; its file may be incomplete",
                   kho_strerror(error));
    return false;
}

int main(int argc, char **argv)
{
    struct args args = {.program = &program};
    std_fds_open();
    /* A closed socket or pipe must produce an error that can be handled, not end the process. */
    signal(SIGPIPE, SIG_IGN);

    /* An unreadable page of a mapped audit archive raises SIGBUS, which must not end the
     * process. */
    signals_recover_bus_errors(mapping_guard_recover);

    /* An error in the command line must be printed as JSON too, so this cannot wait for the
     * parser. */
    print_set_json_stream(args_mention(argc, argv, "--json") ? stdout : NULL);
    ops_on_out_of_memory(exit_out_of_memory);
    connect_init();
    passphrase_init(passphrase_prompt);

    int code = dispatch(&args, argc, argv);
    print_finish(code);
    peers_explain_exit_code(&args, code);
    args_fini(&args);

    /* Lost output turns a success into a failure, but must not hide another exit code. */
    bool written = print_flush() && output_sync();
    return !written && code == EXIT_OK ? EXIT_OTHER : code;
}
