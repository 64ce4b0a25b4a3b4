/* security_report.h: measures the member "security" of a snapshot. */
#ifndef KHO_CLIENT_CLI_HEALTH_SECURITY_REPORT_H
#define KHO_CLIENT_CLI_HEALTH_SECURITY_REPORT_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"

/* Sets "security" in a snapshot that has "nodes" and "collection_stats". In a secured cluster, it
 * runs the connection's event loop for up to `deadline_ms`. */
void security_report_add(struct connection *connection, json_t *snapshot, uint32_t deadline_ms);

#endif
