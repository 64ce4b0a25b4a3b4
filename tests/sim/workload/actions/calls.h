/* calls.h: the puts, gets and deletes that the clients issue. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_CALLS_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_CALLS_H

#include "tests/sim/check/run_state.h"

/* Registers the key names "key-0", "key-1" and so on of the collection "records" with the workload
 * and its history. It writes nothing to the cluster. Call it once per run. */
void workload_create_keys(struct workload *workload);
void workload_start_calls(struct workload *workload);
/* Records that a call has completed. If the round has calls left, it schedules the client's next
 * call. */
void workload_call_completed(struct workload *workload, uint32_t client);
/* Cancels the call soon, if the fault `cancel` fires. */
void workload_maybe_cancel(struct workload *workload, struct sim_client *sim_client,
                           kho_call_id call);
/* Fails the run if the call has ended after its deadline. */
void workload_check_deadline(struct workload *workload, uint32_t client,
                             const struct call_result *result, uint32_t deadline_ms);
/* Lets all clients race for some keys, after a repair. Every write must be decided or hidden by
 * later writes, and the history must stay linearizable. `disturb` is called when a race has
 * begun. */
void workload_race_without_faults(struct workload *workload,
                                  void (*disturb)(struct workload *workload));
/* Generates the `*ret_len` bytes of the value with this id. The caller frees them. */
uint8_t *value_make(const struct workload *workload, uint64_t id, size_t *ret_len);
/* Checks a value that was read against the value that was written with the id in its first bytes,
 * and returns that id. Fails the run and returns 0 if no such value was written. */
uint64_t value_check(struct workload *workload, const struct tracked_key *tracked,
                     const uint8_t *bytes, size_t len);
/* Fails the run unless a result has the expiry time with which this value was written. */
void expiry_check(struct workload *workload, const struct tracked_key *tracked, uint64_t value,
                  const struct kho_result *result);
/* Puts or deletes a key. Fails the run unless that succeeds. */
void workload_put(struct workload *workload, struct sim_client *sim_client,
                  const struct tracked_key *tracked, bool del);
/* Puts a new value under each key of the collection "records", after the faults have ended. Every
 * put must succeed. */
void workload_put_all(struct workload *workload, struct sim_client *sim_client);
/* Records the result of one key of a get or stat in the history. */
void record_read_result(struct workload *workload, const struct tracked_key *tracked, size_t op,
                        const struct kho_result *result, bool stat);
/* These make one call, wait for it, record it in the history and return its status. */
int workload_try_put(struct workload *workload, struct sim_client *sim_client,
                     const struct tracked_key *tracked, bool del);
int workload_get(struct workload *workload, struct sim_client *sim_client,
                 const struct tracked_key *tracked);
/* Tracks a new random key in "events". The result is valid until the next key is tracked. */
const struct tracked_key *workload_new_key(struct workload *workload, struct kho_random *rng);

#endif
