/* cli.h: what the commands of `kho` share: how a command describes itself, and the exit codes. */
#ifndef KHO_CLI_CLI_H
#define KHO_CLI_CLI_H

#include "client/cli/util/args.h"

/* What the program exits with; `kho help` prints them. */
enum exit_code {
    EXIT_DONE = 0,
    EXIT_NOT_FOUND = 1,
    EXIT_USAGE = 2,
    EXIT_UNAVAILABLE = 3,
    EXIT_IN_DOUBT = 4,
    EXIT_DAMAGE = 5,
    EXIT_OTHER = 6 /* another failure: a file, a full disk, a refusal */
};

struct command {
    const char *words;                   /* "put", "collection create" */
    const char *arguments;               /* "COLLECTION KEY" */
    const char *summary;                 /* a line of the list of commands */
    const char *details;                 /* paragraphs of its own help, or NULL */
    const struct option_spec *options;   /* of its own, ended by a zeroed one; or NULL */
    int words_min;                       /* arguments wanted */
    int words_max;                       /* -1: any number */
    int (*run)(const struct args *args); /* returns an enum exit_code; has printed what is wrong */
};

#endif
