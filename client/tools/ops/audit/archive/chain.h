/* chain.h: judges whether a block continues a shard's chain, and describes what is wrong with it.
 * The collector and the verification use the same rules. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_CHAIN_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_CHAIN_H

#include "client/tools/ops/audit/archive/maps.h"
#include "client/tools/ops/base/text.h"

/* A block with flaws, or a log that was never collected. The archive may lack entries of its shard
 * from `from_ms` to `until_ms`. */
struct gap {
    char node[KHO_PRINCIPAL_NAME_MAX + 1];
    uint16_t shard, flaws;
    bool uncollected; /* the node left before any block was collected; `sequence` is 0 */
    bool elsewhere;   /* another site may have served (sites.h); only the times are set */
    uint64_t expected, sequence;
    uint64_t from_ms, until_ms;
};

struct gap_text {
    char text[320];
};

/* Sets the item's `hash`, and sets its `flaws` to FLAW_FORGED or 0. The caller has set
 * `incarnation`, `shard`, `block` and `header`. `next` is the following item of the same volume, or
 * NULL. Unless that has FLAW_FORGED, the caller must establish that it is authentic. Returns 0 or
 * -ENOMEM. */
int item_authenticate(const struct crypto *crypto, const struct kho_id *cluster,
                      const struct maps *maps, struct item *item, const struct item *next);
/* Checks an item against the chain, and makes it the chain's last block even if it has flaws. It
 * follows item_authenticate(), and sets the rest of the item. */
void chain_extend(struct chain *chain, struct item *item);

/* Returns how many blocks have ever broken a chain, including those that have expired. */
uint64_t archive_breaks(const struct checkpoint *head);
/* Describes the flaws of an archived block as a gap. `head` supplies the node's name. */
struct gap gap_of(const struct checkpoint *head, const struct item *item);
/* Returns true if the node has left the cluster, and the archive has no block of this chain. */
static inline bool chain_is_uncollected(const struct chain *chain)
{
    return chain->departed && chain->sequence == 0;
}
/* If the chain is uncollected, stores its gap in *ret_gap and returns true. Returns false for any
 * other chain, and if the gap ended before the last expired volume did. */
bool gap_of_chain(const struct checkpoint *head, const struct chain *chain, struct gap *ret_gap);
/* Returns the stable name of the gap's most serious flaw, such as "hole". */
const char *gap_kind(const struct gap *gap);
/* Returns a sentence that names the gap's node, shard, block and most serious flaw. */
const char *gap_describe(const struct gap *gap, struct gap_text *text);

/* Formats a time of an archive in UTC: "2026-01-31 12:00:00". */
const char *utc_text(uint64_t time_ms, struct small_text *text);

#endif
