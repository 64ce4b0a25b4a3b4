/* fit.h: predicts whether a cluster can take a policy, so that a plan fails where its commit would.
 * libkho checks the map's size again, but relies on the plan to leave space for revocations and
 * rebalances. That is safe, because it commits a policy only to the map that the plan has seen. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_FIT_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_FIT_H

#include "client/tools/ops/policy/plan.h"

/* Checks the `result` of a plan that was made from the connection's current map. Returns 0, or:
 * - KHO_ETOOLARGE: the map has no room for the policy. */
int fit_check(const struct policy_plan *plan, const struct connection *connection,
              struct ops_error *error);

#endif
