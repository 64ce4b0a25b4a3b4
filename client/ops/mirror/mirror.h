/* follow.h: the work of a mirror, which keeps a copy of a collection in another cluster. */
#ifndef KHO_CLIENT_OPS_MIRROR_MIRROR_H
#define KHO_CLIENT_OPS_MIRROR_MIRROR_H

#include <internal/program/args.h>

/* Mirrors the collection until SIGTERM or SIGINT, or with --once until the copy has caught up.
 * `args` has the options of `kho mirror`. Logs or prints any error, and returns an exit code. */
int follow_run(const struct args *args, const char *name);

#endif
