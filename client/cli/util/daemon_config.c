/* daemon_config.c: reads the files of the services, such as kho-repair.conf (daemon_config.h).
 *
 * A line is empty, a comment that starts with "#" or ";", or NAME=VALUE, where the value may be in
 * quotes. KHO_CLUSTER, KHO_CERTS and KHO_ETCD stand for --cluster, --certs and --etcd. The
 * command's own variable, such as KHO_REPAIR, holds further arguments, separated by spaces. Any
 * other name is an error, because a mistyped one would otherwise be ignored silently. */
#include "client/cli/util/daemon_config.h"

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/notify.h>
#include <internal/base/signals.h>
#include <internal/program/logger.h>

#include "client/agent/common/kho_conf.h"
#include "client/cli/util/command.h"
#include "client/cli/util/print.h"

enum { WORDS_MAX = 2 * ARGS_OPTIONS_MAX };

struct words {
    char *list[WORDS_MAX];
    int count;
};

static char *file_read(const char *path)
{
    char *text = NULL;
    size_t size = 0;
    FILE *file = fopen(path, "re");
    bool empty = file != NULL && getdelim(&text, &size, '\0', file) < 0;
    bool failed = file == NULL || ferror(file);
    if (failed)
        report_message("--config %s: %s", path, strerror(errno));
    if (file != NULL)
        fclose(file);
    if (!failed && !empty)
        return text;
    free(text);
    return failed ? NULL : exit_if_null(strdup(""));
}

/* Removes the white space and then the quotes around a text. */
static char *trim(char *text)
{
    text += strspn(text, " \t");
    size_t len = strlen(text);
    while (len > 0 && strchr(" \t\r", text[len - 1]) != NULL)
        len--;
    bool quoted = len >= 2 && (text[0] == '"' || text[0] == '\'') && text[len - 1] == text[0];
    text[len - quoted] = '\0';
    return text + quoted;
}

/* Appends the arguments that a line stands for. Returns 0, -EINVAL or -E2BIG. */
static int line_parse(char *line, const char *variable, struct words *words)
{
    static char cluster[] = "--cluster", certs[] = "--certs", etcd[] = "--etcd";
    line += strspn(line, " \t\r");
    if (line[0] == '\0' || line[0] == '#' || line[0] == ';')
        return 0;
    const char *name = trim(strsep(&line, "="));
    char *option = strcmp(name, "KHO_CLUSTER") == 0 ? cluster
                   : strcmp(name, "KHO_CERTS") == 0 ? certs
                   : strcmp(name, "KHO_ETCD") == 0  ? etcd
                                                    : NULL;
    if (line == NULL || (option == NULL && strcmp(name, variable) != 0))
        return -EINVAL;
    char *value = trim(line);
    for (char *word; (word = strsep(&value, option != NULL ? "" : " \t")) != NULL;) {
        if (word[0] == '\0')
            continue;
        if (words->count + 2 > WORDS_MAX)
            return -E2BIG;
        if (option != NULL)
            words->list[words->count++] = option;
        words->list[words->count++] = word;
    }
    return 0;
}

bool daemon_config_read(const struct args *command_line, struct daemon_config *ret_config)
{
    const char *path = args_text(command_line, "config");
    struct args *args = &ret_config->args;
    struct words words = {.count = 0};
    *ret_config = (struct daemon_config){
        .args = {.program = command_line->program, .command = command_line->command}};
    if (path != NULL && (ret_config->text = file_read(path)) == NULL)
        return false;
    char *rest = ret_config->text, variable[32];
    snprintf(variable, sizeof variable, "KHO_%s", args->command->words);
    for (char *at = variable; *at != '\0'; at++)
        *at = *at == ' ' ? '_' : (char)toupper((unsigned char)*at);
    for (int number = 1; rest != NULL; number++) {
        int rc = line_parse(strsep(&rest, "\n"), variable, &words);
        if (rc == -EINVAL)
            report_message(
                "--config %s, line %d: expected KHO_CERTS=, KHO_CLUSTER=, KHO_ETCD= or %s=", path,
                number, variable);
        else if (rc != 0)
            report_message("--config %s, line %d: too many options", path, number);
        if (rc != 0)
            return false;
    }
    if (!args_parse_argv(args, words.count, words.list, 0))
        return false;
    if (args->word_count > (size_t)args->command->words_max ||
        args->given_count + command_line->given_count > ARGS_OPTIONS_MAX) {
        report_message("--config %s: %s has too many arguments; see 'kho help %s'", path, variable,
                       args->command->words);
        return false;
    }
    /* The last value of an option counts. */
    for (size_t i = 0; i < command_line->given_count; i++)
        args->given[args->given_count++] = command_line->given[i];
    if (command_line->word_count > 0) {
        args->words[0] = command_line->words[0];
        args->word_count = 1;
    }
    return config_load(args);
}

