/* erased.h: the records that receipts have erased, which a restore or an import must leave out.
 *
 * The receipts are not verified. A forged one could only make the command skip records, and the
 * admin has chosen it. */
#ifndef KHO_CLIENT_OPS_ERASURE_ERASED_H
#define KHO_CLIENT_OPS_ERASURE_ERASED_H

#include <stdbool.h>

#include "client/ops/base/observer.h"
#include "client/ops/erasure/receipt_files.h"

/* Selects the receipts to use: those with this collection name, or with this cluster and id. */
struct erased_collection {
    const char *name;
    const uint8_t *cluster; /* the cluster's 16-byte id, or NULL if both ids are unknown */
    uint32_t id;
    bool has_versions; /* record versions are known, so records newer than an erasure are kept */
};

/* A zeroed struct erases nothing. */
struct erased {
    struct receipt_files files;
    struct erased_entry *entries; /* the keys and groups of the matching receipts, sorted */
    size_t count;
    bool separators[256]; /* true for each byte that a receipt uses as its group separator */
};

/* Reads the receipt in the file `path`, or those in the directory `path`, into a zeroed struct.
 * Returns 0, -errno or an error of kho_receipt_read(). Call erased_fini() in any case. */
int erased_load(struct erased *erased, const char *path, const struct erased_collection *collection,
                const struct ops_observer *observer, struct ops_error *error);
/* Returns true if a receipt erases this record. Pass the version zero if it is unknown. */
bool erased_contains(const struct erased *erased, const void *key, size_t key_len,
                     struct kho_version version);
void erased_fini(struct erased *erased);

#endif
