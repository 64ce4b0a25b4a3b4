/* history.h: the rates and latencies of the last hour, computed from the differences between
 * consecutive snapshots. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_HISTORY_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_HISTORY_H

#include <jansson.h>

#include "client/tools/ops/health/snapshot.h"

/* One point combines consecutive intervals between snapshots until it covers HISTORY_POINT_MS. */
enum { HISTORY_POINTS = 360, HISTORY_POINT_MS = 10000 };
enum { HISTORY_WRITE, HISTORY_READ, HISTORY_COMMIT, HISTORY_LATENCIES };

struct history_point {
    json_int_t at_ms;     /* the wall-clock time at the end of the point */
    uint64_t end_ms;      /* history.elapsed_ms at the end of the point */
    uint64_t duration_ms; /* the length of time that the point covers */
    uint64_t measured_ms; /* the part of `duration_ms` with counters from at least one node */
    double writes, reads; /* records written and read, including the monitor's own */
    uint64_t own_writes, own_reads;
    uint64_t buckets[HISTORY_LATENCIES][KHO_LATENCY_BUCKETS];
    enum kho_verdict worst;
};

/* The points of the last hour. Zero the struct before use. It owns no memory. */
struct history {
    struct history_point points[HISTORY_POINTS]; /* a ring buffer of the latest points */
    uint64_t count;                              /* the number of points ever begun */
    uint64_t elapsed_ms;                         /* the sum of all intervals */
};

/* Adds the interval between two snapshots. `before` is NULL for the first. The records that the
 * monitor itself wrote and read are not counted as load. */
void history_add(struct history *history, const struct snapshot *before,
                 const struct snapshot *after, uint64_t duration_ms);
/* Returns the member "history" of /status.json, which the caller owns. */
json_t *history_json(const struct history *history);

#endif
