/* etcd.h: which etcd decides, as the command line names it: --etcd and what goes with it, KHO_ETCD,
 * or the local cluster's own. */
#ifndef KHO_CLI_ETCD_H
#define KHO_CLI_ETCD_H

#include <stdbool.h>

#include <kho/kho.h>

struct args;

/* Fills the options' etcd members, which point into memory that lives as long as the process.
 * `args` NULL: only what `dir` (NULL: no local cluster) has. False: said to stderr. */
bool etcd_options(const struct args *args, const char *dir, struct kho_options *options);

#endif
