/* repair.h: the repair job, which `kho-agent repair` runs. */
#ifndef KHO_CLIENT_AGENT_REPAIR_REPAIR_H
#define KHO_CLIENT_AGENT_REPAIR_REPAIR_H

#include "client/agent/common/job.h"
#include "client/ops/repair/expiry_lanes.h"

extern const struct job_type repair_job;

/* Parses --max-rate ("20M" or "unlimited") into the form of kho_repair_options.bytes_per_second.
 * Returns false after args_fail(). */
bool parse_max_rate(const struct args *args, uint64_t *ret_bytes_per_second);
#define MAX_RATE_OPTION                                                                            \
    {                                                                                              \
        "max-rate", "SIZE",                                                                        \
            "Bytes copied per second, or 'unlimited' (default: 64M). Unless it is unlimited, the " \
            "copying also leaves a share of each shard to the services."                           \
    }

/* Returns the counts as a JSON object, which the caller owns. */
json_t *expiry_result_json(const struct expiry_result *result);

#endif
