/* connect.h: connects a command to the cluster that its options name. */
#ifndef KHO_CLIENT_TOOLS_CLI_COMMON_CONNECT_H
#define KHO_CLIENT_TOOLS_CLI_COMMON_CONNECT_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/program/target_args.h"

/* Installs hooks that save a connection's errors, so that a failed command can explain them.
 * Also lets all connections share their credentials. */
void connect_init(void);

/* Opens the cluster that the arguments name and waits for its map. The caller closes the
 * connection. On failure it prints an error, sets *ret_exit to an exit code and returns NULL. */
struct connection *connection_open(const struct args *args, int *ret_exit);
/* Like connection_open(), for a command on a few keys. It normally connects only to one seed and to
 * the replicas of those keys. */
struct connection *connection_open_brief(const struct args *args, int *ret_exit);
/* Like connection_open() followed by connection_refresh(), for a command that changes the map or
 * depends on its latest state. */
struct connection *connection_open_admin(const struct args *args, int *ret_exit);
/* Returns the user's options that select the cluster, each after a space, for the caller to free. A
 * printed command ends with them, so that it cannot reach another cluster when it is pasted. */
char *cluster_options_text(const struct args *args);
/* Like role_check(), but returns false after printing the error. */
bool certs_role_check(const struct args *args, const char *option, unsigned roles);
/* Prints that there is nothing to do, because the cluster map already contains the change. */
void report_unchanged(void);
/* Ends a command that has shown its plan (--plan) for a change of the map. It fails as the change
 * itself would if the user is no admin, or if the map authority has not confirmed the map at the
 * last connection_refresh(). Returns an exit code. */
int report_plan_obstacle(const struct args *args, const struct connection *connection);
/* Ends a command that has withdrawn access in a secured cluster. A node without the new map still
 * allows that access, so this delivers the map, and names each node that has not confirmed it, also
 * as "unreached" in the JSON result. Returns EXIT_OK, or EXIT_DEGRADED if there is such a node. */
int report_withdrawal(struct connection *connection);
/* Returns `code`, the exit code of a change of the policy. If that has failed because the authority
 * node is down, it prints the command that replaces the authority: a revocation may be urgent. */
int report_way_out(const struct args *args, const struct connection *connection, int code);

/* The option of the commands that pass their arguments to topology_select(). */
#define MACHINE_OPTION                                                                             \
    {"machine", NULL,                                                                              \
     "Select all nodes of each named machine. Give its name or id, or the name or host of "        \
     "one of its nodes."}

#endif
