/* repair_run.h: runs one repair to completion. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_REPAIR_RUN_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_REPAIR_RUN_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/peers.h"

struct repair_run {
    int status;
    bool done;                       /* false if the repair could not start */
    struct kho_repair_result result; /* `losses` is a copy, freed by repair_run_fini() */
    struct remedy_text remedy;       /* advice about a refused or full node; may be empty */
    const struct ops_observer *observer;
    struct waited_status waited;
};

/* Runs a repair and reports its progress. If it cannot start, `status` is the error of
 * kho_repair(). */
void repair_run_wait(struct connection *connection, const struct kho_repair_options *options,
                     const struct ops_observer *observer, struct repair_run *ret_run);
void repair_run_fini(struct repair_run *run);

/* Returns a short description of a repair's status. */
const char *repair_run_describe(int status);
/* Passes an intermediate result of kho_repair() to an observer, under the label `what`. */
void repair_run_progress(const struct ops_observer *observer, const char *what,
                         const struct kho_repair_result *result);

#endif
