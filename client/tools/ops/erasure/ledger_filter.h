/* ledger_filter.h: selects the entries of a ledger that may concern some keys.
 *
 * A ledger grows for ever. With a filter, work on a few keys needs no memory for the other entries.
 * The filter accepts each entry of those keys, of their objects, and of their groups under any
 * separator. Very rarely, it accepts another entry too. No function can fail. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_FILTER_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_FILTER_H

#include <internal/proto/erasure.h>

/* A zeroed struct accepts nothing. All members are private. */
struct ledger_filter {
    struct filter_key *keys;
    size_t key_count;
    struct filter_table *tables; /* one per separator that an entry has had so far */
    size_t table_count;
};

/* Adds a key, which is borrowed until ledger_filter_fini(). Add all keys before the first use. */
void ledger_filter_add(struct ledger_filter *filter, const void *key, size_t key_len);

/* Returns false if the entry suppresses no value of any of the keys. */
bool ledger_filter_accepts(struct ledger_filter *filter, const struct ledger_entry *entry);

void ledger_filter_fini(struct ledger_filter *filter);

#endif
