/* buggy_client.h: a client that sends extreme numbers. */
#ifndef KHO_TESTS_SIM_WORKLOAD_BUGGY_CLIENT_H
#define KHO_TESTS_SIM_WORKLOAD_BUGGY_CLIENT_H

#include "tests/sim/check/run_state.h"

/* Sends one request that no node may act on, without waiting. It runs among the other faults. */
void inject_bad_request(struct injector *injector);
/* Sends sequences of requests at and beyond the limits to a healed cluster. Fails the run unless
 * keys stay writable and deletable, deletes stay deleted, and the map can still be changed. It
 * leaves versions of the far future behind, so it comes last. */
void buggy_finish(struct workload *workload, struct sim_client *sim_client);

#endif
