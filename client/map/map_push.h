/* map_push.h: sends a committed cluster map to the nodes. */
#ifndef KHO_CLIENT_MAP_MAP_PUSH_H
#define KHO_CLIENT_MAP_MAP_PUSH_H

#include "client/rpc/session.h"

struct map_push;
typedef void (*map_push_fn)(struct client *client, struct map_push *push, struct kho_now now);

struct map_push_node {
    struct map_push *push;
    struct request request;
    bool sent, ended;
    bool resent; /* the map was sent a second time, as a relayed map */
    int status;  /* valid once `ended` is set */
};

struct map_push {
    /* The owner zeroes the struct and sets these members. */
    uint64_t deadline_ns;
    /* Runs after each node's response, including the last. It may stop the push. */
    map_push_fn callback;
    void *owner;
    /* If this is not NULL, the push is a relay (relay.h), and goes only to the nodes for which it
     * returns true. */
    bool (*relay_to)(struct client *client, const struct map *map, uint32_t node,
                     struct kho_now now);
    bool committed; /* the owner knows that the map is committed, even if it is forced */

    struct map_push_node *nodes; /* indexed like the nodes of the current map */
    uint32_t node_count;
    uint32_t waiting;
    uint32_t target_count; /* nodes that the push goes to */
    uint32_t holders;      /* how many of those have stored the map durably */
    uint64_t epoch;        /* epoch of the pushed map */
    int error;             /* the first failure */
    /* Index of a forced map's authority while that node must not get the map, or -1. */
    int withheld;

    uint8_t *body; /* the MAP_PUSH body: a header, then the map */
    uint32_t body_len;
};

/* Sends a copy of `map` to every node of the current map that is not out, except the nodes `except`
 * and `later` (-1 for none). A node that already has the map responds at once. The shard that
 * receives a map passes it to the other shards of its node.
 *
 * The authority of a forced map gets it only when that completes a majority, because that node
 * commits further changes from then on (R5). Returns 0, or -ENOMEM if nothing was started. */
int map_push_start(struct client *client, struct map_push *push, const struct map *map, int except,
                   int later, struct kho_now now);
/* Drops the requests in flight and frees the push's memory. A zeroed struct is allowed. */
void map_push_stop(struct client *client, struct map_push *push);

/* Returns true if the request to some node has ended with this status. */
bool map_push_has_status(const struct map_push *push, int status);
/* Returns true if some node holds another map with the same epoch (KHO_EMAP). A map update to a
 * higher epoch resolves that conflict. */
bool map_push_conflict(const struct map_push *push);

#endif
