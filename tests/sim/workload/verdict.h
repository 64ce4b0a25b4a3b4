/* verdict.h: checks the cluster at the end of each round. */
#ifndef KHO_TESTS_SIM_WORKLOAD_VERDICT_H
#define KHO_TESTS_SIM_WORKLOAD_VERDICT_H

#include "tests/sim/check/run_state.h"

void verdict(struct workload *workload);
/* Queries the state of a key on its replica `k`, and writes it to the trace. Returns 0 or an
 * error. */
int verdict_probe(struct workload *workload, const struct tracked_key *tracked, uint32_t k,
                  struct wire_probe_response *ret_response);
/* Checks that every record can be read. Unless `repaired` is set, a read may report damage if the
 * key's newest version is from a write in doubt whose value is lost. */
void verdict_read_all(struct workload *workload, struct sim_client *sim_client, bool repaired);
/* Returns true if some replica reports damage or cannot be reached, for example because a map
 * arrived late. */
bool verdict_needs_repair(struct workload *workload, struct sim_client *sim_client);
/* Repairs until a repair succeeds. Fails the run if none does. */
void verdict_repair(struct workload *workload, struct sim_client *sim_client);
/* Checks that all replicas are equal. */
void verdict_verify(struct workload *workload, struct sim_client *sim_client);
/* Checks a run with more damage than replication survives. */
void verdict_unsurvivable(struct workload *workload);

#endif
