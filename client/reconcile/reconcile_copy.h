/* reconcile_copy.h: reads the newest version of each key, and copies it to the replicas that lack
 * it. */
#ifndef KHO_CLIENT_RECONCILE_RECONCILE_COPY_H
#define KHO_CLIENT_RECONCILE_RECONCILE_COPY_H

#include "client/reconcile/reconcile.h"

/* Reads what is unsettled, as much as memory may hold, and copies it: mend_next(). */
void mend_read(struct client *client, struct mend *mend, struct kho_now now);
/* The pace allows more, and requests have until then. Only while it waits. */
void mend_go_on(struct client *client, struct mend *mend, uint64_t deadline_ns, struct kho_now now);

#endif
