/* command.h: the descriptor of a command, and the exit codes. */
#ifndef KHO_CLIENT_CLI_UTIL_COMMAND_H
#define KHO_CLIENT_CLI_UTIL_COMMAND_H

#include "client/cli/util/args.h"

/* The exit codes of `kho`. `kho help` and client/doc/cli.md list them. */
enum exit_code {
    EXIT_OK = 0,
    EXIT_NO_RECORD = 1,
    EXIT_USAGE = 2,
    EXIT_UNAVAILABLE = 3,
    EXIT_IN_DOUBT = 4,
    EXIT_DAMAGE = 5,
    EXIT_OTHER = 6,     /* any other failure, such as a file error or a full disk */
    EXIT_NO_TARGET = 7, /* no such collection, node or local cluster */
    EXIT_DEGRADED = 8,  /* the cluster serves all records, but a node has a problem */
    EXIT_CHANGED = 9,   /* the condition of a write is false */
    EXIT_DENIED = 10,   /* access was denied, or a certificate was refused */
    EXIT_OPEN = 11      /* the receipt of an erasure is still open */
};

struct command {
    const char *words;     /* the name, such as "put" or "collection create" */
    const char *arguments; /* for the usage line, such as "COLLECTION KEY" */
    const char *summary;   /* one sentence for the list of commands */
    /* The command's help, in the format of help_print_text(), or NULL. */
    const char *details;
    const char *examples; /* command lines of up to 78 characters, separated by newlines */
    const struct option_spec *options;   /* its own options, ended by a zeroed entry, or NULL */
    int words_min;                       /* the minimum number of arguments */
    int words_max;                       /* the maximum number of arguments; -1 for no limit */
    int (*run)(const struct args *args); /* prints any error and returns an enum exit_code */
};

#endif
