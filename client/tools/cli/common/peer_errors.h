/* peer_errors.h: tells the user which nodes, seeds and etcd members a failed command could not
 * reach, why, and whether a node has moved to another address. */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_PEER_ERRORS_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_PEER_ERRORS_H

#include "client/tools/cli/common/connect.h"
#include "client/tools/ops/cluster/peers.h"

/* Saves the peer errors of a connection that is about to close, in place of those saved before. */
void peers_save(const struct connection *connection);
/* Stops the saved errors from being printed. Use it if the command has reported the cause. */
void peers_suppress(void);
/* Prints the saved errors if they can explain `code`, the exit code of the finished command. If a
 * node may have moved to another address, it first searches for that node. */
void peers_explain_exit_code(const struct args *args, int code);

#endif
