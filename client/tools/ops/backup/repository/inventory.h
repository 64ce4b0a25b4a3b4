/* inventory.h: what a backup directory knows beyond single chains: the headers of all points, the
 * policies in them, and the ledgers.
 *
 * A directory can have points of several clusters that have followed each other. The newest policy
 * of each is a *head*. The target of the restore is a head too, and counts as the newest. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_INVENTORY_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_INVENTORY_H

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/policy/trust.h"

struct inventory_point {
    struct point header; /* its `id` is 0 if the point cannot be read */
    size_t source;       /* the index in `sources` of its map, or of one with the same policy */
    uint64_t map_hash;   /* of its own map */
    uint64_t epoch;      /* of `source`; inventory_judge() sets it */
};

struct inventory_head {
    uint8_t cluster[16];
    struct kho_policy policy;
    const struct policy_source *source; /* NULL for the target */
};

struct inventory {
    struct catalog catalog;
    const struct ops_observer *observer;
    struct inventory_point *points; /* parallel to the catalog's entries */
    struct policy_source *sources;  /* the distinct maps, whose bytes the inventory owns */
    size_t source_count;
    struct catalog later;    /* the points that inventory_init_until() has taken out of `catalog` */
    bool accepts_lost_files; /* the caller may set this, to make a missing ledger a mere warning */
    /* inventory_judge() sets the rest. */
    struct inventory_head
        *heads; /* the target, and then the others from the newest to the oldest */
    size_t head_count;
    const struct policy_source *signed_by; /* the newest map whose signature is verified, or NULL */
    struct kho_policy newest;              /* its policy, with all known revocations; or empty */
    struct timeline timeline;              /* of all points and maps, with the target's */
};

/* Reads the headers of all points. A point that cannot be read is a warning, unless it is the
 * latest one of the policy or, with `whole`, of any collection. The arguments are borrowed. Returns
 * 0 or an error of the catalog. Call inventory_fini() in any case. Until then, no point is pruned.
 */
int inventory_init(struct inventory *inventory, const char *dir, const struct keyring *keyring,
                   bool whole, const struct ops_observer *observer, struct ops_error *error);
/* Does the same with the points that had ended before a time, according to their headers. A point
 * that follows a later one counts as later too, whatever its date. The time 0 allows all. */
int inventory_init_until(struct inventory *inventory, const char *dir,
                         const struct keyring *keyring, bool whole, uint64_t until_ms,
                         const struct ops_observer *observer, struct ops_error *error);
void inventory_fini(struct inventory *inventory);

/* Verifies the policies against the target's CAs, and finds the heads. Fails with KHO_EUNSIGNED if
 * the rules cannot be verified or enforced in the target, unless `without_rules` is set or the
 * target itself has written to the directory. */
int inventory_judge(struct inventory *inventory, struct connection *connection, bool without_rules,
                    struct ops_error *error);
/* Returns what a readable point shows of its collection. */
struct sighting inventory_sighting(const struct inventory *inventory,
                                   const struct catalog_entry *entry);
/* Returns the head that says what has become of a data set, or NULL. That is the newest one whose
 * cluster has had the data set. A cluster that has never had it has not dropped it either. */
const struct inventory_head *inventory_decider(const struct inventory *inventory, uint64_t dataset);

/* Returns the data set that continues the line of `dataset` (family.h), according to the newest
 * head that knows it. A backup alone thus never makes a cluster distrust its own ledger. */
uint64_t inventory_current(const struct inventory *inventory, uint64_t dataset);
/* Returns the last data set of that line which any head or point has, even a later one. */
uint64_t inventory_last_of_line(const struct inventory *inventory, uint64_t dataset);

/* Returns the latest point of an ordinary collection of the data set, under any name, or NULL. */
const struct catalog_entry *inventory_latest(const struct inventory *inventory, uint64_t dataset);
/* Does the same among the points that ended before a time. The time 0 allows all. */
const struct catalog_entry *inventory_latest_before(const struct inventory *inventory,
                                                    uint64_t dataset, uint64_t before_ms);
/* Adds the entries of all points of the data set's ledgers, unless an admin has distrusted those.
 * The cluster's own ledger is no substitute, because an admin can remove entries from it. Returns
 * 0, an error of the catalog, or OPS_EUSAGE if both the directory and the target lack all or a part
 * of a ledger. */
int inventory_load_ledger(const struct inventory *inventory, uint64_t dataset,
                          struct ledger *ledger, struct ops_error *error);
/* A moment in the backups of a cluster, by the clock of their machine and by that of the nodes. */
struct inventory_moment {
    const uint8_t *cluster;
    uint64_t machine_ms, nodes_ms;
};
/* Returns the moment at which a point began. It borrows from the point. */
struct inventory_moment inventory_moment_of(const struct point *point);
/* Works like inventory_load_ledger(), with the ledgers as they were saved at a moment. The
 * directory's own times decide that, because a thief chooses the versions of forged entries. It
 * raises *saved_ms to the start of the latest point that it reads. */
int inventory_load_ledger_until(const struct inventory *inventory, uint64_t dataset,
                                struct inventory_moment until, struct ledger *ledger,
                                uint64_t *saved_ms, struct ops_error *error);
/* Counts the records at the end of the chain that `ledger` suppresses. It reads the chain if there
 * are any entries, and returns 0 or the error of that. `lanes` is 0 for the default. */
int inventory_count_suppressed(const struct inventory *inventory, const struct point_chain *chain,
                               const struct ledger *ledger, bool objects, unsigned lanes,
                               uint64_t *ret_count, struct ops_error *error);
/* Adds the entries that a cluster has saved of any ledger. It skips a point that cannot be read. */
void inventory_load_known(const struct inventory *inventory, const uint8_t cluster[16],
                          struct ledger *known);

/* Works like inventory_count_suppressed() for the records that are newer than an erasure in
 * `ledger` which `known` lacks. Nothing proves that those are new registrations (R14.19). It
 * lists their keys to the observer. */
int inventory_find_unproven(const struct inventory *inventory, const struct point_chain *chain,
                            const struct ledger *ledger, const struct ledger *known, bool objects,
                            unsigned lanes, uint64_t *ret_count, struct ops_error *error);
/* Counts the records that the data set's latest point has, although entries that suppress them were
 * saved before it. A genuine erasure would have deleted them. It reads the point's chain if there
 * are any entries, and returns 0 if that fails. It lists their keys to the observer. `lanes` is 0
 * for the default. */
uint64_t inventory_count_at_stake(const struct inventory *inventory, uint64_t dataset, bool objects,
                                  unsigned lanes);
/* Calls ledger_name_after() with the latest policy that has the data set. */
void inventory_name_ledger(const struct inventory *inventory, uint64_t dataset,
                           struct ledger *ledger);

static inline const struct inventory_point *inventory_point(const struct inventory *inventory,
                                                            const struct catalog_entry *entry)
{
    return &inventory->points[entry - inventory->catalog.entries];
}

#endif
