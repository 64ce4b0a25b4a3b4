/* zone_warning.h: prints the warning about unequal zones. */
#ifndef KHO_CLIENT_TOOLS_CLI_CLUSTER_ZONE_WARNING_H
#define KHO_CLIENT_TOOLS_CLI_CLUSTER_ZONE_WARNING_H

#include <jansson.h>

#include "client/tools/ops/cluster/topology.h"

/* Returns a list of {"code", "node", "message"}, which is empty if there is no warning. */
json_t *zone_warning_json(struct topology_warning warning);
/* Prints the warning, if there is one, on stderr. */
void zone_warning_report(struct topology_warning warning);

#endif
