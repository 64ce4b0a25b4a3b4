/* reconcile_settle.h: the steps of a reconciliation which ensure that a version is delivered or
 * copied only if it is chosen, which means that a quorum has accepted it (R8). */
#ifndef KHO_CLIENT_LIB_RECONCILE_RECONCILE_SETTLE_H
#define KHO_CLIENT_LIB_RECONCILE_RECONCILE_SETTLE_H

#include "client/lib/reconcile/reconcile.h"

/* Runs once the key's newest version is known. Returns false if a quorum has it and it is at least
 * slot->at_least, so that the usual steps apply. Otherwise it finishes the key or sets
 * `must_settle`, and returns true. `votes_status` is the result of reconcile_check_votes(). */
bool reconcile_cas_decide(struct client *client, struct reconcile *reconcile,
                          struct reconcile_slot *slot, int votes_status);
/* Saves the record's key for reconcile_cas_settle(). Returns false if memory runs out. */
bool reconcile_cas_buffer_key(struct client *client, struct reconcile *reconcile,
                              struct reconcile_slot *slot, const struct record *record);
/* Reads the saved keys from a quorum, and then calls reconcile_write(). Returns false if no key was
 * saved. */
bool reconcile_cas_settle(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Abandons the reads of reconcile_cas_settle(), if they are in flight. */
void reconcile_cas_stop(struct client *client, struct reconcile *reconcile);

#endif
