/* message.h: prints a line on stderr, after the program's name. Use fail() to return an error, and
 * warnx() for any other message. */
#ifndef KHO_BENCH_UTIL_MESSAGE_H
#define KHO_BENCH_UTIL_MESSAGE_H

#include <err.h>
#include <stdarg.h>
#include <stdio.h>

#include "client/tools/ops/base/error.h"

/* Prints why the caller fails, and returns -1. */
__attribute__((format(printf, 1, 2))) static inline int fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vwarnx(format, arguments);
    va_end(arguments);
    return -1;
}

/* Prints the failure of an operation, and returns -1. */
static inline int fail_with(const struct ops_error *error)
{
    warnx("%s", error->message);
    fputs(error->details, stderr);
    return -1;
}

#endif
