/* run_options.h: the options of one run of a load generator, which arrive as a line of the form
 * "--NAME VALUE ...". If a name occurs twice, the first counts. */
#ifndef KHO_BENCH_PEERS_GENERATOR_RUN_OPTIONS_H
#define KHO_BENCH_PEERS_GENERATOR_RUN_OPTIONS_H

#include <stddef.h>
#include <stdint.h>

enum { RUN_LINE_SIZE = 1024, RUN_OPTIONS_MAX = 32 };

struct run_options {
    size_t count;
    const char *names[RUN_OPTIONS_MAX], *values[RUN_OPTIONS_MAX]; /* The names lack the dashes. */
};

/* Splits `line`, which the options then borrow. An invalid line ends the program with a message. */
void run_options_split(char *line, struct run_options *ret_options);

/* Returns the value of an option, or "" if it is absent. */
const char *run_options_text(const struct run_options *options, const char *name);
uint64_t run_options_number(const struct run_options *options, const char *name, uint64_t fallback);
/* Returns true if the value is "yes". */
bool run_options_is_on(const struct run_options *options, const char *name);

#endif
