/* args.h: the option parser of all programs. It parses the options and positional arguments
 * ("words") of one command. Options may appear anywhere. "--name VALUE" and "--name=VALUE" are
 * equivalent, and "--" ends the options. A function that fails calls args_fail().
 *
 * No option is accepted and then ignored. The parser refuses two different values for one option,
 * and a command's rules name the combinations in which an option would have no effect. Redundancy
 * is allowed: an option may be repeated with the same value, and a later global option overrides an
 * earlier one, which a wrapper script may have given. */
#ifndef KHO_INTERNAL_PROGRAM_ARGS_H
#define KHO_INTERNAL_PROGRAM_ARGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct args;

/* A table of options ends with a zeroed entry. */
struct option_spec {
    const char *name;  /* without dashes */
    const char *value; /* the name of its value in the help; NULL for a flag */
    const char *help;
};

enum option_relation {
    OPTION_REQUIRES, /* the option has no effect without the other one */
    OPTION_EXCLUDES  /* only one of the two could have its effect */
};

struct option_rule {
    const char *option;
    enum option_relation relation;
    const char *other;
};

/* Makes a table of rules, and ends it with a zeroed entry. */
#define OPTION_RULES(...) ((const struct option_rule[]){__VA_ARGS__, {.option = NULL}})

struct command {
    const char *words; /* the name, such as "put" or "collection create" */
    /* The usage line, such as "COLLECTION [KEY...]", which also limits the number of arguments.
     * Brackets enclose optional words, "..." allows more, and " | " precedes a form without any. */
    const char *arguments;
    const char *summary; /* one sentence for the list of commands */
    /* The command's help, in the format of help_print_text(), or NULL. */
    const char *details;
    const char *examples; /* command lines of up to 78 characters, separated by newlines, or NULL */
    const struct option_spec *options;   /* its own options, or NULL */
    const struct option_rule *rules;     /* from OPTION_RULES(), or NULL */
    int (*run)(const struct args *args); /* prints any error and returns an exit code */
    /* A quorum is not enough for its result, so it waits for a slow node until --deadline. */
    bool needs_all_nodes;
};

struct program {
    const char *name;
    const struct option_spec *globals; /* the options that all commands accept, or NULL */
    /* Prints an error. If it is NULL, errors are printed on stderr after the program's name. */
    void (*report)(const char *format, ...) __attribute__((format(printf, 1, 2)));
};

enum { ARGS_OPTIONS_MAX = 48, ARGS_ERROR_MAX = 1024 };

/* The value that an option has from the environment or a file. */
struct args_default {
    const char *name;
    char *text;   /* NULL for a flag that is switched off */
    char *source; /* where it was set, such as "KHO_ETCD" or "kho.conf, line 3: etcd" */
};

/* A parsed command line. Before parsing, set the first three members and zero the rest. */
struct args {
    const struct program *program;
    const struct command *command;
    char *error; /* a buffer of ARGS_ERROR_MAX bytes for an error message; NULL prints errors */
    const char **words; /* the positional arguments, without the command's name; ends with NULL */
    size_t word_count;
    struct {
        const struct option_spec *spec;
        const char *text;
    } given[ARGS_OPTIONS_MAX];
    size_t given_count;
    struct args_default defaults[ARGS_OPTIONS_MAX];
    size_t default_count;
    char *file_words;   /* the "arguments" of a configuration file, or NULL */
    char *cluster_file; /* the kho.conf that names a cluster, even if overridden; or NULL */
};

