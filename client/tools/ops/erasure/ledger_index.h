/* ledger_index.h: a copy of a data set's ledgers on this machine's disk, in which single entries
 * can be found. The nodes cannot do that, because an entry's key includes its version.
 *
 * The index is a cache that all processes of a user share, and that may be deleted at any time. It
 * is in the directory "kho" of $CACHE_DIRECTORY, which systemd sets, $XDG_CACHE_HOME or ~/.cache.
 *
 * A function that meets damage or any other problem with the file sets `failed`. The index then
 * finds nothing, and must be closed. */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_INDEX_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_LEDGER_INDEX_H

#include "client/tools/ops/erasure/ledger.h"

/* A zeroed struct is closed. */
struct ledger_index {
    bool failed;
    struct ledger_mark mark; /* it has all entries up to here */
    struct ledger_index_summary {
        uint64_t until_ms, count;
        uint64_t salt;   /* of the rows' ids */
        uint64_t newest; /* the highest counter */
        uint64_t separator_count;
        uint16_t separators[260]; /* the distinct ones, of at most 258 */
    } summary;

    /* Private state. */
    char *path;
    uint64_t identity; /* of the ledgers for which the file was opened */
    struct sqlite3 *db;
    struct sqlite3_stmt *select, *replace;
    bool busy; /* it has failed because of another process's lock */
};

/* Creates the cache's directory, and returns its path for the caller to free. Returns NULL if there
 * is no place that other users can neither read nor replace. */
char *ledger_cache_directory(void);
/* Opens or creates the index of the ledgers in the client's map, and adds the entries that it
 * lacks. `owner` supplies its `proceed`. Returns like ledger_walk_since(). */
int ledger_index_update(struct ledger_index *index, const struct ledger *owner,
                        struct connection *connection, uint64_t dataset, struct ops_error *error);
/* Adds the entries of a key, of its group and of its object to `ledger`. */
void ledger_index_fetch(struct ledger_index *index, const void *key, size_t key_len,
                        struct ledger *ledger);
/* Returns true if the index has the entry, or one with a higher version for its key or group. */
bool ledger_index_implies(struct ledger_index *index, const struct ledger_entry *entry);
/* Closes the index. It removes a file that has failed, so that its next user rebuilds it, unless
 * the cause was another process's lock. */
void ledger_index_close(struct ledger_index *index);

#endif
