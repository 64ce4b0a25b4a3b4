/* distrust.h: the part of a restore that recovers from the theft of a key (R14.15).
 *
 * Each restored collection begins a new data set in quarantine, which has only the erasures that
 * were saved by a *trusted moment*. That is the start of the options' `trusted_point`, or their
 * `trust_until_ms`. With the latter, the inventory also lacks all later points and policies.
 *
 * The functions return 0, or a negative status with `error` filled in. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_DISTRUST_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_DISTRUST_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Sets the items' `trusted`. Fails with OPS_EUSAGE if the thief's changes to the target would undo
 * the restore, and with KHO_ENOCOLLECTION if there is no such point. */
int distrust_plan(struct restore_plan *plan, struct ops_error *error);
/* Adds the data set's trusted entries to `ledger`, for an item whose `trusted` is set. */
int distrust_load_ledger(struct restore_plan *plan, struct restore_item *item, uint64_t dataset,
                         struct ledger *ledger, struct ops_error *error);
/* Finds what the admin must review, once the ledgers are loaded: the plan's `trusted_ms` and
 * `later`, and the items' `later_erasures`. What it cannot read causes only a warning. */
void distrust_review(struct restore_plan *plan);
/* Begins the new data set of an item whose collection has been created, if it needs one. From then
 * on, the restore is an ordinary one. */
int distrust_supersede(struct restore_plan *plan, struct restore_item *item,
                       struct ops_error *error);

#endif
