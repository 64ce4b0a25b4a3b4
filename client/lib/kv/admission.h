/* admission.h: starts queued key ops when it is their turn. */
#ifndef KHO_CLIENT_LIB_KV_ADMISSION_H
#define KHO_CLIENT_LIB_KV_ADMISSION_H

#include "client/lib/kv/state/types.h"

/* Fits the write windows to the client's map. */
void admission_map_changed(struct client *client);
/* Starts a queued key op, or makes it wait for room in a window. */
void admission_enter(struct client *client, struct key_op *key_op, struct kho_now now);
/* Starts the key ops that reached the front of their key queue in this step, and the waiting ones
 * for which the windows have room. */
void admission_run(struct client *client, struct kho_now now);
/* Returns true if admission_run() has something to do. */
bool admission_is_due(const struct client *client);

#endif
