/* verify.h: reads all records to find corruption, or different values under one version. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_VERIFY_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_VERIFY_H

#include "client/tools/ops/cluster/connection.h"

/* A run that ends early keeps what it has found. The caller sets the first two members and zeroes
 * the rest. */
struct verify_run {
    struct connection *connection;
    const struct ops_observer *observer;

    struct kho_verify_deep_result found; /* the run owns its arrays */

    /* Private state. */
    struct waited_status waited;
    uint64_t records_expected;
    const struct kho_verify_deep_options *options;
    bool cancelled;
};

/* Counts the records, so that the progress of verify_run_deep() has a total. This is optional. */
void verify_run_estimate(struct verify_run *run, const char *collection);
/* Runs kho_verify_deep() in lanes, and returns its status. Call it at most once. */
int verify_run_deep(struct verify_run *run, const struct kho_verify_deep_options *options);
/* Makes the running verification return KHO_ECANCELED. Pass it to connection_on_interrupt(). */
void verify_run_cancel(void *run);
void verify_run_fini(struct verify_run *run);

#endif
