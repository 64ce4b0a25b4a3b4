/* conflicts.h: runs `kho verify --values` with a progress line, and prints its result. */
#ifndef KHO_CLIENT_CLI_SECURITY_CONFLICTS_H
#define KHO_CLIENT_CLI_SECURITY_CONFLICTS_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/util/progress.h"

struct conflict_search {
    int status; /* of kho_verify_values(); the result is partial unless it is 0 */
    struct kho_verify_values_result result;
    struct kho_value_conflict *conflicts; /* those of `result`; the struct's owner frees them */
    /* Private state. */
    struct connection *connection;
    struct progress progress;
    kho_call_id call;
    bool done;
};

/* Compares the values until the end, or until the user presses Ctrl-C. */
void conflict_search_run(struct connection *connection,
                         const struct kho_verify_deep_options *options,
                         struct conflict_search *ret_search);
/* conflict_search_json() returns the result as an object, and conflict_search_print() prints it. */
json_t *conflict_search_json(const struct conflict_search *search);
void conflict_search_print(const struct conflict_search *search);
/* Prints each problem and its remedy on stderr. Returns the exit code for the search. */
int conflict_search_report(const struct conflict_search *search);

#endif
