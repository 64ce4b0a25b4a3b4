/* events.h: selects the lines of a trace that help to understand a failure: faults, starts and
 * stops, warnings and errors of nodes, repairs, and the clients' operations on the affected key.
 *
 * The most recent lines are stored inline, without pointers, so that they can live in shared memory
 * and outlast the process of the run. */
#ifndef KHO_TESTS_SIM_HUNT_EVENTS_H
#define KHO_TESTS_SIM_HUNT_EVENTS_H

#include "tests/sim/sim.h"

#include <stdio.h>

enum { EVENTS_KEPT = 36, EVENTS_KEY_KEPT = 24, EVENTS_LINE = 200 };
#define EVENTS_NO_KEY UINT32_MAX

struct event_line {
    uint64_t at_ns;
    uint64_t order;
    char text[EVENTS_LINE];
};

struct events {
    uint32_t key;
    /* If set, `key_lines` holds the checker's dump of the key's history. Otherwise it holds the
     * trace lines of the calls on that key. */
    bool history;
    uint64_t count, key_count; /* total lines seen; only the most recent are kept */
    struct event_line lines[EVENTS_KEPT];
    struct event_line key_lines[EVENTS_KEY_KEPT];
};

void events_init(struct events *events, uint32_t key);
/* The callback for sim.on_trace. It keeps the trace line if it is relevant. */
void events_listen(void *events, uint64_t now_ns, const char *line);
/* Prints the events grouped by node, then the operations on the key. */
void events_print(const struct events *events, FILE *to);
/* Returns the key that a failure message names, or EVENTS_NO_KEY. */
uint32_t events_key(const char *failure);

#endif
