/* csv_layout.h: remembers the header and the dialect of the CSV or TSV file that a collection was
 * imported from, so that an export on any machine can write them again.
 *
 * This information is the collection's layout. It is not stored in the collection itself, where
 * applications would mistake it for one of their records. It is a record in the collection
 * "kho.imports", which the first such import creates. Its key is the collection's id, which
 * survives a rename and is never reused. Whoever fills a collection with the records of another, or
 * lets it take over a name, therefore passes the layout on. A backup saves it with the policy. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_CSV_LAYOUT_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_CSV_LAYOUT_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/format/format.h"

struct csv_layout {
    struct csv_dialect dialect;  /* `delimiter` is 0 if there is no layout */
    char key[KEY_TEMPLATE_SIZE]; /* as from key_template_by_columns(); empty if unknown */
    uint8_t *header;             /* without its line end; NULL if the file had none */
    size_t header_len;
    bool mixed;   /* an earlier import into the collection had other columns */
    bool has_bom; /* a file had a byte order mark or another encoding, so Excel needs the mark */
};

/* Reads the layout of a collection, which is all zeros if there is none or the call fails. The
 * caller frees its header. Returns 0 or an error of the cluster. */
int csv_layout_load(struct connection *connection, const char *collection,
                    struct csv_layout *ret_layout, struct ops_error *error);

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
 * write them below another header. A denial is no error if the stored header is the same, or if
 * the file has none. If LAYOUT_COLLECTION cannot be created, that is only a warning. */
int csv_layout_save(struct connection *connection, const struct csv_layout_change *change,
                    const struct ops_observer *observer, struct ops_error *error);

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
