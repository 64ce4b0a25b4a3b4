/* reconcile_settle.h: the steps of a reconciliation which ensure that only chosen versions are
 * delivered or copied (R8). */
#ifndef KHO_CLIENT_LIB_RECONCILE_RECONCILE_SETTLE_H
#define KHO_CLIENT_LIB_RECONCILE_RECONCILE_SETTLE_H

#include "client/lib/reconcile/reconcile.h"

/* Runs when a probe has determined the key's newest version. Returns false if that version is
 * chosen and high enough, so that the usual steps apply. Otherwise it finishes the key or sets
 * `must_settle`. `votes_status` is the result of reconcile_check_votes(). */
bool reconcile_cas_decide(struct client *client, struct reconcile *reconcile,
                          struct reconcile_slot *slot, int votes_status);
/* Keeps the key of a record that is not chosen. Returns false if memory runs out. */
bool reconcile_cas_buffer_key(struct client *client, struct reconcile *reconcile,
                              struct reconcile_slot *slot, const struct record *record);
/* Settles the buffered keys, and then calls reconcile_write(). Returns false if there are none. */
bool reconcile_cas_settle(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Abandons the settle, if one is running. */
void reconcile_cas_stop(struct client *client, struct reconcile *reconcile);

#endif
