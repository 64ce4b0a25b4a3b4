/* shared.h: the clients, settings and counters that all requests of a gateway share. */
#ifndef KHO_CLIENT_TOOLS_S3_API_SHARED_H
#define KHO_CLIENT_TOOLS_S3_API_SHARED_H

#include <semaphore.h>
#include <stdatomic.h>

#include <kho/blocking.h>

#include "client/tools/ops/cluster/target.h"
#include "client/tools/s3/api/overload.h"

enum { API_CLIENTS_MAX = 16 };

/* The owner lends what the pointers refer to. */
struct api {
    struct kho_blocking *clients[API_CLIENTS_MAX]; /* large transfers are spread over these */
    unsigned client_count;
    const struct target *target; /* the same cluster, for the calls that they lack */
    struct key_tables *tables;
    const char *cors_origins; /* as in protocol/cors.h */
    bool drops_metadata;      /* a bucket of records accepts metadata, which it cannot store */
    bool is_encrypted;        /* the cluster is secured, so its nodes encrypt with AES-256 */
    struct overload overload;
    /* The rest is private, and starts zeroed. */
    struct kho_blocking *client; /* the first one, on which small requests share messages */
    sem_t turns;                 /* see transfer.h */
    atomic_uint rotation;        /* selects the client of the next transfer */
    atomic_uint wide_transfers;  /* the transfers that have the largest window */
    atomic_uint unsized_gets;    /* the gets in flight of records whose length is unknown */
    atomic_uint longest[1024];   /* by a collection's id: its longest value that was read, or 0 */
};

/* Makes a client fetch the newest map that is reachable. Returns 0 or an error code. */
int api_refresh_map(struct kho_blocking *client, uint32_t deadline_ms);

#endif
