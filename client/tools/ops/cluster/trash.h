/* trash.h: looks up the collections that were dropped or replaced. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_TRASH_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_TRASH_H

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/connection.h"

/* How long a collection stays in the trash before the repair daemon deletes it. */
#define TRASH_KEEP_S ((uint64_t)7 * DAY_S)

struct trash {
    struct kho_map_collection *entries; /* the most recently dropped first; free() them */
    size_t count;
};

/* Lists the trash of the client's map. If `name` is not NULL, it lists only the entries that have
 * this name (kho.trash.ID), or that had it before they were dropped. */
struct trash trash_list(const struct connection *connection, const char *name);
/* Gets the first entry of trash_list(). Returns false if there is none. */
bool trash_find(const struct connection *connection, const char *name,
                struct kho_map_collection *ret_entry);
/* Gets the oldest entry of trash_list() that no lock pins, if its time is over. That needs the
 * clocks of the client and of a majority of the nodes to agree (R15.5), so the nodes must have
 * responded recently. */
bool trash_find_overdue(const struct connection *connection, const char *name,
                        struct kho_map_collection *ret_entry);

#endif
