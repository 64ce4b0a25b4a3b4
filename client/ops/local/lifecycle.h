/* lifecycle.h: brings a local cluster up and down. The caller has loaded or created its directory.
 */
#ifndef KHO_CLIENT_OPS_LOCAL_LIFECYCLE_H
#define KHO_CLIENT_OPS_LOCAL_LIFECYCLE_H

#include "client/ops/base/observer.h"
#include "client/ops/cluster/local_dir.h"

/* Creates only what is missing: the certificates, the master keys, the data directories, the
 * processes and the map. It can therefore be run again at any time, even after a failure. `etcd`
 * and `monitor` add those processes to a cluster that lacks them. */
int local_up(struct local *local, bool etcd, bool monitor, const struct ops_observer *observer,
             struct ops_error *error);
/* Starts one process unless it is running. A node also gets the current map. */
int local_start_one(const struct local *local, const struct local_node *node,
                    const struct ops_observer *observer, struct ops_error *error);
/* Stops all processes. With `destroy`, it kills them and removes the cluster's files, and also the
 * directory if nothing else is in it. */
int local_down(const struct local *local, bool destroy, const struct ops_observer *observer,
               struct ops_error *error);

#endif
