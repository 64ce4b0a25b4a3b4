/* epoch.h: chooses the epoch that the client uses while the nodes serve two different ones.
 *
 * A committed map reaches the nodes one after the other. If its admin dies, some nodes lack it
 * until a client relays it (relay.h). If a client adopted a new map as soon as one node had it, the
 * other nodes would reject its requests. Reads, writes and auditors therefore use the epoch that
 * most reachable nodes serve. A client saves a newer map without using it until enough nodes have
 * it, and returns to the older map if it has adopted one too early. Nodes of another epoch count as
 * unreachable meanwhile. Admin calls always use the newest map. A client also adopts a map at once
 * in a few other cases (epoch_on_map()), such as if it comes from a seed, or is committed and
 * removes a node.
 *
 * Returning to the older map is safe, because the client is then like any client that has not seen
 * the change. Each response counts only in its own epoch, and no partition has a quorum in both
 * (R5). */
#ifndef KHO_CLIENT_LIB_RPC_EPOCH_H
#define KHO_CLIENT_LIB_RPC_EPOCH_H

#include "client/lib/rpc/routing.h"

/* What the client knows about one node's epoch. */
struct epoch_view {
    struct session *session; /* a session that is up, or NULL */
    /* The newest map that the node has reported, even if it is now disconnected; 0 if none. */
    uint64_t epoch, hash;
    bool connecting; /* a session is trying to connect, and no shard is known to be down */
    bool behind;     /* the node serves an older epoch than the client's current one */
};

/* Combines what all sessions to a node of the current map have received. */
struct epoch_view epoch_view(const struct client *client, uint32_t node, struct kho_now now);

/* Returns true if the node last reported a newer epoch than ours. */
static inline bool epoch_ahead(const struct client *client, const struct session *session)
{
    return session->epoch > client->map.epoch;
}
/* Handles a map that a node has sent. Returns 1 if this map or the saved newer map
 * (client->newer_map) has become current, in which case the session may have been retired. Returns
 * 0 if the client stays in its epoch, or an error of routing_map_install(). */
int epoch_on_map(struct client *client, struct session *session, const uint8_t *bytes, size_t len,
                 struct kho_now now);
/* Handles a node that has reported a newer epoch without sending its map. Returns the same values
 * as epoch_on_map(). */
int epoch_on_node_ahead(struct client *client, struct session *session, struct kho_now now);
/* Handles a node that has an older epoch than ours, as shown by its HELLO or by an error. */
void epoch_on_node_behind(struct client *client, struct kho_now now);
/* A call whose replicas are known to be down sends no request, so no node can tell the client that
 * they have been removed. Before such a call fails, it calls this function, which asks other nodes
 * for a newer map. Returns true while they are being asked, and the call must then wait. A check
 * lasts at most ROUTING_REFRESH_NS, and the next one begins no sooner than that after its end. It
 * takes at most half of the time until the call's deadline, so that the call keeps its error. */
bool epoch_check(struct client *client, uint64_t deadline_ns, struct kho_now now);
/* Ends the running check if its nodes have responded or its time is up. Returns true if it did. */
bool epoch_check_end(struct client *client, struct kho_now now);
/* Adopts the saved newer map, if there is one, once enough nodes have it. Until then, it probes the
 * nodes for their epoch. */
void epoch_tick(struct client *client, struct kho_now now);
uint64_t epoch_deadline(const struct client *client);

#endif
