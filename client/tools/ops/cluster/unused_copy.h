/* unused_copy.h: recognises a copy that an admin has made only to look at it, as in a trial
 * restore.
 *
 * A copy (family.h) is *unused* while its original is in use, and neither it nor a copy of it has
 * a grant or a legal hold, or is the target of a mirror. The cluster is healthy without a backup or
 * a mirror of it, unless it has had one. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_UNUSED_COPY_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_UNUSED_COPY_H

#include "client/tools/ops/cluster/connection.h"

/* Returns true if the data set is an unused copy. */
bool unused_copy_in_map(const struct kho_map *map, uint64_t dataset);
/* Returns true if the data set is an unused copy in the client's map, and the client is a service,
 * which therefore cannot read it. */
bool unused_copy_is_denied(const struct connection *connection, uint64_t dataset);

#endif
