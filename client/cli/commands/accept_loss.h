/* accept.h: `kho repair --accept-loss`: an admin's word for what no repair can bring back. */
#ifndef KHO_CLI_ACCEPT_H
#define KHO_CLI_ACCEPT_H

#include <kho/admin.h>

#include "client/cli/util/args.h"

/* Returns an exit code. */
int accept_run(const struct args *args, const struct kho_repair_options *options);

#endif
