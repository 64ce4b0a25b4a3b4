/* input.h: reads values from an argument, a file or standard input, reads times, and asks for
 * confirmation. named_keys.h reads keys. */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_INPUT_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_INPUT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct args;

struct input {
    const void *bytes;
    size_t len;
    void *owned;     /* memory that input_fini() frees, or NULL */
    bool unfinished; /* the file has more than KHO_VALUE_MAX bytes, and the rest is still in `fd` */
    int fd;
    const char *name; /* of the file, for errors */
};

/* Reads the value given as "TEXT", "-" (standard input) or "@FILE". For "TEXT", `bytes` is borrowed
 * from the argument. Returns 0, or an exit code after printing an error. */
int input_value(const char *argument, struct input *ret_input);
/* Returns 0 if the value fits into a record, or else an exit code after printing an error. */
int input_check_size(const struct input *value);
void input_fini(struct input *input);

enum {
    INPUT_TIME_AGE = 1, /* allow an age such as "2h", which moves if the command is repeated */
    INPUT_TIME_LAST = 2 /* a day, a minute or a second means its last millisecond */
};
/* Parses option `name`, if it is given, into milliseconds since 1970. It has a form of time_text.h,
 * and is local unless it names a zone. With INPUT_TIME_AGE, it may also be an age. Returns false
 * after printing an error. */
bool input_time(const struct args *args, const char *name, unsigned flags, uint64_t *ret_ms);
/* Does the same, but refuses the future, which is probably meant in another zone or on another day.
 * A given time is never 0. */
bool input_past_time(const struct args *args, const char *name, uint64_t *ret_ms);

/* Prints an error and returns true if the collection is reserved. A command that would change the
 * collection then exits with EXIT_USAGE. */
bool refuse_reserved_collection(const char *name);

/* States the effect of a destructive step, and returns true if the user confirms it at the terminal
 * or has given --yes. Otherwise the command exits with EXIT_USAGE. `format` is a sentence without a
 * full stop. The command must have YES_OPTION. */
bool confirm(const struct args *args, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Calls confirm() if `path` is a regular file that is not empty, and otherwise returns true. */
bool confirm_overwrite(const struct args *args, const char *path);

/* Returns false once SIGINT or SIGTERM has arrived. The first call installs the signal handlers,
 * because nothing needs cleaning up before then. Repeating a signal ends the process at once. */
bool proceed_until_signal(void);

#define YES_OPTION                                                                                 \
    {"yes", NULL, "Do not ask for confirmation. Required if standard input is not a terminal."}
#define LISTED_OPTION                                                                              \
    {"listed", "DIGEST",                                                                           \
     "Confirm the keys that a refusal has listed, with the digest from that refusal (in JSON, "    \
     "'listed'). The command is refused again if the list has changed."}

#endif
