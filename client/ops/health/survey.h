/* health_report.h: converts the report of kho_health() into the first members of a snapshot. */
#ifndef KHO_CLIENT_CLI_HEALTH_HEALTH_REPORT_H
#define KHO_CLIENT_CLI_HEALTH_HEALTH_REPORT_H

#include <jansson.h>
#include <kho/admin.h>

/* The values of the member "health", indexed by enum kho_verdict. */
extern const char *const verdict_names[KHO_UNAVAILABLE + 1];

/* Returns a snapshot with the verdict, the members that describe the map, "availability", "nodes",
 * and the problems that are conditions of nodes. The caller owns it. Returns NULL if the client has
 * no map. */
json_t *health_report_json(struct kho *client, const struct kho_health_report *report);

#endif
