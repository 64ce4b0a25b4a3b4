/* routing.h: the current cluster map, the endpoints of its nodes, and the seeds. */
#ifndef KHO_CLIENT_RPC_ROUTING_H
#define KHO_CLIENT_RPC_ROUTING_H

#include "client/base/context.h"

/* A node as the map names it (or a seed, or a visit): its address and its sessions. It keeps its
 * identity over maps as long as incarnation, address, port and shard count stay; else it is retired
 * and a new one made. */
struct remote {
    char address[KHO_HOST_MAX + 1];
    uint16_t port;
    bool seed;
    bool visit; /* a seed, of which only its HELLO is wanted: who is at an address? */
    struct remote *next_visit;
    uint32_t node;             /* index in the map in force; of a seed: in client->seeds */
    struct kho_id incarnation; /* zero for a seed */
    uint32_t shards;
    bool far;                   /* not in the client's zone, which has one */
    struct session *sessions[]; /* by shard; NULL until needed */
};

/* Decodes a map and puts it in force if it belongs to this cluster (or is the first) and its epoch
 * is higher: remotes and sessions follow, requests under way end with KHO_EEPOCHOLD (those of MAP,
 * MAP_PUSH, STATUS go on), items start again, calls get map_changed. `bytes` are copied. Returns 1
 * when it is in force now, 0 when it is the one in force or older, or an error: KHO_ECLUSTER,
 * KHO_EMAP (same epoch, another hash; other partitions), -ENOMEM, or map_decode's. */
int route_map_install(struct client *client, const uint8_t *bytes, size_t len, struct kho_now now);
/* The same for a map of our epoch with another hash, which the caller has shown to be the one that
 * was decided, or that neither was (change.c). */
int route_map_adopt(struct client *client, const uint8_t *bytes, size_t len, struct kho_now now);
/* The session to a shard of a node of the map, made when there is none (then it connects). NULL
 * when memory is out. `node` and `shard` are in range. */
struct session *route_session(struct client *client, uint32_t node, uint32_t shard,
                              struct kho_now now);
/* Reads the seeds of options.cluster and begins to look for the map. 0, -EINVAL, -ENOMEM. */
int route_open(struct client *client, const char *seeds, struct kho_now now);
/* Returns true if every seed that is being asked is unreachable or belongs to another cluster. */
bool route_seeds_mute(const struct client *client);
/* Asks the seeds again while most nodes of the map are failing, and stops when they respond. */
void route_tick(struct client *client, struct kho_now now);
/* Asks the home of the map in force, and two others in case it is away, for a newer one; at most
 * once in ROUTE_REFRESH_NS. False: the last round is too young. */
#define ROUTE_REFRESH_NS    (1000 * CLIENT_MS_NS)
#define ROUTE_REFRESH_NODES 3u
bool route_refresh(struct client *client, struct kho_now now);
/* Connects to an address that the map doesn't name, to hear from its HELLO who is there: requests
 * of MAP may be sent on its session of shard 0. NULL when memory is out. */
struct remote *route_visit(struct client *client, const char *address, uint16_t port,
                           struct kho_now now);
/* Lets it go; requests on its session end with KHO_EUNAVAILABLE unless they were dropped. */
void route_leave(struct client *client, struct remote *visit, struct kho_now now);
/* Retires every session (close). */
void route_close(struct client *client, struct kho_now now);
/* Frees all (client_destroy). */
void route_destroy(struct client *client);
/* The shard that owns a partition on a node of the map. */
uint32_t route_shard(const struct client *client, uint32_t node, uint32_t partition);

#endif
