/* node.h: the part of `kho cluster set-authority` that moves the map authority from one node to
 * another, without etcd. */
#ifndef KHO_CLIENT_CLI_COMMANDS_NODE_H
#define KHO_CLIENT_CLI_COMMANDS_NODE_H

#include <internal/program/args.h>

#include "client/cli/cluster/connect.h"

/* Hands the map authority from one node to the node that the first argument names. Prints the
 * result, closes the connection and returns an exit code. */
int node_hand_over_authority(const struct args *args, struct connection *connection);

#endif
