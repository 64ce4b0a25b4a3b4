/* args.c: parses a command line according to the tables of options, and converts the options'
 * values. The error for an invalid value names the option or the line that set it, the value and
 * what is allowed. */
#include <internal/base/quantities.h>
#include <internal/program/args.h>

#include <stdarg.h>

#include <internal/base/base.h>
#include <internal/base/units.h>
#include <internal/program/help.h>
#include <internal/program/printable.h>

#define YEAR_MS (DAY_MS * 1461 / 4)

bool args_fail(const struct args *args, const char *format, ...)
{
    char message[ARGS_ERROR_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);
    make_printable(message, "\n");
    if (args->error != NULL)
        memcpy(args->error, message, strlen(message) + 1);
    else if (args->program->report != NULL)
        args->program->report("%s", message);
    else
        fprintf(stderr, "%s: %s\n", args->program->name, message);
    return false;
}

/* --- The command line ------------------------------------------------------------------------- */

const struct option_spec *args_spec_at(const struct args *args, size_t index)
{
    const struct option_spec *tables[] = {args->command != NULL ? args->command->options : NULL,
                                          args->program->globals};
    for (size_t i = 0; i < KHO_COUNT_OF(tables); i++)
        for (const struct option_spec *spec = tables[i]; spec != NULL && spec->name != NULL; spec++)
            if (index-- == 0)
                return spec;
    return NULL;
}

const struct option_spec *args_spec_find(const struct args *args, const char *name,
                                         const char **ret_similar)
{
    struct suggestion suggestion = {.typed = name + strspn(name, "-")};
    const struct option_spec *spec;
    for (size_t i = 0; (spec = args_spec_at(args, i)) != NULL; i++) {
        if (strcmp(spec->name, name) == 0)
            return spec;
        suggestion_consider(&suggestion, spec->name, spec->name);
    }
    *ret_similar = suggestion.best;
    return NULL;
}

static bool is_global(const struct args *args, const struct option_spec *spec)
{
    for (const struct option_spec *at = args->program->globals; at != NULL && at->name != NULL;
         at++)
        if (at == spec)
            return true;
    return false;
}

bool args_is_table(const struct option_spec *spec)
{
    return spec->value != NULL && strchr(spec->value, '=') != NULL;
}

bool args_values_conflict(const struct args *args, const struct option_spec *spec,
                          const char *earlier, const char *later)
{
    bool same = earlier != NULL && later != NULL ? strcmp(earlier, later) == 0 : earlier == later;
    return !same && !is_global(args, spec) && !args_is_table(spec);
}

/* Returns true if a word of the command line is one of the options that `args` accepts. */
static bool is_option(const struct args *args, const char *word)
{
    const char *similar;
    char name[PRINT_COLUMNS];
    if (strncmp(word, "--", 2) != 0)
        return false;
    snprintf(name, sizeof name, "%.*s", (int)strcspn(word + 2, "="), word + 2);
    return args_spec_find(args, name, &similar) != NULL;
}

/* An empty value usually comes from an unset shell variable. Falling back to the default could then
 * address the wrong cluster, or select every writer. */
static bool refuse_empty(const struct args *args, const struct option_spec *spec)
{
    return args_fail(args, "--%s is empty; give a value or omit the option", spec->name);
}

bool args_parse_option(struct args *args, int argc, char **argv, int *at)
{
    const char *arg = strcmp(argv[*at], "-h") == 0 ? "--help" : argv[*at];

    /* A single dash stays in the name, so any other short option is reported as unknown. */
    const char *start = arg[1] == '-' ? arg + 2 : arg, *end = strchrnul(start, '=');
    const char *similar = NULL;
    char name[PRINT_COLUMNS];
    snprintf(name, sizeof name, "%.*s", (int)(end - start), start);

    const struct option_spec *spec = args_spec_find(args, name, &similar);
    if (spec == NULL && similar != NULL)
        return args_fail(args, "unknown option '%.200s'; did you mean '--%s'?", arg, similar);
    if (spec == NULL)
        return args_fail(args, "unknown option '%.200s'; see '%s help %s'", arg,
                         args->program->name,
                         args->command != NULL ? args->command->words : "options");

    const char *text = *end == '=' ? end + 1 : NULL;
    if (spec->value == NULL && text != NULL)
        return args_fail(args, "--%s takes no value", name);
    if (spec->value != NULL && text == NULL) {
        /* If a shell variable is unset, "--actor $WHO --plan" must not swallow --plan. */
        if (*at + 1 >= argc || is_option(args, argv[*at + 1]))
            return args_fail(args, "--%s needs a value: --%s %s", name, name, spec->value);
        text = argv[++*at];
    }

    if (spec->value != NULL && *text == '\0' && is_global(args, spec))
        return refuse_empty(args, spec);

    if (args->given_count == ARGS_OPTIONS_MAX)
        return args_fail(args, "too many options; the limit is %d", ARGS_OPTIONS_MAX);
    args->given[args->given_count].spec = spec;
    args->given[args->given_count++].text = text != NULL ? text : "";
    ++*at;
    return true;
}

