/* repair_common.h: the option and the results that the repair job shares with the commands that
 * repair, rebalance, expire and sweep. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOBS_REPAIR_COMMON_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOBS_REPAIR_COMMON_H

#include <jansson.h>

#include <internal/program/args.h>

#include "client/tools/object/sweep.h"
#include "client/tools/ops/repair/expiry_lanes.h"

/* Parses --max-rate ("20M" or "unlimited") into the form of kho_repair_options.bytes_per_second.
 * Returns false after args_fail(). */
bool parse_max_rate(const struct args *args, uint64_t *ret_bytes_per_second);
#define MAX_RATE_OPTION                                                                            \
    {"max-rate", "SIZE",                                                                           \
     "Bytes copied per second, or 'unlimited' (default: 64M). Unless it is unlimited, the "        \
     "copying also leaves a share of each shard to the services."}

/* These return the counts as a JSON object, which the caller owns. */
json_t *expiry_result_json(const struct expiry_result *result);
json_t *sweep_result_json(const struct sweep_result *result);

/* Describes result->status, which is not 0. The caller frees the text. The name of an object may be
 * personal data, so the text has it only if `with_name` is set. */
char *sweep_error_text(const struct sweep_result *result, bool with_name);

#endif
