/* node_erase.h: erases a drained node of a secured cluster before it is removed (R14). */
#ifndef KHO_CLIENT_CLI_CLUSTER_NODE_ERASE_H
#define KHO_CLIENT_CLI_CLUSTER_NODE_ERASE_H

#include "client/cli/cluster/connect.h"

#define NODE_ERASE_HELP                                                                            \
    "In a secured cluster, the command first makes the node erase its files, and waits for that. " \
    "A node that is unreachable is removed too, but its data directory then keeps every new "      \
    "receipt open; see 'kho help node destroyed'."

/* Makes the node rewrite its files, waits for that, and then sets change->erased. It does nothing
 * if the cluster is not secured, or if the node is unknown or still has partitions. It prints a
 * warning if the node cannot be erased, or if its audit log has not been collected.
 *
 * Returns 0 if the removal may go ahead, and otherwise an error that it has not printed. */
int node_erase(struct connection *connection, struct kho_node_change *change);
/* Prints a warning if the client's map lists this data directory as lost. */
void node_report_lost(struct kho *client, const uint8_t incarnation[16]);

#endif
