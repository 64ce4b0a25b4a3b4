/* watch.h: `kho repair --watch`: the daemon that keeps the replicas equal. */
#ifndef KHO_CLI_WATCH_H
#define KHO_CLI_WATCH_H

#include "client/cli/util/args.h"

/* Until SIGTERM or SIGINT. Returns an exit code. */
int watch_run(const struct args *args);

#endif
