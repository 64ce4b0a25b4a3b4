/* status_json.h: renders a snapshot for `kho status --json` and for the status page. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_STATUS_JSON_H
#define KHO_CLIENT_TOOLS_PROGRAM_STATUS_JSON_H

#include <jansson.h>

#include "client/tools/ops/health/snapshot.h"

/* Returns the object that client/doc/status-json.md describes. The caller owns it. */
json_t *status_json(const struct snapshot *snapshot);

#endif
