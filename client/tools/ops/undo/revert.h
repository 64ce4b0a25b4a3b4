/* revert.h: gives the keys of a history's current part their earlier states. */
#ifndef KHO_CLIENT_TOOLS_OPS_UNDO_REVERT_H
#define KHO_CLIENT_TOOLS_OPS_UNDO_REVERT_H

#include "client/tools/ops/erasure/guard.h"
#include "client/tools/ops/undo/history.h"

/* Sets the outcome of each affected or undated key, and writes unless the undo is a plan.
 * Returns like undo_run(). After a failure, some keys are pending. */
int revert_part(struct history *history, struct guard *guard, struct ops_error *error);

#endif
