/* repair.h: compares the replicas of a cluster, and repairs them. admin.h includes this header.
 *
 * These calls take a client that kho_open created, and the rules at the top of kho.h apply to them.
 */
#ifndef KHO_INTERNAL_API_REPAIR_H
#define KHO_INTERNAL_API_REPAIR_H

#include <kho/kho.h>

/* --- Verification ----------------------------------------------------------------------------- */

/* The partition in which a collection has the most records, or the most bytes. */
struct kho_largest_partition {
    uint32_t partition;
    uint64_t amount;
};

/* The result of comparing all replicas of one collection, partition by partition. */
struct kho_verify_result {
    const char *collection;
    uint64_t records;    /* the sum, over all partitions, of the largest count among the replicas */
    uint64_t bytes;      /* what counts towards a quota, so not the tombstones */
    uint64_t copies;     /* the records of all reachable replicas together */
    uint32_t partitions; /* partitions that hold records */
    uint32_t partitions_differing;
    uint32_t partitions_unreached; /* partitions with a replica that could not be queried */
    uint32_t partitions_damaged;   /* partitions with a replica that has a damage marker */
    struct kho_largest_partition most_records, most_bytes;
};
typedef void (*kho_verify_cb)(struct kho *client, int status,
                              const struct kho_verify_result *results, size_t count, void *arg);
/* Compares the replicas' digests of `collection`, or of all collections if it is NULL, and changes
 * nothing. The callback receives one result per collection. Differences and unreachable replicas
 * are counted in the results. An unknown name gives KHO_ENOCOLLECTION. */
KHO_API int kho_verify(struct kho *client, const char *collection, uint32_t deadline_ms,
                       kho_verify_cb cb, void *arg);

/* What a deep verification found in one collection on one node. */
struct kho_replica_check {
    char collection[65];
    char node[33];
    int status;       /* 0 if all records were checked, or the reason why they were not */
    uint64_t records; /* records that were checked, including tombstones and corrupt ones */
    uint64_t bytes;   /* the uncompressed size of the checked records, except corrupt ones */
    /* Records that the node cannot read. It has set a damage marker; kho_repair restores them. */
    uint64_t records_damaged;
    /* Records that the node considers intact, but that do not match their content hashes or keys.
     * kho_repair cannot find them. The node must be replaced. */
    uint64_t records_mismatched;
};

#define KHO_VALUE_CONFLICTS_MAX 100 /* the most conflicts that one result describes */

/* A key for which two replicas have different records under one version. */
struct kho_value_conflict {
    char collection[65];
    uint8_t key[KHO_KEY_MAX];
    size_t key_len;
    struct kho_version version; /* the version that a get from nodes[0] would report */
    char nodes[2][33];
};
struct kho_verify_deep_result {
    uint64_t records, bytes; /* the data checked so far, counted once per replica */
    /* Set in the final result: one entry per node and collection, valid during the callback. */
    const struct kho_replica_check *checks;
    size_t check_count;
    uint64_t conflicts_found;
    const struct kho_value_conflict *conflicts; /* likewise set at the end: the first conflicts */
    size_t conflict_count;
};
typedef void (*kho_verify_deep_cb)(struct kho *client, int status,
                                   const struct kho_verify_deep_result *result, int done,
                                   void *arg);
struct kho_verify_deep_options {
    const char *collection; /* NULL for all collections */
    /* The maximum total read rate. 0 selects 64 MiB per second; see also KHO_RATE_UNLIMITED. */
    uint64_t bytes_per_second;
};
/* Reads every live record from the disk of every replica. The nodes check the blocks' checksums,
 * and the client checks the content hashes. A record that is written or rebalanced meanwhile may be
 * missed. `options` is copied; NULL is allowed.
 *
 * The client also compares the replicas' records that have the same version. It finds the conflicts
 * that only a faulty or malicious writer can store: different values, expiry times or lineages.
 * Gets of such a key return either record, and neither kho_verify nor kho_repair notices it. A put
 * or a delete of the key ends the conflict. Missing or older records are found by kho_verify.
 *
 * Once the client has a map, the call has no deadline; use ret_call and kho_cancel to stop it. `cb`
 * runs with `done` 0 up to twice per second. It runs once with `done` 1 and the status 0,
 * KHO_ENOCOLLECTION, KHO_ECANCELED (the result is then partial) or -ENOMEM. Corruption, conflicts
 * and unreachable nodes are results, not errors. */