bool args_add_word(struct args *args, const char *word)
{
    const char **words = reallocarray(args->words, args->word_count + 2, sizeof *words);
    if (words == NULL)
        return args_fail(args, "out of memory");
    words[args->word_count++] = word;
    words[args->word_count] = NULL;
    args->words = words;
    return true;
}

/* Fails if the value of given option number `index` is empty, or conflicts with an earlier one. */
static bool check_value(const struct args *args, size_t index)
{
    const struct option_spec *spec = args->given[index].spec;
    const char *text = args->given[index].text;
    if (spec->value == NULL)
        return true;

    /* As the bound of a range, the empty key is meaningful. */
    if (*text == '\0' && strcmp(spec->value, "KEY") != 0)
        return refuse_empty(args, spec);

    /* The message omits the values, because a command or a URL may contain a secret. */
    bool is_list = strchr(spec->value, ',') != NULL || strcmp(spec->value, "ADDRESSES") == 0;
    for (size_t i = 0; i < index; i++)
        if (args->given[i].spec == spec &&
            args_values_conflict(args, spec, args->given[i].text, text))
            return args_fail(args, "--%s is given twice, with different values; give it once%s",
                             spec->name, is_list ? ", with commas between the values" : "");
    return true;
}

bool args_parse_argv(struct args *args, int argc, char **argv, int at)
{
    args->words = calloc((size_t)argc + 1, sizeof *args->words);
    if (args->words == NULL)
        return args_fail(args, "out of memory");

    /* A lone dash is a positional argument, which by convention names a standard stream. */
    bool words_only = false;
    while (at < argc) {
        const char *arg = argv[at];
        if (!words_only && strcmp(arg, "--") == 0) {
            words_only = true;
            at++;
        } else if (!words_only && arg[0] == '-' && arg[1] != '\0') {
            if (!args_parse_option(args, argc, argv, &at))
                return false;
        } else {
            args->words[args->word_count++] = arg;
            at++;
        }
    }

    for (size_t i = 0; i < args->given_count; i++)
        if (!check_value(args, i))
            return false;
    return true;
}

static bool check_rule(const struct args *args, const struct option_rule *rule)
{
    const char *similar;
    KHO_ASSERT(args_spec_find(args, rule->option, &similar) != NULL);
    KHO_ASSERT(args_spec_find(args, rule->other, &similar) != NULL);

    /* If the option comes from a file, config_read() has warned instead. */
    if (!args_given(args, rule->option))
        return true;

    const char *source = args_source(args, rule->option);
    if (rule->relation == OPTION_REQUIRES)
        return args_flag(args, rule->other) ||
               args_fail(args, "%s requires --%s; give both or neither", source, rule->other);
    return !args_flag(args, rule->other) ||
           args_fail(args, "%s and --%s contradict each other; give one of them", source,
                     rule->other);
}

/* Takes the rest of a usage line. The commands themselves decide on an empty key or value, and the
 * empty zone means none. */
static bool may_be_empty(const char *name)
{
    return strncmp(name, "KEY", 3) == 0 || strncmp(name, "VALUE", 5) == 0 ||
           strncmp(name, "ZONE", 4) == 0;
}

/* Refuses an empty argument, which usually comes from an unset shell variable. It could select
 * something that has no name. */
static bool check_empty_words(const struct args *args, const char *usage)
{
    for (size_t i = 0; i < args->word_count; i++) {
        const char *name = usage + strspn(usage, "[");
        const int name_len = (int)strcspn(name, " .]");
        if (args->words[i][0] == '\0' && !may_be_empty(name))
            return args_fail(args, "the argument %.*s is empty; give a value", name_len, name);

        /* The last word of the usage line stands for all further arguments. */
        const char *space = strchr(usage, ' ');
        if (space != NULL)
            usage = space + 1;
    }
    return true;
}

