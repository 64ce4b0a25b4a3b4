/* node_erase.h: erases a drained node of a secured cluster before it is removed (R14). */
#ifndef KHO_CLIENT_OPS_ERASURE_NODE_ERASE_H
#define KHO_CLIENT_OPS_ERASURE_NODE_ERASE_H

#include "client/ops/repair/rebalance.h"

#define NODE_ERASE_HELP                                                                            \
    "In a secured cluster, the command first makes the node erase its files, and waits for that. " \
    "A node that is unreachable is removed too, but its data directory then keeps every new "      \
    "receipt open; see 'kho help node destroyed'."

/* Makes the node rewrite its files, waits for that, and then commits its removal. Nothing is erased
 * if the cluster is not secured, or if the node still has partitions. It prints a warning if the
 * node becomes a lost data directory, or if its audit log has not been collected. Returns 0, or an
 * error that it has not printed. */
int node_erase_and_remove(struct rebalance *rebalance, const struct kho_node_change *wanted);

#endif
