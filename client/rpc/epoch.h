/* epoch.h: which epoch the client works in while its nodes serve two.
 *
 * A committed map reaches the nodes one after the other. If its admin dies, some nodes lack it
 * until a client relays it (relay.h). If a client adopted a new map as soon as one node had it, the
 * other nodes would reject its requests. Services therefore use the epoch that most reachable nodes
 * serve. A client keeps a newer map aside until more nodes have it, and returns to the older map if
 * it has adopted one too early. Nodes of another epoch count as unreachable meanwhile. Admin calls
 * always use the newest map.
 *
 * To go back breaks nothing: such a client is like any that has not heard of the change. Each
 * answer counts in its own epoch only, and no partition has a majority in both (R5). */
#ifndef KHO_CLIENT_EPOCH_H
#define KHO_CLIENT_EPOCH_H

#include "client/rpc/session.h"

/* What is known of a node. */
struct epoch_view {
    struct session *session; /* a connection on which it answers, or NULL */
    uint64_t epoch, hash;    /* the highest reported, even if now disconnected; 0: none */
    bool open;               /* a connection attempt is pending */
    bool behind;             /* it doesn't serve the epoch that is in force here */
};

/* Sums up what the sessions of a node of the client's map have heard. */
struct epoch_view epoch_view(const struct client *client, uint32_t node, struct kho_now now);

/* Does the node serve a newer epoch than ours, as far as it was heard last? */
static inline bool epoch_ahead(const struct client *client, const struct session *session)
{
    return session->epoch > client->map.epoch;
}
/* The node brought its map. 1: that one, or the one kept, is in force, and the session may be
 * retired; 0: the client stays in its epoch; or why the map is refused (route_map_install()). */
int epoch_map_heard(struct client *client, struct session *session, const uint8_t *bytes,
                    size_t len, struct kho_now now);
/* The node refused what was asked because it is ahead, and left its map out. As above. */
int epoch_ahead_heard(struct client *client, struct session *session, struct kho_now now);
/* A node is behind, as its refusal or its HELLO says. */
void epoch_behind_heard(struct client *client, struct kho_now now);
/* Puts the kept map in force once that is better; asks nodes that weren't heard lately. */
void epoch_tick(struct client *client, struct kho_now now);
uint64_t epoch_deadline(const struct client *client);
/* Lets the kept map go, if any. */
void epoch_forget(struct client *client);

#endif