void daemon_config_fini(struct daemon_config *config)
{
    args_fini(&config->args);
    free(config->text);
    config->text = NULL;
}

static bool is_listed(const char *const *names, const char *name)
{
    while (*names != NULL && strcmp(*names, name) != 0)
        names++;
    return *names != NULL;
}

static void change_print(FILE *list, const char *prefix, const char *name, const char *from,
                         const char *to)
{
    from = from == NULL ? "unset" : from[0] == '\0' ? "set" : from;
    to = to == NULL ? "unset" : to[0] == '\0' ? "set" : to;
    if (strcmp(from, to) == 0)
        return;
    fprintf(list, "%s%s%s", ftell(list) > 0 ? ", " : "", prefix, name);
    if (strcmp(name, "etcd") != 0) /* a URL may contain a password */
        fprintf(list, " from %s to %s", from, to);
}

char *daemon_config_changes(const struct args *before, const struct args *after,
                            const char *const *names, bool among)
{
    const struct option_spec *tables[] = {before->command->options, args_globals};
    char *text = NULL;
    size_t size;
    FILE *list = exit_if_null(open_memstream(&text, &size));
    for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++)
        for (const struct option_spec *spec = tables[i]; spec->name != NULL; spec++)
            if (is_listed(names, spec->name) == among)
                change_print(list, "--", spec->name, args_text(before, spec->name),
                             args_text(after, spec->name));
    if (!among)
        change_print(list, "the ", "collection", before->words[0], after->words[0]);
    fclose(list);
    return exit_if_null(text);
}

bool logger_start(const struct args *args)
{
    uint64_t level = LEVEL_INFO;
    if (!args_choice(args, "log-level", logger_levels, &level))
        return false;
    if (!logger_started())
        logger_open(STDOUT_FILENO, status_code_name);
    logger_configure((enum log_level)level, args_flag(args, "json") ? LOGGER_JSON : LOGGER_TEXT);
    return true;
}

/* --- Signals ---------------------------------------------------------------------------------- */

static volatile sig_atomic_t signals_received[NSIG];

static void on_signal(int number)
{
    signals_received[number] = 1;
}

void daemon_signals_watch(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    sigset_t watched;
    kho_signals_init();
    kho_signals_ignored(&watched);
    sigaddset(&watched, SIGTERM);
    sigaddset(&watched, SIGINT);
    for (int number = 1; number < NSIG; number++)
        if (sigismember(&watched, number) == 1)
            sigaction(number, &action, NULL);
}

bool daemon_supervise(void)
{
    if (signals_received[SIGTERM] || signals_received[SIGINT])
        return false;
    for (int number = 1; number < NSIG; number++) {
        if (!signals_received[number])
            continue;
        signals_received[number] = 0;
        struct kho_signal_name name = kho_signal_name(number);
        logger_event(LEVEL_WARNING, "signal_ignored", 0, json_pack("{s:s}", "signal", name.text),
                     KHO_SIGNAL_IGNORED_FORMAT, name.text);
    }
    if (kho_watchdog_interval_ms() != 0)
        kho_notify("WATCHDOG=1");
    return true;
}
