/* peers.h: which nodes, seeds and etcd members a client cannot reach, why, and whether a node has
 * moved to another address. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_PEERS_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_PEERS_H

#include <internal/base/release.h>

#include "client/tools/ops/cluster/connection.h"

/* The error message, with its remedy, for a KHO_EDENIED that comes from etcd. */
#define ETCD_DENIED                                                                                \
    "etcd denied access; check the user, the password, the user's permissions and the client "     \
    "certificate"

struct peers {
    struct kho_peer_error *errors; /* the owner of the struct frees it */
    size_t count;
};

/* Returns an entry for each peer (node, seed or etcd member) that the client has failed to reach at
 * its address. */
struct peers peers_get(struct kho *client);
/* Returns the entry of the node with this name, or NULL. */
const struct kho_peer_error *peers_find(const struct peers *peers, const char *name);
/* Returns a static sentence with the meaning of a connection error, and its remedy if one is
 * known. */
const char *peers_describe_error(int cause);
/* Does the same for a node of `series`, and names both releases if they are the cause. */
const char *peers_describe(int cause, uint16_t series, struct mismatch_text *text);
/* Does the same for the status of a call that concerns one node, which the caller names. */
const char *peers_strerror(const struct kho *client, int status);
struct remedy_text {
    char text[256];
};
/* If a node is refused because of its release or a new data directory, writes the advice to
 * `text`, and returns that. If there is no such node, returns `otherwise`. */
const char *peers_remedy(struct kho *client, const char *otherwise, struct remedy_text *text);
/* Adds the errors of up to 16 peers in `failed` to the details of `error`. If `located` lists a
 * node at a new address, it adds that address instead of the node's error. */
void peers_explain(const struct peers *failed, const struct peers *located,
                   struct ops_error *error);
/* Adds a line for each of up to 16 nodes that were found at another address, and how to record the
 * addresses. */
void peers_explain_moved(const struct peers *peers, struct ops_error *error);

/* Probes the connection's seeds and `address`, which may be NULL, for nodes that the map lists at a
 * different address. This connection then uses the new addresses, but the map is not changed. */
void peers_locate(struct connection *connection, const char *address);

/* Looks for moved nodes if the connection's errors suggest that there are some, and waits for at
 * most `deadline_ms` for addresses that are silent. The search uses a second connection, so
 * `connection` keeps the addresses of the map. The caller frees the result. */
struct peers peers_search(const struct connection *connection, uint32_t deadline_ms);
/* peers_search() calls these two in turn. peers_search_at() needs no open connection. */
bool peers_may_have_moved(const struct connection *connection);
struct peers peers_search_at(const struct target *target, uint32_t deadline_ms);

#endif
