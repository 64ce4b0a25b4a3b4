/* args.h: the option parser of all benchmarks. One table per command defines the options, their
 * limits, their defaults and their help. "--name VALUE" and "--name=VALUE" are equivalent. If an
 * option is repeated, the last value applies. */
#ifndef KHO_BENCH_UTIL_ARGS_H
#define KHO_BENCH_UTIL_ARGS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* These names also exist in internal/program/args.h. */
#define ARGS_ERROR_MAX   BENCH_ARGS_ERROR_MAX
#define args_fail        bench_args_fail
#define args_environment bench_args_environment

enum { ARGS_ERROR_MAX = 320 };

/* The kind of an option determines its syntax and the type of the member that stores it. */
enum arg_kind {
    ARG_FLAG,    /* bool; the option takes no value */
    ARG_TEXT,    /* const char *, borrowed from the command line; at least `min` bytes long */
    ARG_COUNT,   /* uint64_t */
    ARG_SIZE,    /* uint64_t; bytes, or a size such as 64K */
    ARG_REAL,    /* double */
    ARG_SECONDS, /* double; seconds, or a duration such as 500ms */
    ARG_CUSTOM,  /* any type; `parse` reads it */
};

struct arg {
    const char *name;  /* without dashes; NULL ends a table */
    const char *value; /* the value's name in the help; NULL for a flag */
    enum arg_kind kind;
    size_t offset;   /* offset of the member in the caller's struct */
    double min, max; /* inclusive limits of the numeric kinds */
    const char
        *default_text; /* the default, as a user would write it; NULL leaves the member as it is */
    const char *help;
    bool (*parse)(const char *text, void *ret_member); /* returns false if the text is invalid */
    unsigned variants; /* if not 0, only commands whose `variant` is in this mask have the option */
};

struct args_command {
    const char *name;
    const char *summary; /* a paragraph that precedes the options in the help */
    const struct arg *options;
    const char *notes; /* preformatted lines that follow the options; NULL is allowed */
    unsigned variant;  /* a bit that distinguishes commands which share a table */
};

/* Stores the defaults, and then the `count` words that follow the command's name, in the struct
 * `options`. Returns 0, or -1 with a message in `error`. A failure may leave `options` changed. */
int args_parse(const struct args_command *command, int count, char *const *words, void *options,
               char *error, size_t error_size);
/* Returns the value of an environment variable, or NULL if it is unset or empty. */
const char *args_environment(const char *name);
/* Formats a message into `error` and returns -1. */
int args_fail(char *error, size_t error_size, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Prints `error` and a pointer to the help on stderr. Returns 2, the exit code of a usage error. */
int args_usage_error(const struct args_command *command, const char *error);
/* Prints the command's help on stdout. The summary and the options are wrapped at 80 columns. */
void args_print_help(const struct args_command *command);

#endif
