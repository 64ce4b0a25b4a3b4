/* ledger_view.h: tells whether a data set's ledgers suppress a record, without loading them.
 *
 * A view uses this machine's index. It loads all entries into memory instead if the index fails, or
 * if they are few compared to the questions. It belongs to the thread of its connection. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_VIEW_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_VIEW_H

#include "client/tools/ops/erasure/ledger_index.h"

/* A zeroed struct knows no entry. */
struct ledger_view {
    /* The entries that have been found. The caller may add others, and set `proceed`. */
    struct ledger found;
    const struct ops_observer *observer; /* is warned if the index fails; NULL is allowed */
    bool lasting; /* a daemon sets this, so that many questions never make it load all entries */
    struct ledger_mark mark; /* the view covers all entries up to here */

    /* Private state. */
    struct ledger_index index;
    bool in_memory;
    uint64_t lookups;
};

/* Makes the view cover all entries that were acknowledged before the call. It blocks, and returns
 * like ledger_walk_since(). */
int ledger_view_update(struct ledger_view *view, struct connection *connection, uint64_t dataset,
                       struct ops_error *error);
/* Does the same before a question about each record of a collection. It loads all entries unless
 * they are too many. */
int ledger_view_update_for_bulk(struct ledger_view *view, struct connection *connection,
                                uint64_t dataset, struct ops_error *error);
/* Returns true if questions change nothing, so that several threads may ask at the same time. */
bool ledger_view_is_loaded(const struct ledger_view *view);
/* Works like ledger_erased_below(). It contacts no node. */
struct kho_version ledger_view_erased_below(struct ledger_view *view, const void *key,
                                            size_t key_len);
/* Works like ledger_suppresses(). It contacts no node, so a callback may call it. */
bool ledger_view_suppresses(struct ledger_view *view, const void *key, size_t key_len,
                            struct kho_version version);
/* Works like ledger_implies(), in the form of the member `is_known` of struct ledger. */
bool ledger_view_implies(void *view, const struct ledger_entry *entry);
/* Returns true if an answer since the last update may have missed an entry. The caller must then
 * update the view, and ask again. That happens at most once. */
bool ledger_view_has_failed(const struct ledger_view *view);
bool ledger_view_is_empty(const struct ledger_view *view);
/* Frees the view, and leaves it zeroed. */
void ledger_view_fini(struct ledger_view *view);

#endif
