/* erase.h: erases keys or groups, and stores and advances their receipts. The functions that return
 * a number return 0, or a negative status with `error` filled in. They are safe to repeat. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_ERASE_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_ERASE_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/erasure/receipt_call.h"
#include "client/tools/ops/erasure/receipt_files.h"

struct erase {
    /* The caller sets these, and zeroes the rest. */
    struct connection *connection;
    const char *collection;
    const char *directory; /* where receipts are stored; created if necessary */
    bool now;              /* see KHO_ERASE_NOW */
    bool accept_absent;    /* see KHO_ERASE_ACCEPT_ABSENT */
    const struct ops_observer *observer;
    /* Receives each receipt once it is durable. The arguments are borrowed. */
    void (*stored)(const char *path, const struct kho_receipt *receipt, void *arg);
    void *arg;

    struct kho_item *items; /* the keys or groups to erase; each item owns its key */
    size_t count;
    struct ops_error *error; /* receives the failure of the running call */
};

/* Adds a copy of a key. */
void erase_add_key(struct erase *erase, const void *key, size_t key_len);
/* Sets each element of `ret_found` whose key has a record or a tombstone in the collection, or
 * whose group has a record. Returns 0 or an error of the cluster, and sets no `error`. */
int erase_look_up(const struct erase *erase, bool groups, const struct kho_item *keys, size_t count,
                  bool *ret_found);
/* Erases the keys from erase_add_key(), or their groups if `groups` is set. At least one key is
 * required. With `uuids`, a key that is a UUID in text form is also erased in its 16-byte form.
 * Stray keys (key_form.h) are erased after the groups, and get receipts of their own.
 * Unless `accept_absent` is set, it erases nothing if absence_check() fails. */
int erase_keys(struct erase *erase, bool groups, bool uuids, struct ops_error *error);
/* Frees the added keys. */
void erase_fini(struct erase *erase);

/* Asks the nodes for the statements that a receipt still lacks, and saves any progress in its file,
 * even after an error. `call->updated` then says whether the file holds `call->receipt`. */
int erase_advance(struct connection *connection, const struct receipt_file *file, unsigned flags,
                  struct receipt_call *call, struct ops_error *error);
/* Returns true if the receipt's collection was dropped; false for NULL or a node's receipt. */
bool receipt_collection_is_dropped(const struct kho_receipt *receipt);

#endif
