/* locked_drop.h: drops a collection that its lock may pin (R20). That is allowed if it is empty, or
 * if the locks of all its records have ended. The caller has called connection_refresh(). */
#ifndef KHO_CLIENT_TOOLS_OPS_COLLECTION_LOCKED_DROP_H
#define KHO_CLIENT_TOOLS_OPS_COLLECTION_LOCKED_DROP_H

#include "client/tools/ops/cluster/connection.h"

/* Returns 0 unless the collection is pinned and has a locked record. It then returns KHO_ELOCKED.
 * It lists the keys up to the first such record, and reports its progress. `observer` may be NULL.
 */
int locked_drop_check(struct connection *connection, const char *name,
                      const struct ops_observer *observer, struct ops_error *error);

/* Works like collection_drop(), after that check. A pinned collection is fenced while it is checked
 * for the last time, and stays so if the process is killed then. */
int locked_drop(struct connection *connection, const char *name, bool permanently,
                const struct ops_observer *observer, struct ops_error *error);

#endif
