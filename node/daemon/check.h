/* check.h: `kho-node check`, which tests whether this machine can run a node. */
#ifndef KHO_NODE_DAEMON_CHECK_H
#define KHO_NODE_DAEMON_CHECK_H

#include "node/daemon/options.h"

/* Runs the checks and prints their results. `file_error` says why the configuration file is
 * invalid, or is empty. Returns false if a check failed; warnings do not count. */
bool check_run(const struct options *options, const char *file_error);

#endif
