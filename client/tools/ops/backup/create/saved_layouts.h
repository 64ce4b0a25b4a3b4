/* saved_layouts.h: keeps the CSV headers of imported collections (csv_layout.h) in a backup.
 *
 * They are the records of the points of the policy, with the keys and values that they have in the
 * point's cluster. Those points are thus all that must be encrypted, copied and pruned for them.
 * A stored point may have none of them. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_SAVED_LAYOUTS_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_SAVED_LAYOUTS_H

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/copy/remote.h"

/* A zeroed struct is empty. */
struct saved_layouts {
    struct kho_result *records; /* they own their keys and values */
    size_t count;
    bool changed; /* saved_layouts_update() has added or replaced a record */
};

/* Adds the layouts of the latest point of the cluster's policy that has any. Returns 0 or an error
 * of the catalog. */
int saved_layouts_read(struct saved_layouts *layouts, const struct catalog *catalog,
                       const uint8_t cluster[16], struct ops_error *error);
/* Fetches the present layouts of the policy's collections. Those of other collections stay, because
 * their points may still be restored. Returns 0, KHO_EDENIED or another error of the cluster. */
int saved_layouts_update(struct saved_layouts *layouts, struct remote *remote,
                         const struct kho_policy *policy, struct ops_error *error);
/* Returns the record for a collection of the layouts' cluster, or NULL. */
struct kho_result *saved_layouts_find(const struct saved_layouts *layouts, uint32_t collection_id);
void saved_layouts_fini(struct saved_layouts *layouts);

#endif
