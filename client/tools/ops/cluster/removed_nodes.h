/* removed_nodes.h: remembers which nodes have left the cluster. The map does not, so a repeated
 * removal would otherwise look the same as one with a mistyped name. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_REMOVED_NODES_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_REMOVED_NODES_H

#include <internal/api/admin.h>

#include "client/tools/ops/cluster/connection.h"

/* Notes a node in kho.health. Call it before the removal, so that an interrupted command can be
 * repeated. It creates that collection unless the removal is forced, because other changes of the
 * map may then be impossible. If it fails, only a repetition of the removal is refused. */
void removed_nodes_note(struct connection *connection, const struct kho_map_node *node,
                        bool forced);

/* Checks a word that is the name of no node in the map. Returns 0 if it names a removed node, or a
 * machine (as in topology_select()) whose nodes have all been removed. Otherwise it returns
 * OPS_ENONODE, or the error with which the note could not be read. */
int removed_nodes_check(struct connection *connection, const char *word, struct ops_error *error);

#endif
