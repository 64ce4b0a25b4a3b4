/* args.c: parses a command line and prints its help, both from a table of options. An error message
 * names the option, the rejected value and, for a number, the limits. */
#include "bench/util/args.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

enum { HELP_WIDTH = 80, HELP_INDENT = 21, LIMITS_SIZE = 2 * UNITS_TEXT_SIZE + 16 };

int args_fail(char *error, size_t error_size, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(error, error_size, format, list);
    va_end(list);
    return -1;
}

const char *args_environment(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : NULL;
}

int args_usage_error(const struct args_command *command, const char *error)
{
    fprintf(stderr, "kho-bench: %s\nRun 'kho-bench help %s' for the options.\n", error,
            command->name);
    return 2;
}

static bool applies(const struct args_command *command, const struct arg *arg)
{
    return arg->variants == 0 || (arg->variants & command->variant) != 0;
}

static bool is_numeric(const struct arg *arg)
{
    return arg->kind != ARG_FLAG && arg->kind != ARG_TEXT && arg->kind != ARG_CUSTOM;
}

static const char *format_limit(const struct arg *arg, double limit, char *ret_text)
{
    uint64_t whole = limit >= 0x1p64 ? UINT64_MAX : (uint64_t)limit;
    if (arg->kind == ARG_SIZE)
        return units_format_size(whole, ret_text);
    if ((double)whole >= limit)
        return units_format_count(whole, ret_text);
    snprintf(ret_text, UNITS_TEXT_SIZE, "%g", limit);
    return ret_text;
}

static const char *format_limits(const struct arg *arg, char *ret_text)
{
    char min[UNITS_TEXT_SIZE], max[UNITS_TEXT_SIZE];
    snprintf(ret_text, LIMITS_SIZE, "%s to %s%s", format_limit(arg, arg->min, min),
             format_limit(arg, arg->max, max), arg->kind == ARG_SECONDS ? " s" : "");
    return ret_text;
}

/* Stores the value in its member of `options`. Returns false if the value is invalid. */
static bool store(const struct arg *arg, const char *text, void *options)
{
    void *member = (char *)options + arg->offset;
    uint64_t whole = 0;
    double number = 0;
    char *end;
    switch (arg->kind) {
    case ARG_FLAG:
        *(bool *)member = true;
        return true;
    case ARG_TEXT:
        *(const char **)member = text;
        return (double)strlen(text) >= arg->min;
    case ARG_CUSTOM:
        return arg->parse(text, member);
    case ARG_COUNT:
    case ARG_SIZE:
        if (!(arg->kind == ARG_SIZE ? units_parse_size : units_parse_count)(text, &whole))
            return false;
        *(uint64_t *)member = whole;
        number = (double)whole;
        break;
    case ARG_REAL:
    case ARG_SECONDS:
        number = strtod(text, &end);
        if (arg->kind == ARG_SECONDS && units_parse_duration(text, &whole))
            number = (double)whole / 1000;
        else if (end == text || *end != '\0')
            return false;
        *(double *)member = number;
        break;
    }
    return number >= arg->min && number <= arg->max;
}

static int reject(const struct arg *arg, const char *text, char *error, size_t error_size)
{
    char limits[LIMITS_SIZE];
    if (!is_numeric(arg))
        return args_fail(error, error_size, "invalid value '%.100s' for --%s: %s", text, arg->name,
                         arg->help);
    const char *noun = arg->kind == ARG_SIZE      ? "size"
                       : arg->kind == ARG_SECONDS ? "duration"
                                                  : "number";
    return args_fail(error, error_size, "--%s takes a %s from %s, not '%.100s'", arg->name, noun,
                     format_limits(arg, limits), text);
}

static const struct arg *find(const struct args_command *command, const char *name, size_t len)
{
    for (const struct arg *arg = command->options; arg->name != NULL; arg++)
        if (applies(command, arg) && strlen(arg->name) == len && memcmp(arg->name, name, len) == 0)
            return arg;
    return NULL;
}

int args_parse(const struct args_command *command, int count, char *const *words, void *options,
               char *error, size_t error_size)
{
    for (const struct arg *arg = command->options; arg->name != NULL; arg++) {
        bool valid = arg->default_text == NULL || store(arg, arg->default_text, options);
        KHO_ASSERT(valid);
    }
    for (int i = 0; i < count; i++) {
        const char *word = words[i];
        if (strncmp(word, "--", 2) != 0)
            return args_fail(error, error_size, "%s takes no argument '%.100s'", command->name,
                             word);
        const char *name = word + 2;
        size_t len = strcspn(name, "=");
        const struct arg *arg = find(command, name, len);
        const char *text = name[len] == '=' ? name + len + 1 : NULL;
        if (arg == NULL)
            return args_fail(error, error_size, "%s has no option '%.100s'", command->name, word);
        if (arg->kind == ARG_FLAG && text != NULL)
            return args_fail(error, error_size, "--%s takes no value", arg->name);
        if (arg->kind != ARG_FLAG && text == NULL &&
            (i + 1 == count || strncmp(words[i + 1], "--", 2) == 0))
            return args_fail(error, error_size, "--%s needs a value", arg->name);
        if (text == NULL)
            text = arg->kind == ARG_FLAG ? "" : words[++i];
        if (!store(arg, text, options))
            return reject(arg, text, error, error_size);
    }
    return 0;
}

/* Prints a paragraph whose lines start at `indent`. The cursor is already at that column. */
static void print_wrapped(const char *text, int indent)
{
    for (int column = indent; *text != '\0'; text += strspn(text, " ")) {
        int len = (int)strcspn(text, " ");
        if (column > indent && column + 1 + len > HELP_WIDTH)
            column = printf("\n%*s", indent, "") - 1;
        column += printf("%s%.*s", column > indent ? " " : "", len, text);
        text += len;
    }
    putchar('\n');
}

void args_print_help(const struct args_command *command)
{
    printf("usage: kho-bench %s [OPTION...]\n\n", command->name);
    print_wrapped(command->summary, 0);
    printf("\nOptions\n");
    for (const struct arg *arg = command->options; arg->name != NULL; arg++) {
        char text[512], limits[LIMITS_SIZE];
        bool numeric = is_numeric(arg), has_default = arg->default_text != NULL;
        if (!applies(command, arg))
            continue;
        snprintf(text, sizeof text, "  --%s %s", arg->name, arg->value != NULL ? arg->value : "");
        printf("%-*s", HELP_INDENT, text);
        snprintf(text, sizeof text, "%s%s%s%s%s%s%s", arg->help, numeric ? " Range: " : "",
                 numeric ? format_limits(arg, limits) : "", numeric ? "." : "",
                 has_default ? " Default: " : "", has_default ? arg->default_text : "",
                 has_default ? "." : "");
        print_wrapped(text, HELP_INDENT);
    }
    if (command->notes != NULL)
        printf("\n%s", command->notes);
}
