/* hostile.h: a client that has a valid read-only certificate and sends whatever it likes.
 *
 * It knows the source, every key and the state of every node. It cannot make the signature of an
 * admin or of a replica. */
#ifndef KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_H
#define KHO_TESTS_SIM_WORKLOAD_HOSTILE_HOSTILE_H

#include "tests/sim/check/run_state.h"

void hostile_create(struct workload *workload);
void hostile_destroy(struct hostile *hostile);

/* These run the simulation and attack, until the workload's calls have completed or the attacks of
 * a round are used up. They return at once in an insecure run. hostile_disturb_race() only
 * rewrites the key that was written last, in quick succession. */
void hostile_attack(struct workload *workload, uint64_t until_ns);
void hostile_disturb_race(struct workload *workload);

#endif
