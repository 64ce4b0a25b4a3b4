/* archive.h: a locked collection, which half of the secured runs have (R20).
 *
 * Two honest writers and the hostile client race to put different values under its few keys, and to
 * delete them. The lock outlasts the run. A key is *settled* once a call has stored or read a
 * value, and must then keep it. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_ARCHIVE_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_ARCHIVE_H

#include "tests/sim/check/run_state.h"

#define ARCHIVE_FORGED_VALUE "forged"

/* Creates the collection and its grants. No fault may be active. */
void archive_create(struct workload *workload);
void archive_destroy(struct archive *archive);
/* Starts the writers' calls, which go on until the faults end. */
void archive_round_begin(struct workload *workload);
/* After a repair, checks each key's value, and that a put or a delete gets the right result. */
void archive_verdict(struct workload *workload);

/* Picks a key that the writers use at present. Returns true if it is settled. */
bool archive_pick_key(struct workload *workload, struct kho_random *rng,
                      struct tracked_key *ret_key);
/* Returns true if a call has shown the value of such a key by now. */
bool archive_is_settled(const struct workload *workload, const struct tracked_key *key);
/* Notes that a settled key has changed. The run then fails at its verdict, unless it has had the
 * one permitted kind of loss (ledger.h). `how` is a literal. */
void archive_note_change(struct workload *workload, const struct tracked_key *key, const char *how);

#endif
