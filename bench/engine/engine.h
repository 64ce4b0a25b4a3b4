/* engine.h: the 'engine' benchmark, and the helpers shared by its groups of rows. A row is one
 * named measurement. */
#ifndef KHO_BENCH_ENGINE_ENGINE_H
#define KHO_BENCH_ENGINE_ENGINE_H

#include "bench/engine/options.h"
#include "bench/engine/rows.h"
#include "bench/util/report.h"
#include "bench/util/scratch.h"

enum { ENGINE_PATH_MAX = 4096 };

struct engine {
    const struct engine_options *options;
    char dir[SCRATCH_PATH_MAX]; /* temporary directory that holds all data */
    struct report report;
    bool terminal; /* stderr is a terminal, so progress is shown */
};

/* Runs the command, and returns the exit code. */
int engine_main(const struct args *args);

/* Writes the path of `name` in the temporary directory into `to`. */
void engine_path(const struct engine *engine, const char *name, char *to);
/* Shows a progress line if stderr is a terminal. An empty text clears the line. */
void engine_progress(const struct engine *engine, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints a finished row and adds it to the report, if the row was selected. */
void engine_row_done(struct engine *engine, const struct engine_row *row);

/* Each of these functions measures the selected rows of one group. It returns 0, or -1 after a
 * message on stderr. */
int engine_append(struct engine *engine);
int engine_stored(struct engine *engine);
int engine_compact(struct engine *engine);

#endif
