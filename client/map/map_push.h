/* map_push.h: sends a committed cluster map to the nodes. */
#ifndef KHO_CLIENT_MAP_MAP_PUSH_H
#define KHO_CLIENT_MAP_MAP_PUSH_H

#include "client/rpc/session.h"

struct push;
typedef void (*push_fn)(struct client *client, struct push *push, struct kho_now now);

struct push_node {
    struct push *push;
    struct request request;
    bool asked, ended;
    bool resent; /* it got the map a second time, as a relayed one */
    int status;  /* once ended */
};

struct push {
    /* Filled by the owner, who zeroes it first. */
    uint64_t deadline_ns;
    push_fn told; /* after each node's answer; the last one too. It may stop the push. */
    void *owner;
    /* NULL, or the push is a relay (relay.h) and goes only to the nodes that this accepts. */
    bool (*relay_to)(struct client *client, const struct map *map, uint32_t node,
                     struct kho_now now);
    bool committed; /* the owner knows that the map is committed, even if it is forced */

    struct push_node *nodes; /* node_count, by index in the map in force */
    uint32_t node_count;
    uint32_t waiting;
    uint32_t told_count; /* nodes that are asked at all */
    uint32_t held;       /* of them, those that have the map durably */
    uint64_t epoch;      /* of the map */
    int error;           /* the first failure */
    int withheld;        /* the home node of a forced map while it must not get that map, or -1 */

    uint8_t *body; /* of MAP_PUSH: its head, then the map */
    uint32_t body_len;
};

/* Brings `map` (copied) to all nodes of the map in force that aren't out, but `except` and `later`
 * (-1: nobody). A node that has it already says so at once. The shard that takes a map hands it to
 * the others of its node. The home node of a forced map gets it only when a majority holds it with
 * that node, because it commits further changes from then on (R5). 0, or -ENOMEM: nothing happened.
 */
int push_start(struct client *client, struct push *push, const struct map *map, int except,
               int later, struct kho_now now);
/* Takes a zeroed one. */
void push_stop(struct client *client, struct push *push);

/* Has some node answered with this status? */
bool push_met(const struct push *push, int status);
/* Does some node hold another map of the epoch (KHO_EMAP)? A change above both ends that. */
bool push_forked(const struct push *push);

#endif
