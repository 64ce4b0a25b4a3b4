/* etcd.h: finds the etcd options in the arguments, the local cluster or KHO_ETCD. */
#ifndef KHO_CLIENT_CLI_CLUSTER_ETCD_H
#define KHO_CLIENT_CLI_CLUSTER_ETCD_H

#include <stdbool.h>

#include <kho/kho.h>

struct args;

/* Fills in the etcd members of `options`. They point to memory that lives as long as the process.
 * `dir` is the local cluster's directory, or NULL. If `args` is NULL, the command line is ignored.
 * Returns false after printing an error. */
bool etcd_options(const struct args *args, const char *dir, struct kho_options *options);

#endif
