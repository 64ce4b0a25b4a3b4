/* progress.h: a progress line on stderr, if that is a terminal. It shows the records, the rate, the
 * bytes and, if the total is known, the remaining time. */
#ifndef KHO_CLIENT_CLI_OUTPUT_PROGRESS_H
#define KHO_CLIENT_CLI_OUTPUT_PROGRESS_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/base/clock.h>

#include "client/ops/base/observer.h"

struct progress {
    const char *what; /* a label such as "import"; borrowed */
    uint64_t total;   /* the final value of `done` in progress_draw(); 0 if unknown */
    double begun;     /* the start time, from seconds_now() */
    double drawn;     /* when the line was last drawn */
    bool active;      /* false if nothing is to be drawn, for example without a terminal */
    bool color;
    bool shown; /* the line is on the screen */
};

/* Prints the warnings of an operation on stderr, and draws its progress line. */
extern const struct ops_observer terminal_observer;

void progress_init(struct progress *progress, const char *what, uint64_t total);
/* Redraws the line, at most five times per second. `done` is the finished part of `total`. */
void progress_draw(struct progress *progress, uint64_t records, uint64_t bytes, uint64_t done);
/* Erases the line. Call it before printing anything else, and at the end. */
void progress_clear(struct progress *progress);

#endif
