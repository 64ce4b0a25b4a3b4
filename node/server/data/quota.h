/* quota.h: refuses the puts of a collection that has used up its quota. */
#ifndef KHO_NODE_SERVER_DATA_QUOTA_H
#define KHO_NODE_SERVER_DATA_QUOTA_H

#include "node/rpc/access.h"

/* Returns 0 or KHO_EQUOTA for an ordinary put or delete (not a copy, not attested). `policy` is
 * that of the entry's collection, which has a quota. The entry must have its partition and its
 * hash. */
int quota_check(struct server *server, const struct access_policy *policy,
                const struct store_entry *entry);
/* Sets the statistics quota_percent and quota_collection, which must be 0. */
void quota_stats(struct server *server, uint64_t *stats);
/* Replaces quota_check() for the delete of a service that may erase, even without a quota. */
int quota_check_erasure(struct server *server, const struct store_entry *entry);
/* Returns true if a report in kho.health or kho.mirror may use the reserves of a full shard (R4).
 */
bool quota_allows_report(const struct server *server, uint32_t collection);
/* The same for a write with `for_hold` in its policy. */
bool quota_allows_hold(const struct server *server, uint32_t collection);

/* What quota_check_ledger() needs of the map, kept for a batch of writes. It starts zeroed. */
struct ledger_survey {
    bool done;
    uint64_t bytes;         /* the size of all ledgers on this shard */
    uint64_t separators[4]; /* bit i is set if some collection has the separator i */
};
/* Checks a service's entry for the ledger `collection`. Returns 0, KHO_EQUOTA, or KHO_EDENIED if no
 * collection has the entry's separator. Each separator costs a restore one hash per record. */
int quota_check_ledger(struct server *server, struct ledger_survey *survey, uint32_t collection,
                       uint16_t separator);

#endif
