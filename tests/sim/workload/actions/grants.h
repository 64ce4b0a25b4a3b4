/* grants.h: the principals of a secured run, and the admin who changes their rights.
 *
 * The writers are the service "registry", and the read-only clients are the service "tax". Each
 * client has a key of its own. The hostile client is the service "spy". It may read "records" and
 * "persons" at most, so "events" is secret from it.
 *
 * While faults are injected, the admin removes grants, lets them expire, narrows them, sets rate
 * limits, revokes certificates and removes the auditor, and undoes each change a little later. All
 * functions do nothing in an insecure run. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_GRANTS_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_GRANTS_H

#include "tests/sim/check/run_state.h"

#define SPY_SERVICE    "spy"
#define SPY_PURPOSE    "statistics"
#define ERASER_SERVICE "privacy-office"
#define AUDITOR_NAME   "inspector"

/* Issues the certificates, and adds the grants. */
void grants_create(struct workload *workload);
void grants_destroy(struct grants *grants);
/* Starts the changes of one round. */
void grants_start_changes(struct workload *workload);
/* After the faults: restores all grants. Every change must
 * succeed. Returns true if the map may have changed. */
bool grants_restore(struct workload *workload, struct sim_client *admin);
/* Returns true if the map has a very low rate limit for the writers or the readers. */
bool grants_are_throttled(const struct workload *workload, bool writers);
/* Returns the client for the reads after the faults: a read-only one, or `admin`. */
struct sim_client *grants_pick_reader(struct workload *workload, struct sim_client *admin);

/* Returns the hostile client's newest certificate, or an earlier one that may be revoked. */
const struct crypto *grants_spy(const struct workload *workload, bool earlier);
/* Returns an admin's key that the hostile client has stolen. It is revoked before the first round.
 */
const struct crypto *grants_stolen_admin(const struct workload *workload);

#endif
