/* progress.h: a progress line on stderr, if that is a terminal. It shows the records, the rate, the
 * bytes and, if the total is known, the remaining time. */
#ifndef KHO_CLIENT_TOOLS_CLI_OUTPUT_PROGRESS_H
#define KHO_CLIENT_TOOLS_CLI_OUTPUT_PROGRESS_H

#include <internal/base/clock.h>

#include "client/tools/ops/base/observer.h"

/* Prints the warnings of an operation on stderr, and draws its progress line. */
extern const struct ops_observer terminal_observer;
/* Returns a command's exit code `code`, or 8 instead of 0 if that observer has heard of an
 * incomplete result. It also passes the digest of the observer's list to print_set_listed(). */
int terminal_exit_code(int code);

#endif
