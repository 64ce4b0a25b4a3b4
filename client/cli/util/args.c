/* args.c: parses a command line according to the command's table of options, and converts option
 * values to numbers. Errors are printed on stderr, and the caller exits with EXIT_USAGE. */
#include "client/cli/util/args.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/units.h>

#include "client/cli/util/command.h"
#include "client/cli/util/help.h"
#include "client/cli/util/print.h"

const struct option_spec args_globals[] = {
    {"cluster", "ADDRESSES",
     "Seed nodes, as HOST:PORT,... (default: KHO_CLUSTER, the local cluster or kho.conf)."},
    {"dir", "DIR", "Directory of the local cluster (default: ./kho-local)."},
    {"certs", "DIR",
     "Directory with cert.pem, key.pem and ca.pem (default: KHO_CERTS or kho.conf)."},
    {"purpose", "NAME", "Use only the grants with this purpose (default: all grants)."},
    {"deadline", "TIME", "Time limit of one operation (default: 10s)."},
    {"etcd", "URL,...", "The etcd that is the map authority (default: KHO_ETCD or kho.conf)."},
    {"etcd-user", "NAME", "User name for etcd."},
    {"etcd-password-file", "FILE", "File whose first line is that user's password."},
    {"etcd-ca", "FILE",
     "Trusted CA certificates for https endpoints, in PEM format (default: those of the system)."},
    {"etcd-cert", "FILE", "Client certificate for etcd, in PEM format."},
    {"etcd-key", "FILE", "Private key of that certificate, in PEM format."},
    {"json", NULL, "Print results and errors as JSON."},
    {"help", NULL, "Show the help of the command."},
    {NULL, NULL, NULL},
};

static const struct option_spec *find_option(const struct option_spec *specs, const char *name,
                                             size_t len)
{
    for (; specs != NULL && specs->name != NULL; specs++)
        if (strlen(specs->name) == len && strncmp(specs->name, name, len) == 0)
            return specs;
    return NULL;
}

static void report_unknown_option(const struct args *args, const struct option_spec *specs,
                                  const char *arg)
{
    const char *name = arg + strspn(arg, "-");
    char *typed = exit_if_null(strndup(name, strcspn(name, "=")));
    struct suggestion suggestion = {.typed = typed};
    for (; specs != NULL && specs->name != NULL; specs++)
        suggestion_consider(&suggestion, specs->name, specs->name);
    for (specs = args_globals; specs->name != NULL; specs++)
        suggestion_consider(&suggestion, specs->name, specs->name);
    if (suggestion.best != NULL)
        report_message("unknown option '%s'; did you mean '--%s'?", arg, suggestion.best);
    else
        report_message("unknown option '%s'; see 'kho help%s%s'", arg,
                       args->command != NULL ? " " : "",
                       args->command != NULL ? args->command->words : "");
    free(typed);
}

bool args_parse_option(struct args *args, const struct option_spec *specs, int argc, char **argv,
                       int *at)
{
    const char *arg = strcmp(argv[*at], "-h") == 0 ? "--help" : argv[*at];
    const char *name = arg + (arg[1] == '-' ? 2 : 1);
    size_t len = strcspn(name, "=");
    const struct option_spec *spec = find_option(specs, name, len);
    if (spec == NULL)
        spec = find_option(args_globals, name, len);
    if (spec == NULL || arg[1] != '-') {
        report_unknown_option(args, specs, arg);
        return false;
    }
    const char *text = name[len] == '=' ? name + len + 1 : NULL;
    if (spec->value == NULL && text != NULL) {
        report_message("--%s takes no value", spec->name);
        return false;
    }
    if (spec->value != NULL && text == NULL) {
        if (*at + 1 >= argc) {
            report_message("--%s needs a value: --%s %s", spec->name, spec->name, spec->value);
            return false;
        }
        text = argv[++*at];
    }
    /* An empty value usually comes from an unset shell variable. Falling back to the default could
     * then address the wrong cluster. */
    if (spec->value != NULL && *text == '\0' &&
        find_option(args_globals, spec->name, len) == spec) {
        report_message("--%s is empty; give a value or omit the option", spec->name);
        return false;
    }
    if (args->given_count == ARGS_OPTIONS_MAX) {
        report_message("too many options; the limit is %d", ARGS_OPTIONS_MAX);
        return false;
    }
    args->given[args->given_count].spec = spec;
    args->given[args->given_count++].text = text != NULL ? text : "";
    ++*at;
    return true;
}

bool args_parse_argv(struct args *args, int argc, char **argv, int at)
{
    args->words = exit_if_null(calloc((size_t)argc + 1, sizeof *args->words));
    bool words_only = false;
    while (at < argc) {
        const char *arg = argv[at];
        if (!words_only && strcmp(arg, "--") == 0) {
            words_only = true;
            at++;
        } else if (!words_only && arg[0] == '-' && arg[1] != '\0') {
            if (!args_parse_option(args, args->command->options, argc, argv, &at))
                return false;
        } else {
            args->words[args->word_count++] = arg;
            at++;
        }
    }
    return true;
}

