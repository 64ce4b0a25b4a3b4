/* verify_deep.h: runs a deep verification with a progress line, and prints its result. */
#ifndef KHO_CLIENT_CLI_CLUSTER_VERIFY_DEEP_H
#define KHO_CLIENT_CLI_CLUSTER_VERIFY_DEEP_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/util/progress.h"

struct deep_run {
    int status;                       /* KHO_ECANCELED after Ctrl-C; `checks` is then partial */
    struct kho_replica_check *checks; /* the owner of the struct frees it */
    size_t count;
    /* Private state. */
    struct connection *connection;
    struct progress progress;
    kho_call_id call;
    bool done;
};

/* Runs the verification until it ends or the user presses Ctrl-C. */
void deep_run_wait(struct connection *connection, const struct kho_verify_deep_options *options,
                   struct deep_run *ret_run);
/* deep_run_json() returns the checks as a JSON array. deep_run_print() prints them as a table. */
json_t *deep_run_json(const struct deep_run *run);
void deep_run_print(const struct deep_run *run);
/* Prints each problem and its remedy on stderr. Returns the exit code for the checks. */
int deep_run_report(const struct deep_run *run);

#endif
