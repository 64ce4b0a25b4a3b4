/* change_error.h: explains why a change of the membership has failed, and what to do. */
#ifndef KHO_CLIENT_OPS_MEMBERSHIP_CHANGE_ERROR_H
#define KHO_CLIENT_OPS_MEMBERSHIP_CHANGE_ERROR_H

#include "client/ops/repair/rebalance.h"

/* Describes `status`, which rebalance_run() or rebalance_commit() has returned for `wanted`.
 * Returns 0 if it is 0. Otherwise it returns the status of `error`, which is more specific than
 * -ENOENT or -EINVAL. It may set rebalance->address_failed. */
int change_error_describe(struct rebalance *rebalance, const struct kho_node_change *wanted,
                          int status, struct ops_error *error);

#endif
