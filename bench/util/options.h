/* options.h: what the benchmarks add to the option parser of all programs. Each function
 * reports an error with args_fail() and returns false. */
#ifndef KHO_BENCH_UTIL_OPTIONS_H
#define KHO_BENCH_UTIL_OPTIONS_H

#include <internal/program/args.h>

/* Parses the words after argv[0], which must all be options. No option may have two different
 * values, except that a later --cluster, --certs or --etcd option overrides a wrapper's. `args`
 * needs no args_fini(). */
bool options_parse(struct args *args, int argc, char **argv);
/* Like args_number(), with fractions. options_seconds() takes seconds or a text like "500ms". */
bool options_real(const struct args *args, const char *name, double min, double max,
                  double *ret_number);
bool options_seconds(const struct args *args, const char *name, double min, double max,
                     double *ret_seconds);

#endif