KHO_API int kho_verify_deep(struct kho *client, const struct kho_verify_deep_options *options,
                            kho_verify_deep_cb cb, void *arg, kho_call_id *ret_call);

/* --- Repair ----------------------------------------------------------------------------------- */

/* A partition of a collection that may have lost acknowledged writes, because too many of its
 * replicas are damaged or were reinitialised. */
struct kho_loss {
    char collection[65];
    uint32_t partition;
    unsigned replicas;
    unsigned replicas_damaged;
    uint64_t records; /* records that are still known and will be kept */
    /* Records whose newest value no replica can supply. `records` does not count them. */
    uint64_t records_lost;
    /* The oldest and newest version among the lost records. */
    struct kho_version lost_first, lost_last;
};

/* The progress and result of a repair. */
struct kho_repair_result {
    uint32_t partitions; /* partitions to examine */
    uint32_t partitions_done;
    uint32_t partitions_differing;
    uint64_t records_compared;
    uint64_t records_copied;
    uint64_t bytes_copied;
    uint64_t records_lost; /* records whose newest value no replica could supply */
    /* Versions that were never acknowledged and whose value no replica has. The repair discarded
     * them in favour of the previous version. */
    uint64_t records_discarded;
    uint64_t markers_found; /* partitions with a damage marker, counted once per replica */
    uint64_t markers_cleared;
    uint64_t nodes_unreached;
    uint64_t epoch;
    uint32_t partitions_rebalancing; /* partitions that are still rebalancing */
    uint32_t partitions_rebalanced;  /* rebalancing partitions that are fully copied */
    uint64_t rebalances_finished;    /* rebalancing rounds that this repair completed */
    /* Set in the final result: the partitions that had too few intact replicas to be repaired. The
     * array is valid during the callback. */
    const struct kho_loss *losses;
    size_t loss_count;
    /* Set with accept_loss. markers_accepted counts the damage markers that were cleared only
     * because the caller accepted the loss. records_accepted counts, once per replica, the
     * discarded versions that may have been acknowledged. */
    uint64_t markers_accepted;
    uint64_t records_accepted;
    uint64_t tombstones_purged;  /* tombstones that were old enough to be removed (R7) */
    uint64_t records_backfilled; /* copied records that were transferred in whole blocks */
};
typedef void (*kho_repair_cb)(struct kho *client, int status,
                              const struct kho_repair_result *result, int done, void *arg);
