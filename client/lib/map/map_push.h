/* map_push.h: sends a cluster map to the nodes. */
#ifndef KHO_CLIENT_LIB_MAP_MAP_PUSH_H
#define KHO_CLIENT_LIB_MAP_MAP_PUSH_H

#include "client/lib/rpc/routing.h"

struct map_push;
typedef void (*map_push_fn)(struct client *client, struct map_push *push, struct kho_now now);

struct map_push_node {
    struct map_push *push;
    struct request request;
    struct kho_id incarnation; /* identifies the node if its index in the map changes */
    bool sent, ended;
    bool resent; /* the map was sent again with KHO_PUSH_RELAY, after KHO_EMAPLIMIT */
    int status;  /* valid once `ended` is set */
};

struct map_push {
    /* The owner zeroes the struct and sets these members. */
    uint64_t deadline_ns, stall_ns; /* as in struct request */
    /* Runs after each node's response, including the last. It may stop the push. */
    map_push_fn callback;
    void *owner;
    /* If this is not NULL, the push is a relay (relay.h), and goes only to the nodes for which it
     * returns true. */
    bool (*relay_to)(struct client *client, const struct map *map, uint32_t node,
                     struct kho_now now);
    /* Set if the map is known to be committed. It is then sent to its authority without delay. */
    bool committed;

    struct map_push_node *nodes; /* indexed like the nodes of the current map */
    uint32_t node_count;
    uint32_t waiting;
    uint32_t target_count; /* nodes that the push goes to */
    uint32_t holders;      /* nodes that have stored the map durably */
    uint64_t epoch;
    int error; /* the first error of the push, or 0 */
    /* Index of the authority if it must not get the map yet (see map_push_start()), or -1. */
    int withheld_authority;

    uint8_t *body; /* the MAP_PUSH body: a header, then the map */
    uint32_t body_len;
};

/* Sends a copy of `map` to every node of the current map whose state is not MAP_NODE_OUT. A node
 * that already has the map responds at once. The shard that receives a map passes it to the other
 * shards of its node. Returns 0, or -ENOMEM if nothing was started.
 *
 * A forced map is one that is distributed before it is committed, because no authority was left to
 * commit it (map_force.c). The authority that it names starts to commit further changes as soon as
 * it has the map (R5). If the current map is forced, the push therefore withholds it from that node
 * until the holders and that node together are a majority. This does not apply if `committed` or
 * `relay_to` is set. */
int map_push_start(struct client *client, struct map_push *push, const struct map *map,
                   struct kho_now now);

/* The nodes that a push leaves out. Each is a node index or -1. */
struct map_push_exceptions {
    int lost_authority; /* the old authority, which has lost its map and does not get this one */
    int new_authority;  /* gets the map from the caller afterwards */
};

/* Works like map_push_start(), but skips these nodes, and does not count them in `target_count`. If
 * `new_authority` is set, the push withholds the map from no other node. */
int map_push_start_except(struct client *client, struct map_push *push, const struct map *map,
                          struct map_push_exceptions except, struct kho_now now);
/* Drops the requests in flight and frees the push's memory. A zeroed struct is allowed. */
void map_push_stop(struct client *client, struct map_push *push);

/* Returns true if the request to some node has ended with this status. */
bool map_push_has_status(const struct map_push *push, int status);
/* Returns true if some node holds another map with the same epoch (KHO_EMAP). A map update to a
 * higher epoch resolves that conflict. */
bool map_push_conflict(const struct map_push *push);

#endif
