/* crowd.h: many new clients that connect at once, to disturb the clients that are measured. */
#ifndef KHO_BENCH_LOAD_CROWD_H
#define KHO_BENCH_LOAD_CROWD_H

#include <stddef.h>
#include <stdint.h>

#include "bench/load/load.h"

struct crowd_plan {
    const char *seeds, *certs; /* as for connection_open() */
    const char *collection;
    size_t clients;
    const struct load_window *window;
};

struct crowd_figures {
    uint64_t served, failed; /* numbers of clients that were served, and that failed */
    int first_error;
    double seconds;
};

/* Runs bursts of new clients until the window has ended. It lowers the priority of the calling
 * process permanently. Returns 0, or an error code if a client could not be created. */
int crowd_run(const struct crowd_plan *plan, struct crowd_figures *ret_figures);

#endif
