/* import_forecast.h: predicts which puts of an import the nodes would refuse, for a plan that sends
 * none. It checks the client's grant, and the collection's expiry setting, lock and quota.
 *
 * A put is refused if the collection as a whole has reached its quota, or if the imported records
 * have filled the shares of most of its shards. A shard's existing records are unknown. It does not
 * count the writes in flight, so it accepts the whole of the first batch. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_FORECAST_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_FORECAST_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/transfer/import.h"
#include "client/tools/ops/transfer/import_batch.h"

struct import_forecast {
    bool may_write;
    bool takes_expiry;
    uint64_t lock_ms;     /* 0 if there is no lock */
    uint64_t quota_bytes; /* 0 if there is no quota */
    uint64_t used_bytes;  /* including the puts that the forecast has admitted */

    /* `shards` is NULL unless their shares are checked. The forecast owns both arrays. */
    struct kho *client;
    uint32_t collection_id;
    unsigned replicas;
    struct forecast_shard *shards;
    uint32_t *placement; /* for each partition, the indexes in `shards` of its replicas */
    const struct ops_observer *observer;
    bool has_explained; /* the observer has been told that a share is full */
};

/* Initialises the forecast for an existing collection. If that has a quota, the call blocks to
 * measure it. Records that are unreachable, or that the client may not list, count as 0. It borrows
 * the options' observer. */
void import_forecast_init(struct import_forecast *forecast, struct connection *connection,
                          const struct import_options *options);
/* Frees what the forecast owns. A zeroed forecast is allowed. */
void import_forecast_fini(struct import_forecast *forecast);

/* Returns 0, KHO_EDENIED, KHO_ENOEXPIRY, KHO_ELOCKED or KHO_EQUOTA for the put of a slot that has
 * had its stat. With 0, it counts the record towards the quota. */
int import_forecast_put(struct import_forecast *forecast, const struct batch *batch,
                        const struct slot *slot);

/* Returns false if the client may not write the collection with the CSV headers. */
bool import_forecast_may_save_layout(const struct connection *connection);

#endif
