/* collector.h: copies the audit logs of all shards into an open archive. */
#ifndef KHO_CLIENT_OPS_AUDIT_COLLECTOR_H
#define KHO_CLIENT_OPS_AUDIT_COLLECTOR_H

#include "client/cli/cluster/connect.h"
#include "client/ops/audit/archive/writer.h"

struct collector {
    /* The caller sets these, and zeroes the rest. */
    struct connection *connection;
    struct writer *writer;
    bool once;             /* collect only what the shards have at first, and retry no failure */
    uint32_t skip_after_s; /* how long an unreadable block is retried before it is skipped */

    uint64_t blocks, bytes; /* collected so far */
    int error;              /* of the writer. Nothing more is collected after it */
    int shard_error;        /* the latest error of a shard */

    /* Private. */
    struct source **sources; /* parallel to the writer's chains */
    uint32_t source_count, in_flight;
    uint64_t map_hash;
    double committed_s;
    bool finishing;
};

/* Returns the wall time in milliseconds since 1970. */
uint64_t collector_now_ms(void);
/* Like kho_strerror(), for the error of one shard. */
const char *collector_strerror(int status);
/* Sends the requests that are due, commits if that is due, and waits briefly for responses. */
void collector_step(struct collector *collector);
/* Returns true if `once` is set, and each shard has been collected or has failed. */
bool collector_done(const struct collector *collector);
/* Commits, acknowledges, waits for all requests and frees the collector. Returns its `error`. */
int collector_finish(struct collector *collector);

#endif
