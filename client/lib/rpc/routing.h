/* routing.h: the current cluster map, the endpoints of its nodes, and the seeds. */
#ifndef KHO_CLIENT_LIB_RPC_ROUTING_H
#define KHO_CLIENT_LIB_RPC_ROUTING_H

#include <internal/base/quantities.h>

#include "client/lib/rpc/session.h"

/* Checks the signature of a map against the current map and client->newer_map (R10). A client
 * without a certificate checks nothing. Returns 0, KHO_EUNSIGNED or -ENOMEM. Call it before keeping
 * or using a received map. routing_map_install() and routing_map_adopt() call it themselves. */
int routing_map_verify(const struct client *client, const struct map *map);
/* Decodes a map and makes a copy of it current, if it is the first map or a newer one of this
 * cluster. The endpoints and sessions are updated. Outstanding requests end with KHO_EEPOCHOLD,
 * except for MAP, MAP_PUSH and STATUS. Key ops restart, and calls get `map_changed`.
 *
 * Returns 1 if the map was installed, and 0 if it is the current map or an older one. The errors
 * are KHO_ECLUSTER, KHO_EMAP (the same epoch with another hash, or another number of partitions),
 * and those of map_decode() and routing_map_verify(). */
int routing_map_install(struct client *client, const uint8_t *bytes, size_t len,
                        struct kho_now now);
/* Like routing_map_install(), but for a map that is not newer than ours. That is either an older
 * map that most nodes still serve (epoch.c), or a different map with our epoch that the caller has
 * found to take precedence (map_force.c, etcd_cas.c). */
int routing_map_adopt(struct client *client, const uint8_t *bytes, size_t len, struct kho_now now);
/* Frees client->newer_map, if there is one. */
void routing_clear_newer(struct client *client);
/* Returns the session to a shard of a node of the current map. If there is none, it creates one,
 * which then connects. Returns NULL if memory runs out. `node` and `shard` must be in range. */
struct session *routing_session(struct client *client, uint32_t node, uint32_t shard,
                                struct kho_now now);
/* Queues a request for a shard of a node of the current map. Requests wait until the session is up,
 * and are sent in order. They also go to nodes with an older map or none, which refuse what they
 * cannot serve. Returns 0, or -ENOMEM if nothing was queued. */
int request_send(struct client *client, struct request *request, uint32_t node, uint32_t shard,
                 struct kho_now now);
/* Sets node->machine to what the node of the current map with the same data directory has last
 * reported to this client, if anything. */
void routing_update_machine(const struct client *client, struct map_node *node);
/* Parses the seed addresses of options.cluster and starts to look for the map. Returns 0, -EINVAL
 * or -ENOMEM. */
int routing_open(struct client *client, const char *seeds, struct kho_now now);
/* Lets a client that has not connected yet begin with one random seed. The others follow if that
 * one fails or is slow, or a moment after the first map. A short command has ended by then. */
void routing_stagger_seeds(struct client *client, struct kho_now now);
/* Returns the session that may inherit the connection of this seed (session_may_inherit()), and
 * creates it if necessary. Returns NULL if there is none. */
struct session *routing_heir(struct client *client, const struct session *seed, struct kho_now now);
/* Returns true if session_unusable() is true for all seeds that are being queried. */
bool routing_seeds_unusable(const struct client *client);
/* If no seed is usable, returns the certificate or signature error of one seed. Else returns 0. */
int seeds_refusal(const struct client *client);
/* Queries the seeds again while more nodes of the map fail than respond. Otherwise it disconnects
 * the seeds once each has responded, failed or been silent for too long. */
void routing_tick(struct client *client, struct kho_now now);
/* routing_refresh() requests a newer map from the authority, and from two other nodes in case the
 * authority is unreachable. It starts at most one refresh per ROUTING_PAUSE_NS, and returns true
 * if one is in progress. Calls wait for it for ROUTING_REFRESH_NS. */
#define ROUTING_PAUSE_NS      (50 * MS_NS)
#define ROUTING_REFRESH_NS    (1000 * MS_NS)
#define ROUTING_REFRESH_NODES 3u
bool routing_refresh(struct client *client, struct kho_now now);
/* Returns true if the call should wait for the next refresh, and has the time for that. A refresh
 * from before the call may lack a collection that has been created or changed since. */
bool routing_refresh_precedes(const struct client *client, const struct call *call);
/* A call whose collection is not in the client's map sends no request, so no node tells it that the
 * map is outdated. This function requests a newer map for such a call. If it returns true, the call
 * must look again after ROUTING_POLL_NS. Otherwise it ends with KHO_ENOCOLLECTION. */
#define ROUTING_POLL_NS (10 * MS_NS)
bool routing_seek_collection(struct client *client, const struct call *call, struct kho_now now);
/* Connects to an address outside the map, to learn from its HELLO which node is there. MAP requests
 * may be sent on its session for shard 0. Returns NULL if memory runs out. */
struct endpoint *routing_adhoc_open(struct client *client, const char *address, uint16_t port,
                                    struct kho_now now);
/* Closes an ad hoc connection. Requests on it that were not dropped end with KHO_EUNAVAILABLE. */
void routing_adhoc_close(struct client *client, struct endpoint *adhoc, struct kho_now now);
/* Closes every session permanently. It runs when the client closes. */
void routing_close(struct client *client, struct kho_now now);
/* Frees all routing state. It is for client_destroy(). */
void routing_destroy(struct client *client);
/* Returns the shard that owns a partition on a node of the current map. */
uint32_t routing_shard(const struct client *client, uint32_t node, uint32_t partition);

#endif