/* A value of bytes_per_second: copy as fast as the nodes and disks allow. */
#define KHO_RATE_UNLIMITED UINT64_MAX
#define KHO_RATE_DEFAULT   (64u << 20)
/* The bytes per second that a shard reserves for restoring redundancy, and for a planned move. */
#define KHO_RATE_RESTORE (4u << 20)
#define KHO_RATE_MOVE    (1u << 20)
struct kho_repair_options {
    const char *collection; /* NULL for all collections */
    /* The maximum copy rate; 0 selects KHO_RATE_DEFAULT. On a shard that serves applications, the
     * repair works two thirds of the time to restore redundancy, and a quarter for a planned move.
     * It takes more if it would otherwise stay below the reserved rate. KHO_RATE_UNLIMITED turns
     * all throttling off. */
    uint64_t bytes_per_second;
    /* For continuous repair under load. A write that is still in flight to its last replica causes
     * a brief difference that needs no repair. If settle_ms is not 0, a partition is repaired only
     * if it differs in four comparisons that are settle_ms apart. If it is 0, one comparison is
     * enough. */
    uint32_t settle_ms;
    /* If so many replicas are damaged that acknowledged records may be lost, a repair normally ends
     * with KHO_EOVERLAP or KHO_EDAMAGED. If accept_loss is set, it continues instead. The data that
     * remains on the replicas becomes authoritative, so an older value may replace a lost one. This
     * applies only to partitions whose replicas all respond. The feed cursors of an affected
     * collection become invalid (KHO_ECURSOR). A rolled-back node is salvaged if a partition needs
     * it.
     *
     * Accepting a loss cannot be undone. First run a repair without this option, show its `losses`
     * to an operator, and get confirmation. The nodes log the decision. */
    int accept_loss;
    uint64_t keep_deletes_since_ms; /* if not 0, no tombstone from this time on is purged */
};
/* How often repairs advance the witnesses, with which a rolled-back node is detected (R16). */
#define KHO_WITNESS_INTERVAL_MS 3600000u
/* Makes the replicas equal. `options` is copied; NULL repairs all collections at the default rate.
 * The repair pushes the map to nodes that are behind, raises the epoch if there are damage markers,
 * compares the replicas, copies the differences, and clears the markers (R2). It has no deadline;
 * use ret_call and kho_cancel to stop it.
 *
 * A repair of all collections also completes the rebalancing round that kho_node_change began. It
 * copies the affected partitions to their new replicas. When a majority of the new replicas has all
 * records, it commits a map without the previous placement (R5). If it found all replicas equal, it
 * also purges old tombstones, which raises the epoch twice (R7).
 *
 * Every repair advances the witnesses in the map if they are older than KHO_WITNESS_INTERVAL_MS, or
 * if a node has failed or returned since. That also raises the epoch twice.
 *
 * If there is work to do, `cb` runs with `done` 0 about twice per second. It runs once with `done`
 * 1 and one of these statuses, or with the error that stopped the repair:
 * - 0: the repair is complete.
 * - KHO_EUNAVAILABLE: a replica was unreachable; everything else was repaired.
 * - KHO_ENODEBUSY: the compaction of a replica has not made room for the copies in time (R4).
 * - KHO_EOVERLAP: too many replicas of one partition have damage markers or were rolled back.
 * - KHO_EROLLEDBACK: a node was rolled back. The others have its records, so reinitialise it.
 * - KHO_EDAMAGED: records are lost; see records_lost.
 * - KHO_EREBALANCING: the round is incomplete, because a new replica still lacks records. */
KHO_API int kho_repair(struct kho *client, const struct kho_repair_options *options,
                       kho_repair_cb cb, void *arg, kho_call_id *ret_call);

/* --- The repair lease ------------------------------------------------------------------------- */

/* The repair lease selects one of several repair daemons to do the work. Concurrent repairs are
 * safe, but wasteful. KHO_LEASE_NAME is the maximum length of a holder's name in bytes. */
#define KHO_LEASE_NAME 40
struct kho_lease {
    int held;         /* 1 if this client holds the lease */
    uint32_t left_ms; /* the time until the lease expires unless it is renewed; at most 60 s */
    const char *name; /* the name that the holder gave; valid during the callback */
};
typedef void (*kho_lease_cb)(struct kho *client, int status, const struct kho_lease *lease,
                             void *arg);
/* Acquires or renews the repair lease for ttl_ms, unless another client holds it. A ttl_ms of 0
 * releases it. `name` identifies the holder to operators. It may be NULL, and is truncated to 40
 * bytes.
 *
 * The lease is advisory. It is kept in the memory of the authority node, or of the next node in the
 * map that responds. Two clients that reach different nodes may therefore both hold it. Ends with
 * 0 or KHO_EUNAVAILABLE (no node responds). */
KHO_API int kho_lease(struct kho *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                      kho_lease_cb cb, void *arg);

#endif
