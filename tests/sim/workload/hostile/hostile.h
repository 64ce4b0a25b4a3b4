/* hostile.h: a client that has a valid read-only certificate and sends whatever it likes.
 *
 * It knows the source, every key and the state of every node. It cannot make the signature of an
 * admin or of a replica. It attacks a node only once that node enforces the grants. */
#ifndef KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_H
#define KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_H

#include "tests/sim/check/run_state.h"

enum hostile_attacks {
    HOSTILE_ALL_ATTACKS,
    HOSTILE_BALLOTS /* rewrites in quick succession, on the key that was written last */
};

void hostile_create(struct workload *workload);
void hostile_destroy(struct hostile *hostile);
/* Runs the simulation until the workload's calls have completed or until `until_ns`, and attacks
 * meanwhile if the run is secured. Returns true if the calls have completed. */
bool hostile_run(struct workload *workload, enum hostile_attacks attacks, uint64_t until_ns);

#endif
