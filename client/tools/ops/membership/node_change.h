/* node_change.h: adds, drains, replaces, removes and changes nodes.
 *
 * A change resumes where it was interrupted, and first finishes any other change in progress, so it
 * is always safe to run the same change again. */
#ifndef KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_NODE_CHANGE_H
#define KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_NODE_CHANGE_H

#include "client/tools/ops/repair/rebalance.h"

/* Fails with OPS_EUSAGE if `text` is not a HOST:PORT that is allowed in a cluster map. */
int node_address_check(const char *text, struct ops_error *error);
/* Warns if the address is a host name that probably works only on this machine. */
void node_address_warn(struct kho *client, const char *address,
                       const struct ops_observer *observer);

/* Queries all nodes, and lists those that do not respond in *ret_names, as "a,b" or NULL, for the
 * caller to free. Returns 0 or an error of kho_status(). */
int node_list_unreachable(struct connection *connection, char **ret_names);

/* Checks a change against the map, commits it and moves the data, or only plans it. The caller has
 * called connection_refresh(). `rebalance` supplies the settings and receives the results. A change
 * that the map already contains succeeds. A removal may list several nodes, like a drain. A drain
 * with `force` first replaces the map authority, if that is one of its nodes and is lost. */
int node_change_run(struct rebalance *rebalance, struct kho_node_change wanted,
                    struct ops_error *error);
/* Tells the observer what is left to do after a change that has been applied. */
void node_change_warn(const struct rebalance *rebalance, const struct kho_node_change *wanted);
/* Estimates how long a change takes under load. It assumes the rate of a planned move, unless all
 * of its partitions lack a replica. Returns -1 if the rate is unlimited. */
double node_change_seconds(const struct rebalance *rebalance, const struct kho_node_change *wanted);

/* Accepts a node whose data directory was reinitialised. Returns 0, -EALREADY if the map already
 * names that directory, OPS_ENONODE or another error of kho_node_readmit(). */
int node_readmit(struct connection *connection, const char *name, struct ops_error *error);

#endif
