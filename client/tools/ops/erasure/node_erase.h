/* node_erase.h: erases a drained node of a secured cluster before it is removed (R14). */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_NODE_ERASE_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_NODE_ERASE_H

#include "client/tools/ops/repair/rebalance.h"

/* Makes the node recompact its files, waits for that, and then commits its removal. Nothing is
 * erased if the cluster is not secured, or if the node still has partitions. It warns if the node
 * becomes a lost data directory, or takes a part of its audit log with it. Returns 0, KHO_EAUDIT if
 * an auditor is listed and the node's log is not collected, or an error of kho_erase(),
 * kho_receipt_advance() or rebalance_commit(). A reachable node that is joining first becomes a
 * drained node, and remains one after an error. A plan changes nothing, but is refused likewise. */
int node_erase_and_remove(struct rebalance *rebalance, const struct kho_node_change *wanted);

/* Returns KHO_EAUDIT if the node's audit log stands in the way of its removal, and otherwise 0. A
 * running collector gets a few seconds to catch up. The log of a node that is not drained still
 * grows, so it suffices that a collector is at work on it. */
int node_check_collected(struct connection *connection, const char *name);

/* Returns true if the node is drained, and responds that an auditor has collected its whole log. It
 * does not wait for a collector. */
bool node_is_collected(struct connection *connection, const char *name);

/* Commits the removal of a drained node without erasing it. Returns 0, an error of
 * rebalance_commit(), or KHO_EAUDIT if an auditor is listed and the node responds that its log is
 * not collected. A running collector gets a few seconds to catch up. */
int node_remove_if_collected(struct rebalance *rebalance, const struct kho_node_change *wanted);

#endif
