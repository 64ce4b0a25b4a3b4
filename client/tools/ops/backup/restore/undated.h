/* undated.h: finds the keys for which a restore by time may omit an acknowledged write.
 *
 * A restore dates each state by its version. After a node's crash (R8.3) and in an overload
 * (R18.4), that version is ahead of the time of the write, and a record has no other time. Only the
 * nodes know the latest such date. Unless they rule it out, a state that is dated shortly after the
 * chosen time is therefore *undated*: it may be from before. The restore leaves it out, because it
 * may just as well be the mistake, and names its key. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_UNDATED_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_UNDATED_H

#include "client/tools/ops/backup/repository/inventory.h"

/* It starts zeroed. */
struct undated_keys {
    struct kho_item *items; /* sorted and distinct; each owns its key */
    size_t count;
    uint64_t until_ms; /* all of their undated states are dated before this time */
};

/* Returns true if the restore concerns this record's key, and may name it. */
typedef bool (*undated_filter_fn)(const void *arg, const struct kho_result *record);

/* Reads the points of a chain that ended after chain->before_ms, unless that is 0. Returns 0 or an
 * error of catalog_read_chain(). Call undated_keys_fini() in any case. */
int undated_keys_find(struct undated_keys *keys, const struct point_chain *chain,
                      const struct inventory *inventory, struct connection *connection,
                      undated_filter_fn filter, const void *arg, struct ops_error *error);
void undated_keys_fini(struct undated_keys *keys);

#endif
