/* options.h: the options of 'kho-bench engine'. */
#ifndef KHO_BENCH_ENGINE_OPTIONS_H
#define KHO_BENCH_ENGINE_OPTIONS_H

#include <stdbool.h>
#include <stdint.h>

#include "bench/driver/driver_options.h"

struct engine_options {
    const char *dir;  /* parent of the temporary directory; NULL selects the default */
    const char *rows; /* comma-separated row names or prefixes; NULL selects all rows */
    const char *json; /* path of the JSON report, or NULL */
    uint64_t rounds;
    uint64_t records; /* size of the data set for the read, restart, memory and disk rows */
    double seconds;   /* length of each measurement in a round */
};

extern const struct command engine_command;

/* Reads the options. Returns false after args_fail() if one is invalid. */
bool engine_options_read(const struct args *args, struct engine_options *ret_options);
/* Returns true if the options select that row. */
bool engine_row_selected(const struct engine_options *options, const char *row);

#endif
