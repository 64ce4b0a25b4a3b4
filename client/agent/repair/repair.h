/* repair.h: the repair job, which `kho-agent repair` and `kho repair --watch` run. */
#ifndef KHO_CLIENT_AGENT_REPAIR_REPAIR_H
#define KHO_CLIENT_AGENT_REPAIR_REPAIR_H

#include "client/agent/common/job.h"
#include "client/ops/repair/expiry.h"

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

/* The options of the repair daemon, which a single run of `kho repair` does not accept. */
#define REPAIR_JOB_OPTIONS                                                                         \
    {"interval", "TIME", "Time between checks (default: 5s)."},                                    \
        {"auto-replace", "TIME",                                                                   \
         "Replace a node that has been unreachable for this long, at least 6 times --interval "    \
         "(default: never)."},                                                                     \
        {"standby", "ADDRESSES",                                                                   \
         "With --auto-replace: running, empty nodes to use as replacements, as HOST:PORT,..."},    \
        {"sweep-grace", "TIME",                                                                    \
         "How long a replaced or deleted object stays, so that its downloads can finish "          \
         "(default: 1h)."},                                                                        \
        JOB_OPTIONS

/* Returns the counts as a JSON object, which the caller owns. */
json_t *expiry_result_json(const struct expiry_result *result);

#endif
