/* config.c: reads a configuration file with inih; see config.h. */
#include <internal/program/config.h>

#include <errno.h>
#include <ini.h>
#include <limits.h>
#include <stdarg.h>

#include <internal/base/base.h>
#include <internal/program/lines.h>
#include <internal/program/logger.h>
#include <internal/program/setting.h>

/* An option that the file has set, and the latest line that has done so. */
struct seen_option {
    const struct option_spec *spec;
    int line;
};

struct reader {
    struct args *args;
    const struct config_format *format;
    const char *path;
    struct line_reader lines;
    char *value; /* what follows the name in the current line */
    struct seen_option seen[ARGS_OPTIONS_MAX];
    size_t seen_count;
    int prefix_len; /* length of the directory name that was prepended to the first argument */
    int error_line; /* the line of the first error, or 0 */
    char cause[ARGS_ERROR_MAX / 2];
};

bool config_is_listed(const char *const *names, const char *name)
{
    for (; names != NULL && *names != NULL; names++)
        if (strcmp(*names, name) == 0)
            return true;
    return false;
}

/* Records an error in the current line, if it is the first. Returns inih's code for an error. */
__attribute__((format(printf, 2, 3))) static int refuse(struct reader *reader, const char *format,
                                                        ...)
{
    va_list list;
    if (reader->error_line != 0)
        return 0;
    reader->error_line = reader->lines.number;
    va_start(list, format);
    vsnprintf(reader->cause, sizeof reader->cause, format, list);
    va_end(list);
    return 0;
}

/* Gives inih the next line, up to its value. */
static char *read_line(char *to, int size, void *arg)
{
    struct reader *reader = arg;
    if (!line_reader_next(&reader->lines))
        return NULL;

    reader->value = setting_split(reader->lines.text, to, (size_t)size);
    if (reader->lines.problem != NULL) {
        refuse(reader, "%s", reader->lines.problem);
        return NULL;
    }
    if (*to == '[' && !setting_is_comment(reader->value))
        refuse(reader, "text follows the name of the section; move it to a line of its own");
    return to;
}

/* `spec` is NULL for the list of arguments. */
static enum setting_kind kind_of(const struct option_spec *spec)
{
    static const char *const plain[] = {"N", "SIZE", "TIME", "LEVEL", "FORMAT", "ENGINE", NULL};
    if (spec != NULL && (spec->value == NULL || config_is_listed(plain, spec->value)))
        return SETTING_PLAIN;
    if (spec == NULL || strcmp(spec->value, "TEXT") == 0)
        return SETTING_TEXT;
    if (strcmp(spec->value, "ADDRESSES") == 0 || strpbrk(spec->value, ",=") != NULL)
        return SETTING_LIST;
    return strcmp(spec->value, "CMD") == 0 ? SETTING_COMMAND : SETTING_NAME;
}

/* If `value` is relative to the config file's directory, returns the directory's length, else 0. */
static int path_prefix_len(const struct reader *reader, const char *value)
{
    const char *slash = strrchr(reader->path, '/');
    bool relative = reader->format->paths_start_at_file && *value != '/' && slash != NULL;
    return relative ? (int)(slash + 1 - reader->path) : 0;
}

static int add_arguments(struct reader *reader, const char *value)
{
    char *old = reader->args->file_words, *all;
    if (old == NULL && strncmp(reader->args->command->arguments, "DIR", strlen("DIR")) == 0)
        reader->prefix_len = path_prefix_len(reader, value);
    int len = old != NULL ? asprintf(&all, "%s %s", old, value)
                          : asprintf(&all, "%.*s%s", reader->prefix_len, reader->path, value);
    if (len < 0)
        return refuse(reader, "out of memory");
    reader->args->file_words = all;
    free(old);
    return 1;
}

/* Notes that the current line sets an option. Returns the previous line that has done so, or 0. */
static int note_option(struct reader *reader, const struct option_spec *spec)
{
    size_t i = 0;
    while (i < reader->seen_count && reader->seen[i].spec != spec)
        i++;
    KHO_ASSERT(i < KHO_COUNT_OF(reader->seen));
    reader->seen_count += i == reader->seen_count;

    int previous = reader->seen[i].line;
    reader->seen[i] = (struct seen_option){spec, reader->lines.number};
    return previous;
}

static bool same_text(const char *a, const char *b)
{
    return a != NULL && b != NULL ? strcmp(a, b) == 0 : a == b;
}

/* Makes a line's value the default of its option. Like an inih callback, it returns 0 on
 * failure. */
