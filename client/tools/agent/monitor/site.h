/* site.h: the documents that the monitor serves. One thread publishes what it has rendered from the
 * latest snapshot, and another responds to requests with that. They share only a mutex, which
 * neither holds while it waits for the network. Times are those of a monotonic clock. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_SITE_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_SITE_H

#include <pthread.h>
#include <stdint.h>
#include <stdio.h>

#include <jansson.h>

#include "client/tools/ops/health/snapshot.h"

struct site {
    pthread_mutex_t mutex; /* protects all other members */
    uint32_t interval_ms;
    uint64_t stale_after_ms;
    uint64_t published_ms;
    char *status;  /* the part of /status.json that changes only with the snapshot */
    char *metrics; /* the snapshot's part of /metrics; NULL before the first snapshot */
    enum kho_verdict verdict;
};

void site_init(struct site *site, uint64_t now_ms);
void site_fini(struct site *site);
/* Sets the time between snapshots, and the age above which one is reported as stale. */
void site_set_timing(struct site *site, uint32_t interval_ms, uint64_t stale_after_ms);

/* Replaces the documents. It takes ownership of `derived`, which has the members "history",
 * "capacity" and "events" of /status.json. */
void site_publish(struct site *site, const struct snapshot *snapshot, json_t *derived,
                  uint64_t now_ms);
/* Writes the document at `path` to `out`, and sets *ret_type to its static media type. Returns the
 * HTTP status. */
unsigned site_respond(struct site *site, const char *path, uint64_t now_ms, FILE *out,
                      const char **ret_type);

#endif