/* Stores an error in args->error, or prints it. Returns false. */
bool args_fail(const struct args *args, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Parses the option at argv[*at] and advances *at past it. args->command may still be NULL. */
bool args_parse_option(struct args *args, int argc, char **argv, int *at);
/* Parses all options and positional arguments from argv[at] on, and refuses an option that is empty
 * or has two values. `argv` must outlive `args`. */
bool args_parse_argv(struct args *args, int argc, char **argv, int at);
/* Appends a positional argument. `word` is not copied, so it must outlive `args`. */
bool args_add_word(struct args *args, const char *word);
/* Fails if the number of positional arguments does not match the usage line of `command`, if one
 * other than a KEY, a VALUE or a ZONE is empty, or if the options break a rule of args->command.
 * The options of a file must have been read. */
bool args_check_usage(const struct args *args, const struct command *command);
void args_fini(struct args *args);
/* Returns true if argv contains `flag`, such as "--json". It works even if argv cannot be parsed,
 * so the flag can select the format of a usage error. */
bool args_mention(int argc, char **argv, const char *flag);

/* Returns option number `index`, or NULL. The command's own options precede the global ones. */
const struct option_spec *args_spec_at(const struct args *args, size_t index);
/* Returns the option of that name. If there is none, it returns NULL, and sets *ret_similar to the
 * name of a similar option or to NULL. */
const struct option_spec *args_spec_find(const struct args *args, const char *name,
                                         const char **ret_similar);

/* Returns true if the option is a table, whose value has the form NAME=VALUE in the help. The
 * values of a repeated table add up. */
bool args_is_table(const struct option_spec *spec);
/* Returns true if giving `spec` the value `later` would silently discard its value `earlier`. Both
 * are texts as args_text() returns them, so they may be NULL. */
bool args_values_conflict(const struct args *args, const struct option_spec *spec,
                          const char *earlier, const char *later);

/* Sets the value that an option has if the command line omits it. `name` must be static, and `text`
 * and `source` are copied. It fails only if there is no memory. */
bool args_set_default(struct args *args, const char *name, const char *text, const char *source);
/* Like args_set_default(), but does nothing if the option has a value, or if `text` is NULL. */
bool args_add_default(struct args *args, const char *name, const char *text, const char *source);
/* Returns an option's default, even if the command line overrides it, or NULL. */
const struct args_default *args_default(const struct args *args, const char *name);
/* Returns the value of an environment variable, or NULL if it is unset or empty. */
const char *args_environment(const char *name);

/* Returns true if the option is on the command line. */
bool args_given(const struct args *args, const char *name);
/* Returns the text that identifies the option in a message: the `source` of its default if that
 * default applies, or else "--NAME". The "--NAME" text is valid until the next call. */
const char *args_source(const struct args *args, const char *name);
/* Returns the last value given for an option, or else its default. Returns "" for a flag, and NULL
 * if the option is absent. */
const char *args_text(const struct args *args, const char *name);
bool args_flag(const struct args *args, const char *name);

/* The following functions convert an option's value. Their output is unchanged if the option is
 * absent or invalid, and their limits are inclusive. */

bool args_number(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                 uint64_t *ret_number);
/* These parse a size such as "64K", "32M" or "4G" (powers of 1,024). */
bool args_size(const struct args *args, const char *name, uint64_t *ret_size);
bool args_size_within(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                      uint64_t *ret_size);
/* Parses a duration with a unit, such as "500ms", "10s" or "5m". */
bool args_duration_within(const struct args *args, const char *name, uint64_t minimum_ms,
                          uint64_t maximum_ms, uint64_t *ret_ms);
/* Parses a duration from 1 ms to an hour. */
bool args_duration(const struct args *args, const char *name, uint32_t *ret_ms);
/* Parses a duration from 1 ms to 30 days. */
bool args_long_duration(const struct args *args, const char *name, uint64_t *ret_ms);
/* Parses a duration in whole seconds, from `minimum_s` to 100 years. */
bool args_period(const struct args *args, const char *name, uint32_t minimum_s, uint32_t *ret_s);
/* Stores the index of the option's value in `choices`, an array that ends with NULL. */
bool args_choice(const struct args *args, const char *name, const char *const *choices,
                 uint64_t *ret_index);

#endif
