/* reconcile_copy.h: reads the newest version of each key, and copies it to the replicas that lack
 * it. */
#ifndef KHO_CLIENT_LIB_RECONCILE_RECONCILE_COPY_H
#define KHO_CLIENT_LIB_RECONCILE_RECONCILE_COPY_H

#include "client/lib/reconcile/reconcile.h"

/* Reads the records of the unfinished keys, up to the memory limit, and sends them to the replicas
 * that lack them. Calls reconcile_next() when that is done. */
void reconcile_read(struct client *client, struct reconcile *reconcile, struct kho_now now);
/* Resumes a reconciliation that the throttle has paused, with a new deadline for its requests.
 * `paused` must be set. */
void reconcile_resume(struct client *client, struct reconcile *reconcile, uint64_t deadline_ns,
                      struct kho_now now);

#endif