void args_fini(struct args *args)
{
    free(args->words);
    for (size_t i = 0; i < args->default_count; i++) {
        free(args->defaults[i].text);
        free(args->defaults[i].source);
    }
    free(args->cluster_file);
    *args = (struct args){.command = NULL};
}

void args_add_default(struct args *args, const char *name, const char *text, const char *source)
{
    if (args_flag(args, name))
        return;
    KHO_ASSERT(args->default_count < ARGS_DEFAULTS_MAX);
    args->defaults[args->default_count].name = name;
    args->defaults[args->default_count].text = exit_if_null(strdup(text));
    args->defaults[args->default_count++].source = exit_if_null(strdup(source));
}

void args_copy_defaults(struct args *args, const struct args *from, const char *const *names)
{
    for (; *names != NULL; names++)
        if (args_flag(from, *names))
            args_add_default(args, *names, args_text(from, *names), args_source(from, *names));
}

bool args_given(const struct args *args, const char *name)
{
    for (size_t i = 0; i < args->given_count; i++)
        if (strcmp(args->given[i].spec->name, name) == 0)
            return true;
    return false;
}

const char *args_source(const struct args *args, const char *name)
{
    static char option[PRINT_COLUMNS];
    for (size_t i = 0; i < args->default_count; i++)
        if (strcmp(args->defaults[i].name, name) == 0)
            return args->defaults[i].source;
    snprintf(option, sizeof option, "--%s", name);
    return option;
}

const char *args_text(const struct args *args, const char *name)
{
    for (size_t i = 0; i < args->default_count; i++)
        if (strcmp(args->defaults[i].name, name) == 0)
            return args->defaults[i].text;
    for (size_t i = args->given_count; i > 0; i--)
        if (strcmp(args->given[i - 1].spec->name, name) == 0)
            return args->given[i - 1].text;
    return NULL;
}

bool args_flag(const struct args *args, const char *name)
{
    return args_text(args, name) != NULL;
}

bool args_number(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                 uint64_t *ret_number)
{
    const char *text = args_text(args, name);
    uint64_t number;
    if (text == NULL)
        return true;
    if (!units_parse_count(text, &number) || number < minimum || number > maximum) {
        report_message("--%s takes a number from %llu to %llu, not '%s'", name,
                       (unsigned long long)minimum, (unsigned long long)maximum, text);
        return false;
    }
    *ret_number = number;
    return true;
}

bool args_size(const struct args *args, const char *name, uint64_t *ret_size)
{
    const char *text = args_text(args, name);
    if (text != NULL && !units_parse_size(text, ret_size)) {
        report_message("--%s takes a size such as 64K, 32M or 4G, not '%s'", name, text);
        return false;
    }
    return true;
}

/* Returns true, after printing an error, if a duration is a bare number, which is ambiguous. */
static bool lacks_unit(const char *source, const char *text)
{
    if (*text == '\0' || text[strspn(text, "0123456789")] != '\0')
        return false;
    report_message("%s: '%s' has no unit; write for example %ss or %sm", source, text, text, text);
    return true;
}

bool args_duration(const struct args *args, const char *name, uint32_t *ret_ms)
{
    const char *text = args_text(args, name);
    if (text == NULL)
        return true;
    if (lacks_unit(args_source(args, name), text))
        return false;
    uint64_t ms;
    if (!units_parse_duration(text, &ms) || ms == 0 || ms > 3600000) {
        report_message("%s takes a duration such as 500ms or 10s, up to an hour, not '%s'",
                       args_source(args, name), text);
        return false;
    }
    *ret_ms = (uint32_t)ms;
    return true;
}

bool args_long_duration(const struct args *args, const char *name, uint64_t *ret_ms)
{
    const char *text = args_text(args, name);
    if (text == NULL)
        return true;
    if (lacks_unit(args_source(args, name), text))
        return false;
    uint64_t ms;
    if (!units_parse_duration(text, &ms) || ms == 0 || ms > 30ull * 24 * 3600000) {
        report_message("--%s takes a duration such as 90m or 12h, up to 30 days, not '%s'", name,
                       text);
        return false;
    }
    *ret_ms = ms;
    return true;
}

const char *period_text(uint32_t seconds, struct small_text *text)
{
    static const struct unit units[] = {
        {"y", YEAR_S}, {"d", DAY_S}, {"h", 3600}, {"m", 60}, {"s", 1}};
    const struct unit *unit = units;
    while (seconds % unit->factor != 0)
        unit++;
    snprintf(text->text, sizeof text->text, "%u%s", (unsigned)(seconds / unit->factor), unit->name);
    return text->text;
}

bool args_period(const struct args *args, const char *name, uint32_t minimum_s, uint32_t *ret_s)
{
    const char *text = args_text(args, name);
    struct small_text minimum;
    uint64_t ms;
    if (text == NULL)
        return true;
    if (!units_parse_duration(text, &ms) || ms % 1000 != 0 || ms / 1000 < minimum_s ||
        ms / 1000 > UINT64_C(100) * YEAR_S) {
        report_message("--%s takes a duration such as 30d or 5y, from %s to 100y, not '%s'", name,
                       period_text(minimum_s, &minimum), text);
        return false;
    }
    *ret_s = (uint32_t)(ms / 1000);
    return true;
}
