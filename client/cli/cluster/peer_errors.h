/* peer_errors.h: tells the user which nodes, seeds and etcd members a failed command could not
 * reach, why, and whether a node has moved to another address. */
#ifndef KHO_CLIENT_CLI_CLUSTER_PEER_ERRORS_H
#define KHO_CLIENT_CLI_CLUSTER_PEER_ERRORS_H

#include "client/cli/cluster/connect.h"

struct peers {
    struct kho_peer_error *errors; /* the owner of the struct frees it */
    size_t count;
};

/* Returns an entry for each peer (node, seed or etcd member) that the client has failed to reach at
 * its address. */
struct peers peers_get(struct kho *client);
/* Returns the entry of the node with this name, or NULL. */
const struct kho_peer_error *peers_find(const struct peers *peers, const char *name);
/* Returns a static sentence with the meaning and the remedy of a connection error. */
const char *peers_describe_error(int cause);
struct remedy_text {
    char text[256];
};
/* If a node is refused because it has a new data directory, writes the advice to readmit it to
 * `text`, and returns that. If there is no such node, returns `otherwise`. */
const char *peers_remedy(struct kho *client, const char *otherwise, struct remedy_text *text);
/* Prints one line per node that was found at another address, and how to record the addresses. */
void peers_report_moved(const struct peers *peers);

/* Probes the connection's seeds and `address`, which may be NULL, for nodes that the map lists at a
 * different address. This connection then uses the new addresses, but the map is not changed. */
void peers_locate(struct connection *connection, const char *address);

/* Looks for moved nodes if the connection's errors suggest that there are some, and waits for at
 * most `deadline_ms` for addresses that are silent. The search uses a second connection, so
 * `connection` keeps the addresses of the map. The caller frees the result. */
struct peers peers_search(const struct args *args, const struct connection *connection,
                          uint32_t deadline_ms);

/* Saves the peer errors of a connection that is about to close, in place of those saved before. */
void peers_save(const struct connection *connection);
/* Forgets the saved errors, for a command that has reported them itself. */
void peers_forget_saved(void);
/* Prints and forgets the saved errors. Returns false if there were none. */
bool peers_report_saved(void);
/* Like peers_report_saved(), but prints nothing if all peers have the error `cause`. */
void peers_report_saved_except(int cause);
/* Runs after a command has ended with the exit code `code`. If the saved errors can explain that
 * code, it prints them. Before that, it looks for moved nodes if the seeds or the errors suggest
 * that there are some. */
void peers_explain_exit_code(const struct args *args, int code);

#endif
