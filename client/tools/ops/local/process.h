/* process.h: starts, finds and signals the processes of a local cluster. */
#ifndef KHO_CLIENT_TOOLS_OPS_LOCAL_PROCESS_H
#define KHO_CLIENT_TOOLS_OPS_LOCAL_PROCESS_H

#include <sys/types.h>

#include "client/tools/ops/cluster/local_dir.h"

/* Returns the process id of a node, or 0 if it is not running. If the node is running and `ret_fd`
 * is not NULL, *ret_fd receives a pidfd, which the caller closes. A signal sent through the pidfd
 * never reaches another process that has reused the id. */
pid_t local_pid(const struct local *local, const struct local_node *node, int *ret_fd);

/* Starts those of the `count` entries of `nodes` that are not running, and waits until each one
 * serves requests. If one fails, the details of the error have the end of its log. */
int local_start(const struct local *local, const struct local_node *const *nodes, size_t count,
                struct ops_error *error);
/* Signals a node and waits until its process has exited. Returns 0, -ESRCH if it is not running, or
 * OPS_EFAILED. */
int local_signal(const struct local *local, const struct local_node *node, int signal_number,
                 struct ops_error *error);

#endif
