/* guard.h: keeps a writer from reviving erased records (R14.11).
 *
 * An undo, a restore of keys and an import store old values under new versions, which no entry of
 * the ledger suppresses. They take these steps for each key:
 *
 *   1. guard_observe()    notes the version of the key's record or tombstone.
 *   2. guard_admit()      stores a placeholder if the key has neither, and then reads the ledger.
 *   3. guard_condition()  makes the write require that version.
 *
 * An erasure deletes its keys again after it has written its entries. So either step 2 sees the
 * entries, or the erasure deletes the value or fails its condition.
 *
 * Without a placeholder, the erasure of a group could not find a new key. A collection without a
 * separator needs none, because each erasure there names its keys.
 *
 * The functions that return a status block, and fill in `error` if they have one. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_GUARD_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_GUARD_H

#include "client/tools/ops/erasure/ledger_view.h"

struct guard {
    /* The caller sets these, which are borrowed, and zeroes the rest. The connection's map must be
     * at least as new as that of the observations. */
    struct connection *connection;
    const char *collection;
    struct ledger_view view; /* the caller gives it the entries from its backups */
};

/* The caller sets the first four members before step 2. If it skips step 1, the key must be new. */
struct guard_key {
    const void *key; /* borrowed */
    size_t key_len;
    struct kho_version saved; /* of the old value; if it is zero, every erasure counts */
    bool reserve;             /* it gets a placeholder if it needs one */

    enum { GUARD_UNCHECKED, GUARD_ADMITTED, GUARD_ERASED } verdict;

    /* Private state. */
    enum { GUARD_ABSENT, GUARD_PRESENT, GUARD_UNREADABLE } state;
    struct kho_version live;
};

/* Takes the result of a stat or a get. An unreadable key must not be written. */
void guard_observe(struct guard_key *key, const struct kho_result *live);
/* Gives each key its verdict. After a failure, none may be written. */
int guard_admit(struct guard *guard, struct guard_key *const *keys, size_t count,
                struct ops_error *error);
/* Sets the condition and the version of the write of an admitted key. */
void guard_condition(const struct guard_key *key, struct kho_item *item);

/* Reads the ledger, and marks the keys that are erased. It admits none. `count` may be 0. */
int guard_check(struct guard *guard, struct guard_key *const *keys, size_t count,
                struct ops_error *error);
/* Returns true if the value is known to be erased. It contacts no node, and allows no write. */
bool guard_knows_erased(struct guard *guard, const void *key, size_t key_len,
                        struct kho_version saved);
void guard_fini(struct guard *guard);

#endif