bool args_check_usage(const struct args *args, const struct command *command)
{
    const char *usage = command->arguments, *other_form = strstr(usage, " | ");
    size_t required = 0, listed = 0;
    for (const char *at = usage; *at != '\0' && at != other_form; at += strcspn(at, " ")) {
        at += *at == ' ';
        required += *at != '[' && other_form == NULL;
        listed++;
    }

    bool too_few = args->word_count < required;
    bool too_many = args->word_count > listed && strstr(usage, "...") == NULL;
    if (too_few || too_many)
        return args_fail(args, "too %s arguments: %s %s %s", too_few ? "few" : "many",
                         args->program->name, args->command->words, args->command->arguments);
    if (!check_empty_words(args, usage))
        return false;

    const struct option_rule *rules = args->command->rules;
    for (size_t i = 0; rules != NULL && rules[i].option != NULL; i++)
        if (!check_rule(args, &rules[i]))
            return false;
    return true;
}

void args_fini(struct args *args)
{
    free(args->words);
    for (size_t i = 0; i < args->default_count; i++) {
        free(args->defaults[i].text);
        free(args->defaults[i].source);
    }
    free(args->file_words);
    free(args->cluster_file);
    *args = (struct args){.command = NULL};
}

bool args_mention(int argc, char **argv, const char *flag)
{
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++)
        if (strcmp(argv[i], flag) == 0)
            return true;
    return false;
}

/* --- Defaults --------------------------------------------------------------------------------- */

const struct args_default *args_default(const struct args *args, const char *name)
{
    for (size_t i = 0; i < args->default_count; i++)
        if (strcmp(args->defaults[i].name, name) == 0)
            return &args->defaults[i];
    return NULL;
}

bool args_set_default(struct args *args, const char *name, const char *text, const char *source)
{
    const struct args_default *old = args_default(args, name);
    size_t index = old != NULL ? (size_t)(old - args->defaults) : args->default_count++;
    KHO_ASSERT(index < ARGS_OPTIONS_MAX);
    struct args_default *entry = &args->defaults[index];
    free(entry->text);
    free(entry->source);
    *entry = (struct args_default){name, text != NULL ? strdup(text) : NULL, strdup(source)};
    if (entry->source == NULL || (text != NULL && entry->text == NULL))
        return args_fail(args, "out of memory");
    return true;
}

bool args_add_default(struct args *args, const char *name, const char *text, const char *source)
{
    return text == NULL || args_flag(args, name) || args_set_default(args, name, text, source);
}

const char *args_environment(const char *name)
{
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : NULL;
}

/* --- Values ----------------------------------------------------------------------------------- */

static const char *given_text(const struct args *args, const char *name)
{
    for (size_t i = args->given_count; i > 0; i--)
        if (strcmp(args->given[i - 1].spec->name, name) == 0)
            return args->given[i - 1].text;
    return NULL;
}

bool args_given(const struct args *args, const char *name)
{
    return given_text(args, name) != NULL;
}

const char *args_source(const struct args *args, const char *name)
{
    static char option[PRINT_COLUMNS];
    const struct args_default *entry = args_default(args, name);
    if (entry != NULL && entry->source != NULL && !args_given(args, name))
        return entry->source;
    snprintf(option, sizeof option, "--%s", name);
    return option;
}

const char *args_text(const struct args *args, const char *name)
{
    const struct args_default *entry = args_default(args, name);
    const char *given = given_text(args, name);
    return given != NULL || entry == NULL ? given : entry->text;
}

bool args_flag(const struct args *args, const char *name)
{
    return args_text(args, name) != NULL;
}

/* Reports an invalid value of an option, and returns false. `format` describes the valid ones. */
__attribute__((format(printf, 3, 4))) static bool refuse(const struct args *args, const char *name,
                                                         const char *format, ...)
{
    char allowed[200];
    va_list list;
    va_start(list, format);
    vsnprintf(allowed, sizeof allowed, format, list);
    va_end(list);
    if (units_has_thousands_point(args_text(args, name)))
        return args_fail(args, "%s: '%.200s' " UNITS_THOUSANDS_POINT, args_source(args, name),
                         args_text(args, name));
    return args_fail(args, "%s takes %s, not '%.200s'", args_source(args, name), allowed,
                     args_text(args, name));
}

/* If `text` is not NULL, parses it into *ret_value. Returns false if the text is malformed or its
 * value is outside the limits. */
static bool convert(const char *text, bool (*parse)(const char *text, uint64_t *ret_value),
                    uint64_t minimum, uint64_t maximum, uint64_t *ret_value)
{
    uint64_t value;
    if (text == NULL)
        return true;
    if (!parse(text, &value) || value < minimum || value > maximum)
        return false;
    *ret_value = value;
    return true;
}

