/* survey.h: asks every node for its state, which is the first step of a snapshot. */
#ifndef KHO_CLIENT_OPS_HEALTH_SURVEY_H
#define KHO_CLIENT_OPS_HEALTH_SURVEY_H

#include "client/ops/cluster/connection.h"
#include "client/ops/health/snapshot.h"

/* Calls kho_health(), and creates a snapshot with what that and the client's map tell: the verdict,
 * the settings, the availability, the nodes, the collections and the rules. The caller destroys it.
 * Returns 0, KHO_ENOMAP or an error of kho_health(). */
int survey_nodes(struct connection *connection, const struct kho_health_options *options,
                 struct snapshot **ret_snapshot);
/* Adds the principals that the nodes of a secured cluster know, and the overloads of any cluster,
 * unless that query fails. */
void survey_principals(struct connection *connection, struct snapshot *snapshot,
                       uint32_t deadline_ms);

#endif
