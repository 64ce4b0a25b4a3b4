/* local_process.h: starts, finds and signals the processes of a local cluster. */
#ifndef KHO_CLI_CLUSTER_LOCAL_PROCESS_H
#define KHO_CLI_CLUSTER_LOCAL_PROCESS_H

#include <sys/types.h>

#include "client/cli/cluster/local_dir.h"

/* The running process of a node, or 0. With ret_fd not NULL a pidfd of it, for the caller to close:
 * what is signalled through it is the process that was looked at. */
pid_t local_pid(const struct local *local, const struct local_node *node, int *ret_fd);

/* Starts the nodes named in `which` (of `count`) that don't run, and waits until each serves. 0 or
 * an error, said to stderr with the end of the node's log. */
int local_start(const struct local *local, const struct local_node *const *which, size_t count);
/* Signals a node and waits until its process is gone. 0; -ESRCH: it doesn't run; -ETIMEDOUT; said
 * to stderr. */
int local_signal(const struct local *local, const struct local_node *node, int signal_number);

#endif