static int set_option(struct reader *reader, const struct option_spec *spec, const char *value)
{
    static const char *const yes[] = {"yes", "true", "on", "1", NULL};
    static const char *const no[] = {"no", "false", "off", "0", NULL};
    static const char *const paths[] = {"FILE", "DIR", NULL};
    char source[PATH_MAX + 100], path[2 * PATH_MAX];

    /* A flag that is set has an empty text, as on the command line. */
    if (spec->value == NULL) {
        if (!config_is_listed(yes, value) && !config_is_listed(no, value))
            return refuse(reader, "%s takes yes or no, not '%s'", spec->name, value);
        value = config_is_listed(yes, value) ? "" : NULL;
    } else if (config_is_listed(paths, spec->value)) {
        if (strlen(value) >= PATH_MAX)
            return refuse(reader, "%s: a path has fewer than %d bytes", spec->name, PATH_MAX);
        snprintf(path, sizeof path, "%.*s%s", path_prefix_len(reader, value), reader->path, value);
        value = path;
    }
    snprintf(source, sizeof source, "%s, line %d: %s", reader->path, reader->lines.number,
             spec->name);

    int earlier_line = note_option(reader, spec);
    const struct args_default *earlier =
        earlier_line != 0 ? args_default(reader->args, spec->name) : NULL;
    if (earlier != NULL && !args_is_table(spec) && !same_text(earlier->text, value))
        return refuse(reader, "'%s' has another value in line %d; keep only one of them",
                      spec->name, earlier_line);

    /* The lines of a table are joined, because it may not fit on one line (config.h). */
    bool adds_up = earlier != NULL && args_is_table(spec);
    char *joined = NULL;
    if (adds_up && asprintf(&joined, "%s,%s", earlier->text, value) < 0)
        return refuse(reader, "out of memory");
    if (adds_up) /* a mistake may be in any of the lines */
        snprintf(source, sizeof source, "%s: %s", reader->path, spec->name);

    bool stored = args_set_default(reader->args, spec->name, adds_up ? joined : value, source);
    free(joined);
    return stored || refuse(reader, "out of memory");
}

static int setting_cb(void *arg, const char *section, const char *name, const char *empty)
{
    struct reader *reader = arg;
    (void)empty;
    const struct config_format *format = reader->format;
    const char *similar = NULL;
    const struct option_spec *spec = args_spec_find(reader->args, name, &similar);

    if (*section != '\0' && strcmp(section, format->section) != 0)
        return refuse(reader, "unknown section [%s]; put the options in [%s]", section,
                      format->section);

    const bool is_arguments = format->has_arguments && strcmp(name, "arguments") == 0;
    const char *problem =
        spec != NULL || is_arguments ? setting_value(&reader->value, kind_of(spec)) : NULL;
    const char *value = reader->value;
    if (problem != NULL)
        return refuse(reader, "%s: %s", name, problem);
    if (is_arguments)
        return *value == '\0' || add_arguments(reader, value);

    if (spec == NULL && similar != NULL)
        return refuse(reader, "unknown option '%s'; did you mean '%s'?", name, similar);
    if (spec == NULL)
        return refuse(reader, "unknown option '%s'; see '%s help %s'", name,
                      reader->args->program->name, reader->args->command->words);

    if (config_is_listed(format->command_line_only, name))
        return refuse(reader,
                      "'%s' cannot be set in a file; remove the line, and give --%s on the command "
                      "line",
                      name, name);
    if (*value == '\0')
        return refuse(reader, "'%s' is empty; give a value or remove the line", name);

    return set_option(reader, spec, value);
}

/* Fails if an option that only the file has set breaks a rule of the command. */
static bool check_rules(const struct reader *reader, const struct seen_option *seen)
{
    const struct args *args = reader->args;
    const char *name = seen->spec->name;
    if (args_given(args, name) || !args_flag(args, name))
        return true;

    for (const struct option_rule *rule = args->command->rules;
         rule != NULL && rule->option != NULL; rule++) {
        bool needs_other = rule->relation == OPTION_REQUIRES;
        if (strcmp(rule->option, name) == 0 && args_flag(args, rule->other) != needs_other)
            return args_fail(args, "%s, line %d: '%s' has no effect %s '%s'; remove the line",
                             reader->path, seen->line, name, needs_other ? "without" : "with",
                             rule->other);
    }
    return true;
}

bool config_read(struct args *args, const char *path, const struct config_format *format)
{
    FILE *file = fopen(path, "re");
    struct reader reader = {.args = args, .format = format, .path = path, .lines.in = file};
    int line = file != NULL ? ini_parse_stream(read_line, &reader, setting_cb, &reader) : 0;
    int cause = errno;
    line_reader_fini(&reader.lines);

    /* inih treats a read error like the end of the file, so only feof() tells them apart. */
    bool complete = file != NULL && feof(file);
    if (file != NULL)
        fclose(file);

    /* inih reports its first bad line. If no callback has refused that line, its syntax is
     * wrong. */
    if (line > 0 && (reader.error_line == 0 || line < reader.error_line))
        return args_fail(args, "%s, line %d: invalid syntax; write \"name = value\"", path, line);
    if (reader.error_line != 0)
        return args_fail(args, "%s, line %d: %s", path, reader.error_line, reader.cause);
    if (!complete)
        return args_fail(args, "cannot read the configuration file %s: %s; %s", path,
                         strerror(cause), format->remedy);

    for (size_t i = 0; i < reader.seen_count; i++)
        if (!check_rules(&reader, &reader.seen[i]))
            return false;

    /* The file's arguments apply only if the command line has none. */
    for (char *rest = args->word_count == 0 ? args->file_words : NULL; rest != NULL;) {
        const char *word = rest;
        if (word == args->file_words)
            rest += reader.prefix_len; /* the directory's name may contain spaces */
        strsep(&rest, " \t");
        if (*word != '\0' && !args_add_word(args, word))
            return false;
    }
    return true;
}

void config_log_overridden(const struct args *args)
{
    for (size_t i = 0; i < args->default_count; i++) {
        const struct args_default *set = &args->defaults[i];
        if (set->text != NULL && !same_text(set->text, args_text(args, set->name)))
            logger_event(LEVEL_WARNING, "config_ignored", 0, NULL,
                         "%s has no effect, because the command line sets --%s", set->source,
                         set->name);
    }
}
