/* authority.h: moves the map authority, which commits all changes of the cluster map. */
#ifndef KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_AUTHORITY_H
#define KHO_CLIENT_TOOLS_OPS_MEMBERSHIP_AUTHORITY_H

#include "client/tools/ops/cluster/connection.h"

/* Moves the map authority to or from etcd. Returns 0, OPS_ENONODE or an error of
 * kho_set_authority(). */
int authority_move(struct connection *connection, const struct kho_set_authority *move,
                   struct ops_error *error);
/* Connects to the target, and makes its etcd the map authority. */
int authority_move_to_etcd(const struct target *target, struct ops_error *error);
/* Returns true if a node is the map authority, and `change` drains it. */
bool authority_is_drained(struct kho *client, const struct kho_node_change *change);
/* Finds a node that can take over from the map authority: one that is up and reachable, and that
 * `change` does not drain. Returns false if there is none. */
bool authority_successor(struct kho *client, const struct kho_node_change *change,
                         struct kho_map_node *ret_node);
/* Checks a forced handover between two nodes, after peers_locate(). It fails if a node that is said
 * to be lost is not in the map or would take over, or if the authority runs at another address. If
 * an ordinary handover would work, it clears wanted->force. It tells the observer whether force is
 * used. */
int authority_check_force(struct connection *connection, struct kho_node_change *wanted,
                          const struct ops_observer *observer, struct ops_error *error);

#endif
