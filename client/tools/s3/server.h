/* server.h: the gateway's HTTP server. It authenticates requests, passes them to api/, and sends
 * the responses. Each connection has a thread. */
#ifndef KHO_CLIENT_TOOLS_S3_SERVER_H
#define KHO_CLIENT_TOOLS_S3_SERVER_H

#include "client/tools/http/listener.h"
#include "client/tools/s3/access_keys.h"
#include "client/tools/s3/api/api.h"
#include "client/tools/s3/capacity.h"
#include "client/tools/s3/metrics.h"

struct s3_server {
    /* The caller sets these before s3_server_start(), and opens the listener. */
    struct listener listener;
    struct access_keys access_keys;
    struct api api;
    uint64_t memory_bytes;       /* the option, or 0 */
    struct s3_capacity capacity; /* for that memory */
    const char *domain;          /* of virtual hosts */
    _Atomic bool is_healthy;     /* what the health check reports; it may change at any time */
    /* The rest is private, and starts zeroed. */
    struct peers peers;
    struct s3_budget budget;
    struct s3_metrics metrics;
    _Atomic uint64_t next_request_id;
    _Atomic uint64_t quiet_until_ms[S3_ERROR_COUNT]; /* limits the lines in the log */
    _Atomic bool is_stopping;
    unsigned idle_ticks; /* those in which no request had a large buffer */
};

/* Starts to serve. Returns 0 or OPS_EFAILED. */
int s3_server_start(struct s3_server *server, struct ops_error *error);
/* Evicts idle and slow clients, and returns freed memory. Call it once per second. */
void s3_server_tick(struct s3_server *server);
/* Refuses new connections, and gives the requests in progress a few seconds. The caller then closes
 * the listener, which ends the rest. */
void s3_server_drain(struct s3_server *server);

#endif