bool args_number(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                 uint64_t *ret_number)
{
    return convert(args_text(args, name), units_parse_count, minimum, maximum, ret_number) ||
           refuse(args, name, "a number from %llu to %llu", (unsigned long long)minimum,
                  (unsigned long long)maximum);
}

bool args_size(const struct args *args, const char *name, uint64_t *ret_size)
{
    return convert(args_text(args, name), units_parse_size, 0, UINT64_MAX, ret_size) ||
           refuse(args, name, "a size such as 64K, 32M or 4G");
}

bool args_size_within(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                      uint64_t *ret_size)
{
    char from[UNITS_TEXT_SIZE], to[UNITS_TEXT_SIZE];
    return convert(args_text(args, name), units_parse_size, minimum, maximum, ret_size) ||
           refuse(args, name, "a size from %s to %s (bytes, or with K, M, G, T)",
                  units_format_size(minimum, from), units_format_size(maximum, to));
}

/* Formats a minimum or maximum duration, in the largest unit that gives a whole number. */
static const char *limit_text(uint64_t ms, char text[UNITS_TEXT_SIZE])
{
    static const struct unit units[] = {{"y", YEAR_MS}, {"d", DAY_MS}, {"h", HOUR_MS},
                                        {"m", 60000},   {"s", 1000},   {"ms", 1}};
    const struct unit *unit = units;
    while (ms % unit->factor != 0)
        unit++;
    snprintf(text, UNITS_TEXT_SIZE, "%llu%s", (unsigned long long)(ms / unit->factor),
             ms != 0 ? unit->name : "s");
    return text;
}

/* Parses an option as a duration within limits. `what` describes the valid values in an error. */
static bool convert_duration(const struct args *args, const char *name, const char *what,
                             uint64_t minimum_ms, uint64_t maximum_ms, uint64_t *ret_ms)
{
    const char *text = args_text(args, name);
    char from[UNITS_TEXT_SIZE], to[UNITS_TEXT_SIZE];
    if (convert(text, units_parse_duration, minimum_ms, maximum_ms, ret_ms))
        return true;
    if (*text != '\0' && text[strspn(text, "0123456789")] == '\0')
        return args_fail(args, "%s: '%s' has no unit; write for example %ss or %sm",
                         args_source(args, name), text, text, text);
    return refuse(args, name, "%s from %s to %s", what, limit_text(minimum_ms, from),
                  limit_text(maximum_ms, to));
}

bool args_duration_within(const struct args *args, const char *name, uint64_t minimum_ms,
                          uint64_t maximum_ms, uint64_t *ret_ms)
{
    return convert_duration(args, name, "a duration", minimum_ms, maximum_ms, ret_ms);
}

bool args_duration(const struct args *args, const char *name, uint32_t *ret_ms)
{
    uint64_t ms = 0;
    if (!convert_duration(args, name, "a duration such as 500ms or 10s,", 1, HOUR_MS, &ms))
        return false;
    if (args_flag(args, name))
        *ret_ms = (uint32_t)ms;
    return true;
}

bool args_long_duration(const struct args *args, const char *name, uint64_t *ret_ms)
{
    return convert_duration(args, name, "a duration such as 90m or 12h,", 1, 30 * DAY_MS, ret_ms);
}

bool args_period(const struct args *args, const char *name, uint32_t minimum_s, uint32_t *ret_s)
{
    uint64_t ms = 0;
    if (args_flag(args, name) && units_is_ambiguous_period(args_text(args, name)))
        return args_fail(args, "%s: '%.20s' " UNITS_AMBIGUOUS_PERIOD, args_source(args, name),
                         args_text(args, name));
    if (!convert_duration(args, name, "a duration such as 30d or 5y,", minimum_s * UINT64_C(1000),
                          100 * YEAR_MS, &ms))
        return false;
    if (ms % 1000 != 0)
        return refuse(args, name, "a duration in whole seconds");
    if (args_flag(args, name))
        *ret_s = (uint32_t)(ms / 1000);
    return true;
}

bool args_choice(const struct args *args, const char *name, const char *const *choices,
                 uint64_t *ret_index)
{
    const char *text = args_text(args, name);
    char list[160] = "";
    if (text == NULL)
        return true;

    for (size_t i = 0; choices[i] != NULL; i++) {
        if (strcmp(text, choices[i]) == 0) {
            *ret_index = i;
            return true;
        }
        const char *separator = choices[i + 1] != NULL ? ", " : " or ";
        size_t len = strlen(list);
        snprintf(list + len, sizeof list - len, "%s%s", i > 0 ? separator : "", choices[i]);
    }
    return refuse(args, name, "%s", list);
}
