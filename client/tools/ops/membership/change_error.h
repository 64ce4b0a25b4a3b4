/* change_error.h: explains why a change of the membership has failed, and what to do. */
#ifndef KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_CHANGE_ERROR_H
#define KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_CHANGE_ERROR_H

#include "client/tools/ops/repair/rebalance.h"

/* Describes `status`, the result of rebalance_run() or rebalance_commit() for `wanted`, in `error`.
 * Returns 0 if `status` is 0, unless another admin has cancelled a change of the replica count.
 * Otherwise it returns error->status, which may be a more specific code than `status`. It may set
 * rebalance->address_failed. */
int change_error_describe(struct rebalance *rebalance, const struct kho_node_change *wanted,
                          int status, struct ops_error *error);

#endif
