/* watch.h: follows etcd while the map says that it decides: each map that is decided there is
 * brought to the nodes that are behind, and put in force here, whoever decided it, and even where
 * he died right after. */
#ifndef KHO_CLIENT_WATCH_H
#define KHO_CLIENT_WATCH_H

#include "client/base/context.h"

/* NULL: memory is out. */
struct watch *watch_create(struct client *client, struct kho_now now);
/* Takes a client without one. Its op goes on until the driver ends it, unheard. */
void watch_destroy(struct client *client);
void watch_tick(struct client *client, struct kho_now now);
uint64_t watch_deadline(const struct client *client);

#endif
