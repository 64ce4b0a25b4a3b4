/* etcd_watch.h: watches etcd while it is the map authority. Each map committed there is pushed to
 * the nodes that are behind and installed in this client, even if the admin who committed it died
 * immediately afterwards. */
#ifndef KHO_CLIENT_LIB_MAP_ETCD_WATCH_H
#define KHO_CLIENT_LIB_MAP_ETCD_WATCH_H

#include "client/lib/base/context.h"

/* Creates a watch, which a later etcd_watch_tick() starts. Returns NULL if memory runs out. */
struct etcd_watch *etcd_watch_create(struct client *client, struct kho_now now);
/* Frees the client's watch, if it has one. An op in flight continues until the driver ends it, and
 * its reports are ignored. */
void etcd_watch_destroy(struct client *client);
void etcd_watch_tick(struct client *client, struct kho_now now);
uint64_t etcd_watch_deadline(const struct client *client);

#endif
