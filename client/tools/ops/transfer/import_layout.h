/* import_layout.h: what an import takes from a collection's CSV layout, and how it changes that.
 * Unlike csv_layout.h, which the jobs use too, it needs the reader of CSV and its libraries. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_LAYOUT_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_LAYOUT_H

#include "client/tools/ops/transfer/csv_layout.h"

/* Writes a --key that consists of column numbers with the names that a layout's header gives them.
 * If `key` is NULL, it is the layout's own. Returns false if there are no such names. */
bool csv_layout_name_key(const struct csv_layout *layout, const char *key,
                         char ret_key[KEY_TEMPLATE_SIZE]);

/* The layout of a file whose rows an import is about to store. */
struct csv_layout_change {
    const char *collection; /* the name for messages */
    uint32_t collection_id;
    struct csv_layout layout;
    bool plan;      /* only predict the result */
    bool may_write; /* in a plan: the client may write LAYOUT_COLLECTION */
};

/* Stores the layout of a collection, and warns if the stored one has other columns. If the new one
 * has no header, the stored header is kept, provided that the delimiter and the number of columns
 * are the same. Several imports may call it at once.
 *
 * Returns 0, or an error of the cluster. The rows must then not be stored, because an export could
 * write them below another header. A denial is an error only if the client has read a layout with
 * other columns, and the file has a header. Otherwise it leaves no trace, so an export says that it
 * cannot vouch for the header. If LAYOUT_COLLECTION is missing, no header can be wrong, so the
 * failure to create it is no error. */
int csv_layout_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer, struct ops_error *error);

#endif
