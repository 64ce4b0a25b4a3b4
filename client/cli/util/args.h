/* args.h: parses the options and positional arguments ("words") of one command. Options may appear
 * anywhere. "--name VALUE" and "--name=VALUE" are equivalent, and "--" ends the options. */
#ifndef KHO_CLIENT_CLI_UTIL_ARGS_H
#define KHO_CLIENT_CLI_UTIL_ARGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct command;
struct small_text;

struct option_spec {
    const char *name;  /* without dashes */
    const char *value; /* the name of its value in the help; NULL for a flag */
    const char *help;
};

enum { ARGS_OPTIONS_MAX = 32, ARGS_DEFAULTS_MAX = 20 };

struct args {
    const struct command *command;
    const char **words; /* the positional arguments, without the command's name */
    size_t word_count;
    struct {
        const struct option_spec *spec;
        const char *text;
    } given[ARGS_OPTIONS_MAX];
    size_t given_count;
    /* The global options that come from the environment or a file (config.h). */
    struct {
        const char *name;
        char *text, *source;
    } defaults[ARGS_DEFAULTS_MAX];
    size_t default_count;
    char *cluster_file; /* the file that names a cluster, even if that is overridden, or NULL */
};

/* The options that every command accepts. */
extern const struct option_spec args_globals[];

/* Parses the option at argv[*at] and advances *at past it. `specs` may be NULL. Returns false after
 * printing an error. */
bool args_parse_option(struct args *args, const struct option_spec *specs, int argc, char **argv,
                       int *at);
/* Parses all options and words from argv[at] on. Returns false after printing an error. */
bool args_parse_argv(struct args *args, int argc, char **argv, int at);
void args_fini(struct args *args);

/* Gives an option a value unless it has one. `name` must be static, and the rest is copied.
 * `source` says where the value was set, such as "KHO_ETCD" or "kho.conf, line 3: etcd". */
void args_add_default(struct args *args, const char *name, const char *text, const char *source);
/* Adds the values that `from` has for some options as defaults. `names` ends with NULL. */
void args_copy_defaults(struct args *args, const struct args *from, const char *const *names);
/* Returns true if the option is on the command line. */
bool args_given(const struct args *args, const char *name);
/* Returns how a message names the option: the source of its default, or else "--NAME", which is
 * valid until the next call. */
const char *args_source(const struct args *args, const char *name);

/* Returns the last value given for an option, or else its added default. Returns "" for a flag, and
 * NULL if the option is absent. */
const char *args_text(const struct args *args, const char *name);
bool args_flag(const struct args *args, const char *name);
/* Parses an option as a number from `minimum` to `maximum`. *ret_number is unchanged if the option
 * is absent. Returns false after printing an error. */
bool args_number(const struct args *args, const char *name, uint64_t minimum, uint64_t maximum,
                 uint64_t *ret_number);
/* Like args_number(), for a size such as "64K", "32M" or "4G" (powers of 1,024). */
bool args_size(const struct args *args, const char *name, uint64_t *ret_size);
/* Like args_number(), for a duration of up to an hour, such as "500ms", "10s" or "5m". */
bool args_duration(const struct args *args, const char *name, uint32_t *ret_ms);
/* Like args_duration(), but up to 30 days. */
bool args_long_duration(const struct args *args, const char *name, uint64_t *ret_ms);
/* Like args_duration(), but in whole seconds, from `minimum_s` to 100 years. */
bool args_period(const struct args *args, const char *name, uint32_t minimum_s, uint32_t *ret_s);

enum { DAY_S = 86400, YEAR_S = DAY_S * 1461 / 4 };
/* Formats a duration exactly, in the largest unit that divides it: "90s", "36h", "5y". */
const char *period_text(uint32_t seconds, struct small_text *text);

#endif
