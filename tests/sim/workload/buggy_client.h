/* buggy_client.h: a client that sends extreme numbers. */
#ifndef KHO_TESTS_SIM_WORKLOAD_BUGGY_CLIENT_H
#define KHO_TESTS_SIM_WORKLOAD_BUGGY_CLIENT_H

#include "tests/sim/check/run_state.h"

/* Sends one request that every node must reject, and does not wait for the response. It runs among
 * the other faults. */
void inject_bad_request(struct injector *injector);
/* Sends sequences of requests at and beyond the protocol's limits to a cluster whose faults have
 * ended. Fails the run unless keys stay writable and deletable, deletes stay deleted, and the map
 * can still be changed. It leaves versions from the far future behind, so it runs after the last
 * round. */
void buggy_client_final_check(struct workload *workload, struct sim_client *sim_client);

#endif
