/* survey.h: asks every node for its state, which is the first step of a snapshot. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_SURVEY_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_SURVEY_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

/* Calls kho_health(), and creates a snapshot with what that and the client's map tell: the verdict,
 * the settings, the availability, the nodes, the collections and the rules. The caller destroys it.
 * Returns 0, KHO_ENOMAP, an error of kho_health(), or a cause_is_release() if nodes of an
 * unsuitable release keep this program from reading. */
int survey_nodes(struct connection *connection, const struct kho_health_options *options,
                 struct snapshot **ret_snapshot);
/* Describes an error of survey_nodes(), and returns it. */
int survey_fail(const struct connection *connection, int status, struct ops_error *error);
/* Adds the principals that the nodes of a secured cluster know, and the overloads of any cluster,
 * unless that query fails. */
void survey_principals(struct connection *connection, struct snapshot *snapshot,
                       uint32_t deadline_ms);

#endif
