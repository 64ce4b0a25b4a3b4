/* init.h: the command `kho-node init`, which creates a data directory. */
#ifndef KHO_NODE_DAEMON_INIT_H
#define KHO_NODE_DAEMON_INIT_H

#include "node/daemon/options.h"

/* Creates the directory and prints the result. Returns 0, -errno or KHO_EKEYSOURCE, with the cause
 * and any known remedy in `error`, which has DATADIR_ERROR_MAX bytes. */
int init_run(const struct options *options, char *error);
/* Does nothing unless `run` was given --init and its directory does not exist. Then it creates the
 * directory, and logs that. It returns as init_run() does. */
int init_if_requested(const struct options *options, char *error);

#endif
