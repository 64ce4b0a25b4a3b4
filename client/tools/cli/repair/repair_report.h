/* repair_report.h: prints the result of a repair. */
#ifndef KHO_CLIENT_TOOLS_CLI_REPAIR_REPAIR_REPORT_H
#define KHO_CLIENT_TOOLS_CLI_REPAIR_REPAIR_REPORT_H

#include <jansson.h>

#include <internal/program/args.h>

#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/ops/repair/repair_run.h"
#include "client/tools/program/jobs/repair_common.h"

/* repair_run_json() returns the repair's counters as a JSON object. repair_run_print() prints them
 * as a table. */
json_t *repair_run_json(const struct repair_run *run);
void repair_run_print(const struct repair_run *run);
/* Prints the repair's warnings and error on stderr. */
void repair_run_report(const struct repair_run *run);
/* Prints the counters in the format that the arguments select, and then the warnings and error. */
void repair_run_show(const struct args *args, const struct repair_run *run);

#endif
