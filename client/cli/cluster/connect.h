/* connect.h: opens a client on the command's own event loop, and waits for its calls. */
#ifndef KHO_CLIENT_CLI_CLUSTER_CONNECT_H
#define KHO_CLIENT_CLI_CLUSTER_CONNECT_H

#include <stdbool.h>
#include <stdint.h>

#include <kho/admin.h>
#include <uv.h>

#include "client/agent/common/target_args.h"
#include "client/ops/cluster/connection.h"

struct args;

/* Makes all connections record what may explain the failure of a command. */
void connect_init(void);

/* Returns the seed addresses from the option "cluster" or the local cluster, for the caller to
 * free. Returns NULL after printing an error. Sets *ret_dir to the local cluster's directory if
 * that was used, else to NULL. */
char *cluster_addresses(const struct args *args, const char **ret_dir);

/* Opens the cluster that the arguments name and waits for its map. The caller closes the
 * connection. On failure it prints an error, sets *ret_exit to an exit code and returns NULL. */
struct connection *connection_open(const struct args *args, int *ret_exit);
/* Like connection_open(), but with explicit seeds (copied) and deadline. If `dir` is not NULL, only
 * nodes of the local cluster in that directory are accepted. `args` supplies the certificate and
 * the etcd options; NULL is allowed. On failure it sets *ret_status. -EPERM means that those are
 * invalid, and only then has an error been printed. */
struct connection *connection_open_at(const struct args *args, const char *addresses,
                                      const char *dir, uint32_t deadline_ms, int *ret_status);
/* Like connection_open_at(), for a short connection that only queries some nodes. It takes only the
 * certificate and the purpose from `args`. */
struct connection *connection_open_briefly(const struct args *args, const char *addresses,
                                           const char *dir, uint32_t deadline_ms, int *ret_status);
/* Returns false after printing an error if `option` names a certificate whose role is not among
 * `roles`. It only explains early what the nodes would deny, so it accepts unreadable files. */
bool certs_role_check(const struct args *args, const char *option, unsigned roles);
/* Returns the client options that connection_open_at() uses, which the caller destroys, or NULL
 * after printing an error. */
struct kho_options *connection_options(const struct args *args, const char *addresses,
                                       const char *dir, uint32_t deadline_ms);
/* Prints why connection_open_at() has failed with `status`, and the error of each seed. `local`
 * says that the seeds are those of the local cluster. */
void report_open_failure(const char *addresses, bool local, uint32_t deadline_ms, int status);
/* Like connection_open(), for a command that changes the map or depends on its latest state. A seed
 * may hold an outdated map, so this also fetches the committed one from the map authority. If that
 * fails, the command continues with the newest map of the nodes, and `refresh_error` says why. */
struct connection *connection_open_admin(const struct args *args, int *ret_exit);
/* Prints that there is nothing to do, because the cluster map already contains the change. */
void report_unchanged(void);

#endif
