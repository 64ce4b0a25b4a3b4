/* admin.h: what an administrator does while faults are injected. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_ADMIN_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_ADMIN_H

#include "tests/sim/check/run_state.h"

void admin_repair(struct workload *workload);
void admin_create_or_drop_collection(struct workload *workload);
/* Makes etcd or a node the map authority. */
void admin_set_authority(struct workload *workload);
/* Reinitialises the weak node (run_state.h), and readmits it as soon as possible. Does nothing
 * unless admin_may_wipe() returns true. */
void admin_wipe_weak_node(struct workload *workload);
/* Returns true if the weak node may be reinitialised now. */
bool admin_may_wipe(const struct workload *workload);
/* Schedules the remedy for a weak node that refuses to start because its file of this kind is
 * damaged. The remedy is the one that the node's error names: reinitialising it if the manifest is
 * damaged, or copying another node's map, of at least `epoch`, if the map is damaged. */
void admin_restore_soon(struct workload *workload, enum file_kind kind, uint64_t epoch);
/* Waits until the weak node has refused to start, and then applies that remedy. Does nothing if no
 * remedy is pending. */
void admin_restore(struct workload *workload);
/* Returns a map of at least this epoch from a serving node other than the weak one, or NULL. */
const struct map *admin_map_from_other_node(const struct workload *workload, uint64_t epoch);
/* Schedules the readmission of the weak node, which has been reinitialised. */
void admin_readmit_soon(struct workload *workload);
/* Readmits the weak node if necessary, and waits for the result. */
void admin_readmit(struct workload *workload, struct sim_client *sim_client);
/* Chooses a random client for an admin call. Returns NULL if that client is down. */
struct sim_client *admin_pick_client(struct workload *workload);
void admin_submit_node_change(struct workload *workload, struct sim_client *sim_client,
                              const struct kho_node_change *change);

#endif
