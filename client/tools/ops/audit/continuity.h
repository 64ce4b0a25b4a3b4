/* continuity.h: checks whether a directory can be the archive that an auditor has been filling.
 * Both functions change nothing, and return false if they cannot tell. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_CONTINUITY_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_CONTINUITY_H

#include "client/tools/ops/cluster/connection.h"

struct crypto;

/* Returns true if `dir` has the archive of another cluster, or of another auditor than the owner of
 * `crypto`. */
bool archive_is_foreign(struct connection *connection, const char *dir,
                        const struct crypto *crypto);

/* Returns true if `dir` lacks a block that the connection's auditor has acknowledged, which proves
 * that another directory has that block. It waits for every shard that is reachable, and no other
 * audit request may be in flight. */
bool archive_lacks_acknowledged(struct connection *connection, const char *dir);

#endif
