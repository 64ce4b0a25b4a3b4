/* lifecycle.h: brings a local cluster up and down. The caller has loaded or created its directory.
 */
#ifndef KHO_CLIENT_TOOLS_OPS_LOCAL_LIFECYCLE_H
#define KHO_CLIENT_TOOLS_OPS_LOCAL_LIFECYCLE_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/local_dir.h"

/* The processes that local_up() can add to a cluster that lacks them. */
struct local_extras {
    bool etcd, monitor, gateway;
};

/* Creates only what is missing: the certificates, the keys, the data directories, the processes and
 * the map. It can therefore be run again at any time, even after a failure. */
int local_up(struct local *local, struct local_extras extras, const struct ops_observer *observer,
             struct ops_error *error);
enum { LOCAL_SECRET_SIZE = 129 };
/* Reads the secret of the gateway's access key. Returns false if it is missing or unreadable. */
bool local_gateway_secret(const struct local *local, char ret_secret[LOCAL_SECRET_SIZE]);
/* Starts one process unless it is running. A node also gets the current map. */
int local_start_one(const struct local *local, const struct local_node *node,
                    const struct ops_observer *observer, struct ops_error *error);
/* Stops all processes. With `destroy`, it kills them and removes the cluster's files, and also the
 * directory if nothing else is in it. */
int local_down(const struct local *local, bool destroy, const struct ops_observer *observer,
               struct ops_error *error);

#endif
