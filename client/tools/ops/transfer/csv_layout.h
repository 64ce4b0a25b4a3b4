/* csv_layout.h: remembers the header and the dialect of the CSV or TSV file that a collection was
 * imported from, so that an export on any machine can write them again.
 *
 * This information is the collection's layout. It is not stored in the collection itself, where
 * applications would mistake it for one of their records. It is a record in the collection
 * "kho.imports", which an admin's first import or grant creates. Its key is the collection's id,
 * which survives a rename and is never reused. Whoever fills a collection with the records of
 * another, or lets it take over a name, therefore passes the layout on. A backup saves it with the
 * policy. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_CSV_LAYOUT_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_CSV_LAYOUT_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/format/format.h"

struct csv_layout {
    struct csv_dialect dialect;  /* `delimiter` is empty if there is no layout */
    char key[KEY_TEMPLATE_SIZE]; /* as from key_template_by_columns(); empty if unknown */
    uint8_t *header;             /* without its line end; NULL if the file had none */
    size_t header_len;
    bool mixed;   /* an earlier import into the collection had other columns */
    bool has_bom; /* a file had a byte order mark or another encoding, so Excel needs the mark */
};

/* Returns a delimiter as --delimiter accepts it. */
const char *csv_delimiter_name(const char *delimiter);

/* Reads the layout of a collection, which is all zeros if there is none or the call fails. The
 * caller frees its header. Returns 0 or an error of the cluster. */
int csv_layout_load(struct connection *connection, const char *collection,
                    struct csv_layout *ret_layout, struct ops_error *error);

/* Does the same by the id. Returns 0, KHO_ENOTFOUND or another error. The layout and its
 * version are all zeros if there is none. */
int csv_layout_fetch(struct connection *connection, uint32_t collection_id,
                     struct csv_layout *ret_layout, struct kho_version *ret_version);
/* Writes the layout of a collection if its record still has the version `replaced`, which is zero
 * for none. Returns 0, KHO_ECHANGED or another error. */
int csv_layout_store(struct connection *connection, uint32_t collection_id,
                     const struct csv_layout *layout, struct kho_version replaced);
/* Returns true if two layouts have the same record. */
bool csv_layouts_equal(const struct csv_layout *a, const struct csv_layout *b);

/* Gives the collection `to_id` the layout of `from_id`, unless it has its own. The latter need no
 * longer exist. A failure is only a warning, because an export says that the header is unknown. */
void csv_layout_inherit(struct connection *connection, uint32_t from_id, uint32_t to_id,
                        const struct ops_observer *observer);

/* Does the same with the value of a layout's record, which a backup has saved. */
void csv_layout_adopt(struct connection *connection, const void *value, size_t value_len,
                      uint32_t to_id, const struct ops_observer *observer);

/* Returns false if a cluster with this policy has no layout that the target's certificate could
 * read. A request would then only add a denial to the audit log. */
bool csv_layout_is_readable(const struct target *target, const struct kho_policy *policy);

enum { CSV_LAYOUT_KEY_SIZE = 16 };
/* Returns the item of a collection's layout in LAYOUT_COLLECTION. It points to `ret_key`. */
struct kho_item csv_layout_item(uint32_t collection_id, char ret_key[CSV_LAYOUT_KEY_SIZE]);

/* What the report of a job says if it may not read the layouts. */
#define CSV_LAYOUT_DENIED "the job needs the right 'read' on kho.imports for the CSV headers"

#endif
