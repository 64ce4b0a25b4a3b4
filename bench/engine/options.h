/* options.h: the options of 'kho-bench engine'. */
#ifndef KHO_BENCH_ENGINE_OPTIONS_H
#define KHO_BENCH_ENGINE_OPTIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "bench/util/args.h"

struct engine_options {
    const char *dir;  /* parent of the temporary directory; NULL selects the default */
    const char *rows; /* comma-separated row names or prefixes; NULL selects all rows */
    const char *json; /* path of the JSON report, or NULL */
    uint64_t rounds;
    uint64_t records; /* size of the data set for the read, restart, memory and disk rows */
    double seconds;   /* length of each measurement in a round */
};

extern const struct args_command engine_command;

/* Parses the arguments after argv[0]. Returns 0, or -1 with a message in `error`, which has
 * ARGS_ERROR_MAX bytes. */
int engine_options_read(int argc, char **argv, struct engine_options *ret_options, char *error);
/* Returns true if the options select that row. */
bool engine_row_selected(const struct engine_options *options, const char *row);

#endif
