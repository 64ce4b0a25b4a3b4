/* master_keys.h: the admin who rotates the nodes' master keys.
 *
 * The admin follows node/doc/security.md, and relies on nothing but the statistics. An old key is
 * removed as soon as old_key_files is 0. If a
 * statistic is wrong, a later start fails. */
#ifndef KHO_TESTS_SIM_PRIVACY_MASTER_KEYS_H
#define KHO_TESTS_SIM_PRIVACY_MASTER_KEYS_H

#include "tests/sim/check/run_state.h"

void master_keys_create(struct workload *workload);
void master_keys_destroy(struct master_keys *keys);
/* Gives a node a new master key. */
void inject_new_key(struct injector *injector);
/* Restarts an encrypted node with another key or without one, and then with its own keys. */
void inject_wrong_key(struct injector *injector);
/* After the faults: checks that all rotations end, and that the disk of one node reveals
 * nothing. */
void master_keys_verdict(struct workload *workload);

#endif
