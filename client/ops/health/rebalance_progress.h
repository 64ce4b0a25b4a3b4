/* rebalance_progress.h: measures the progress of a rebalance for a snapshot. */
#ifndef KHO_CLIENT_CLI_HEALTH_REBALANCE_PROGRESS_H
#define KHO_CLIENT_CLI_HEALTH_REBALANCE_PROGRESS_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"

/* What was left to copy at one time. Zero means that there is no sample. */
struct rebalance_sample {
    uint64_t epoch, at_ms;
    uint64_t records_left, bytes_left;
};

/* Adds the member "rebalancing" to a snapshot that has its nodes, if the cluster is rebalancing.
 * The rate is the progress since *sample, which is then replaced. If *sample is of another round
 * and `sample_ms` is not 0, the function waits that long for a second sample. */
void rebalance_progress_add(struct connection *connection, json_t *snapshot, uint32_t deadline_ms,
                            uint32_t sample_ms, struct rebalance_sample *sample);

#endif
