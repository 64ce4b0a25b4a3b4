/* etcd.h: finds the etcd options in the arguments, the local cluster or KHO_ETCD. */
#ifndef KHO_CLIENT_CLI_CLUSTER_ETCD_H
#define KHO_CLIENT_CLI_CLUSTER_ETCD_H

#include <stdbool.h>

#include <kho/kho.h>

struct args;

/* Sets the etcd options in `options`. `dir` is the local cluster's directory, or NULL. If `args` is
 * NULL, the command line is ignored. Returns false after printing an error. */
bool etcd_options(const struct args *args, const char *dir, struct kho_options *options);
/* Works like etcd_options, but only checks the options. */
bool etcd_options_check(const struct args *args, const char *dir);

#endif
