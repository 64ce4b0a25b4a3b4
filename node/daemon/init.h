/* init.h: the command `kho-node init`, which creates a data directory. */
#ifndef KHO_NODE_DAEMON_INIT_H
#define KHO_NODE_DAEMON_INIT_H

#include "node/daemon/options.h"

/* Runs the command and returns its exit code. */
int init_run(const struct options *options);

#endif
