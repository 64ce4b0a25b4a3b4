/* verdict.h: checks the cluster at the end of each round. */
#ifndef KHO_SIM_VERDICT_H
#define KHO_SIM_VERDICT_H

#include "tests/sim/check/run_state.h"

void verdict(struct workload *workload);
/* What the k-th replica of a key says of it, told to the story, too. 0 or an error. */
int verdict_probe(struct workload *workload, const struct slot *slot, uint32_t k,
                  struct wire_probe_answer *ret_answer);
/* Every record can be read: after a repair without exception. */
void verdict_read_all(struct workload *workload, struct client_end *end, bool repaired);
/* Does some replica know of damage, or lack a map that came late? */
bool verdict_wants_repair(struct workload *workload, struct client_end *end);
/* Repairs until a repair succeeds. Fails the run if none does. */
void verdict_repair(struct workload *workload, struct client_end *end);
/* All replicas are equal. */
void verdict_verify(struct workload *workload, struct client_end *end);
/* Of a run beyond what can be survived. */
void verdict_beyond(struct workload *workload);

#endif
