/* verify.h: reads all records to find corruption, or different values under one version. */
#ifndef KHO_CLIENT_OPS_REPAIR_VERIFY_H
#define KHO_CLIENT_OPS_REPAIR_VERIFY_H

#include "client/ops/cluster/connection.h"

/* A run that ends early keeps what it has found. The caller sets the first two members and zeroes
 * the rest. */
struct verify_run {
    struct connection *connection;
    const struct ops_observer *observer;

    /* The results of verify_run_deep(), per node and collection. */
    struct kho_replica_check *checks;
    size_t check_count;
    /* The result and the status of verify_run_values(). */
    struct kho_verify_values_result values;
    int values_status;

    /* Private state. */
    struct waited_status waited;
    uint64_t records_expected;
    kho_call_id call;
};

/* Counts the records, so that the progress of verify_run_deep() has a total. This is optional. */
void verify_run_estimate(struct verify_run *run, const char *collection);
/* These return the status of kho_verify_deep() and kho_verify_values(). Call each at most once. */
int verify_run_deep(struct verify_run *run, const struct kho_verify_deep_options *options);
int verify_run_values(struct verify_run *run, const struct kho_verify_deep_options *options);
/* Makes the running verification return KHO_ECANCELED. Pass it to connection_on_interrupt(). */
void verify_run_cancel(void *run);
void verify_run_fini(struct verify_run *run);

#endif
