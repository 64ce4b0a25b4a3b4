/* admin.h: what an administrator does while faults are injected. */
#ifndef KHO_SIM_ADMIN_H
#define KHO_SIM_ADMIN_H

#include "tests/sim/check/run_state.h"

void admin_repair(struct workload *workload);
void admin_collection(struct workload *workload);
/* Has etcd decide, or a node again. */
void admin_move(struct workload *workload);
/* The weak node's folder is made anew, and the node let in again as soon as it works. */
void admin_wipe(struct workload *workload);
/* Nothing keeps an admin from making the weak node's folder anew. */
bool admin_may_wipe(const struct workload *workload);
/* The weak node refuses to start for the sake of that file: soon an admin does what it says. */
void admin_mend_soon(struct workload *workload, enum file_kind kind, uint64_t epoch);
/* Does it now, waiting for the node to say so. */
void admin_mend(struct workload *workload);
/* Another member's map that is as new as the epoch; NULL: none that serves has one. */
const struct map *admin_map_elsewhere(const struct workload *workload, uint64_t epoch);
/* Lets it in now, waiting for it. */
void admin_readmit(struct workload *workload, struct client_end *end);
/* Some client that is up, to be the admin's; NULL: none is. */
struct client_end *admin_client_draw(struct workload *workload);
void admin_change(struct workload *workload, struct client_end *end,
                  const struct kho_node_change *change);

#endif
