/* etcd.h: which etcd decides, as the command line names it: --etcd and what goes with it, KHO_ETCD,
 * or the local cluster's own. And the moving of a cluster there, which several commands end with.
 */
#ifndef KHO_CLI_ETCD_H
#define KHO_CLI_ETCD_H

#include <stdbool.h>

#include <kho/admin.h>

struct args;
struct connection;

/* Fills the options' etcd members, which point into memory that lives as long as the process.
 * `args` NULL: only what `dir` (NULL: no local cluster) has. False: said to stderr. */
bool etcd_options(const struct args *args, const char *dir, struct kho_options *options);
/* Runs kho_cluster_move to its end: 0 or its error, said to stderr. */
int etcd_move(struct connection *connection, const struct kho_cluster_move *move);

#endif
