/* mode.h: the option --mode, which selects the mode of a benchmark's collections. A benchmark never
 * leaves the choice to the library, so its results do not depend on the library's default. */
#ifndef KHO_BENCH_UTIL_MODE_H
#define KHO_BENCH_UTIL_MODE_H

#include <kho/kho.h>

#include "bench/util/args.h"
#include "bench/util/report.h"

/* The entry of an option table for a member of type enum kho_mode. */
#define MODE_OPTION(offset)                                                                        \
    {                                                                                              \
        "mode", "MODE", ARG_CUSTOM, (offset),                                                      \
            .default_text = "register", .parse = mode_parse,                                       \
            .help = "Mode of the benchmark's collections: cas or register."                        \
    }

bool mode_parse(const char *text, void *ret_mode);
/* Returns "cas" or "register". */
const char *mode_name(enum kho_mode mode);
/* Adds the member "mode" to the report, and the mode to its heading. */
void mode_report(struct report *report, enum kho_mode mode);

#endif
