/* auditor.h: the auditor of a secured run, who collects and acknowledges the blocks of all shards.
 *
 * It is a client of its own, which visits a shard some time after that has written to its log.
 * grants.h lists it in the map and removes it; in some runs it is never listed. */
#ifndef KHO_TESTS_SIM_PRIVACY_AUDITOR_H
#define KHO_TESTS_SIM_PRIVACY_AUDITOR_H

#include "tests/sim/check/run_state.h"

void auditor_create(struct workload *workload);
void auditor_destroy(struct auditor *auditor);
/* Tells the auditor that the shard has written to an audit file. */
void auditor_notify(struct workload *workload, const struct node_shard *shard);
/* Kills the auditor. It stays away for a while, or until the faults end, so that logs may fill. */
void inject_auditor_away(struct injector *injector);
/* After the faults: collects and acknowledges everything over connections of its own, which also
 * reach the nodes outside the map. The logs must then cover the responses up to `until_ns`. */
void auditor_catch_up(struct workload *workload, uint64_t until_ns);

#endif
