/* repair_state.h: the state of a repair. The parts of a repair record their findings in it, and
 * only repair.c changes its phase. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_STATE_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_STATE_H

#include <internal/base/quantities.h>

#include "client/admin/repair/fence.h"
#include "client/admin/repair/throttle.h"
#include "client/admin/repair/watermarks.h"
#include "client/lib/base/quorum.h"
#include "client/lib/map/map_update.h"
#include "client/lib/reconcile/digests.h"
#include "client/lib/reconcile/reconcile.h"

#define REPAIR_UNITS 64u /* maximum number of partitions repaired at once */
/* Replaces REPAIR_UNITS while records may be large, because each record is buffered in full. */
#define REPAIR_UNITS_LARGE 16u
#define REPAIR_TIMEOUT_NS  (30000 * MS_NS)
/* Writes in flight make digests differ briefly. If the caller sets the option settle_ms, the
 * digests are therefore compared up to this many times. Only a difference that appears in every
 * comparison is repaired. */
#define REPAIR_DIFFS_MAX 4u

enum repair_phase {
    REPAIR_WAIT, /* waiting for a map, or pausing before a restart */
    REPAIR_PUSH,
    REPAIR_MARKERS,
    REPAIR_DIGESTS,
    REPAIR_STAMP,
    REPAIR_WITNESS,
    REPAIR_RAISE,
    REPAIR_WORK,
    REPAIR_BACKFILL,
    REPAIR_FENCE,
    REPAIR_CLEAR,
    REPAIR_SUSPENDED,
    REPAIR_RESUME,
    REPAIR_FINISH,
    REPAIR_CONFIRM,
    REPAIR_FIND,
    REPAIR_SURVEY,
    REPAIR_WATERMARK,
    REPAIR_PURGE,
    REPAIR_ENDED
};

/* A function that starts or continues the work of a phase returns an *outcome*. That is one of
 * these values, or an error for which repair_is_interruption() is true. */
enum { REPAIR_PENDING, REPAIR_DONE };

struct repair;

struct repair_marker {
    uint32_t shard;
    struct wire_marker reported;
};

/* The repair's state for one node. The array is in map order. */
struct repair_node {
    struct repair_marker *markers;
    uint32_t marker_count, marker_capacity;
    uint8_t *damaged; /* bitmap of the partitions that may have a damage marker */
    /* Bitmap of the partitions in which the node is proved to have every acknowledged record, so
     * that its markers there may be cleared. */
    uint8_t *proved;
    /* Bitmap of the partitions that are in `proved` only because an admin accepted data loss. */
    uint8_t *loss_accepted;
    /* The request that clears damage markers, and the position at which the next one begins. */
    struct request request;
    uint8_t *body;
    uint32_t clear_marker, clear_partition;
    struct throttle_shard shards[256]; /* as many as the map allows */
};

/* The request that tells one replica to discard versions whose value is lost (repair_loss.c). It
 * covers one page, which is one batch of listed keys. */
struct repair_discard {
    struct repair_unit *unit;
    struct request request;
    uint8_t *body;
};

/* A work unit: the state of one partition that is being repaired. */
struct repair_unit {
    struct repair *repair;
    bool active;
    struct queue link;         /* in repair->active_units, while the unit is active */
    struct throttle_step step; /* an active unit waits for the throttle unless this is running */
    uint64_t charged_bytes; /* the part of reconcile.copied_bytes that the throttle has counted */
    uint32_t partition;
    /* All replicas of the partition. The next three masks use the indices of this array. */
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint32_t replica_count;
    replica_mask_t marked; /* replicas that have a damage marker in the partition */
    /* The replicas in `marked` that have all records of the collections checked so far. */
    replica_mask_t proved;
    /* The replicas that are in `proved` only because an admin accepted data loss. */
    replica_mask_t loss_accepted;
    bool rebalancing; /* the partition is being rebalanced */
    /* The listings and digests so far show that the new placement has all records. */
    bool moved;
    /* The state of the current collection. The masks below use the indices of merge.nodes. */
    uint32_t collection; /* index in the map */
    /* The map already records a data loss in this collection, after the damage (repair_loss.c). */
    bool loss_recorded;
    replica_mask_t listed;  /* replicas that have returned every page of the listing so far */
    replica_mask_t damaged; /* replicas that reported a damage marker in some page */
    replica_mask_t suspects;
    replica_mask_t incomplete; /* replicas that still lack a record */
    replica_mask_t exhausted;  /* replicas that have had no room for a copy */
    uint32_t lost;
    struct version lost_first, lost_last; /* lowest and highest lost version in the collection */
    uint32_t lost_before;                 /* the value of `lost` when the collection was started */
    uint64_t records;                     /* number of records listed so far */
    bool bulk;                            /* some replica lacks most of the collection's records */
    /* The values of merge.from and `records` before the current page. */
    struct position page_from;
    uint64_t records_before;
    struct watermarks watermarks;
    struct merge merge;
    struct reconcile reconcile;
    struct reconcile_entry *entries;
    struct repair_discard discards[REPLICA_INDEXES_MAX];
    uint32_t discards_waiting;
};

struct confirmation;
struct purge_find;
struct repair_purge;
struct repair_backfill;
struct witness;

struct repair_marker_query { /* the query for the damage markers of one shard */
    struct request request;
    uint32_t node, shard;
    /* When the shard responded, and its last durable commit then. Its digests are queried later. */
    uint64_t responded_ns, durable;
};

struct repair {
    struct call call;
    enum repair_phase phase;
    request_end_fn request_end; /* the `end` of all requests, which only lib/rpc calls */
    bool all_collections;
    char collection_name[KHO_NAME_MAX + 1];
    uint64_t progress_ns;
    uint64_t map_deadline_ns; /* the repair fails if it has no map by this time */
    struct kho_repair_result result;

    /* The current pass. */
    uint32_t pass;
    uint32_t restarts;
    bool map_conflict; /* some node holds a different map with the same epoch */
    /* This pass has raised the epoch, and is now repeating its comparison. */
    bool epoch_raised;
    bool interrupted;       /* the previous pass was incomplete, so another one is needed */
    uint64_t copied_before; /* the number of copied records when the pass began */
    uint64_t discarded_before;
    uint64_t cleared_before;
    uint64_t purge_max;      /* the highest counter that the caller allows to be purged */
    bool accept_loss;        /* the admin accepts data loss */
    struct kho_loss *losses; /* the losses found in this pass */
    uint32_t loss_count, loss_capacity;
    /* The ids of the collections in which the repair accepts data loss. The repair's next map
     * update records that in their loss_epoch. */
    uint32_t lossy_collections[KHO_MAP_COLLECTIONS_MAX];
    uint32_t lossy_count;
    bool loss_unrecorded; /* this pass found a loss that the map must record first */
    /* A marker cannot be cleared, because too few replicas of its partition are undamaged to rule
     * out a loss (KHO_EOVERLAP). */
    bool too_many_damaged;
    /* The first error with which a node refused a copy or the clearing of a marker. */
    int refusal;
    int work_error;              /* the latest failure of a node or a request since WORK began */
    int update_error;            /* why the latest RAISE or FINISH phase failed, or 0 */
    bool finish_due;             /* a pass has ended, so the next comparison may lead to FINISH */
    bool rebalance_finished;     /* the previous pass finished a rebalance */
    uint64_t marker_epoch;       /* the highest epoch in which any current damage marker was set */
    uint64_t damaged_partitions; /* partitions that the markers cover, summed over all markers */
    uint32_t work_count;         /* number of partitions that need work */
    uint64_t placement_hash; /* proofs are valid only while repair_placement_hash() equals this */

    uint32_t node_count, partitions; /* the sizes of the arrays below, taken from the map */
    struct repair_node *nodes;
    int *skip_reasons;     /* per node: 0, or the reason why this pass skips it */
    uint8_t *needs_work;   /* bitmap of the partitions that need work */
    uint64_t settle_ns;    /* pause between comparisons; 0 means a single comparison */
    uint64_t next_diff_ns; /* when the next comparison is due, or CLIENT_NEVER */
    /* The number of comparisons so far in this pass. A difference counts only if its partition has
     * needed work in all of them. */
    uint32_t diff_count;
    uint8_t *moved; /* bitmap of the partitions whose new placement has all records (R5) */
    /* Bitmap of the partitions that have been copied to their new replicas. They are added to
     * `moved` once those replicas also have the old replicas' promises (R8). */
    uint8_t *unfenced;
    uint32_t *lost; /* per partition, the number of lost records */
    /* Per partition that needs work, the number of complete, reachable replicas. */
    uint8_t *copies;
    struct repair_backfill *backfill; /* NULL if no backfill is planned */
    uint8_t *backfilling; /* bitmap of the partitions that the planned backfill covers */
    uint8_t *backfilled;  /* bitmap of the partitions that have had a backfill */
    uint32_t backfill_count;
    /* A backfill normally covers only partitions that all have the same number of complete copies,
     * and this is that number. Partitions with more copies are less urgent, and are repaired after
     * the backfill. If the backfill mixes partitions with different numbers of copies, or none is
     * planned, this is REPLICA_INDEXES_MAX, so that no partition is postponed. */
    uint32_t backfill_copies;
    uint64_t digest_epoch;  /* the epoch in which the digests were collected */
    uint64_t proof_epoch;   /* no listing of this pass is from an earlier epoch */
    uint64_t resumed_epoch; /* the epoch in which the pass last began or resumed its work */
    enum repair_phase suspended_phase;
    uint64_t suspended_ns;
    struct map_push push;
    struct digest_set digest_set;
    struct fence fence;
    struct map_update change;
    struct repair_marker_query *marker_queries;
    uint32_t marker_query_count;
    uint32_t waiting;   /* requests in flight that repair_send() has sent */
    bool out_of_memory; /* a frame was not processed, so the end of its request ends the repair */
    struct throttle throttle;
    uint64_t resume_ns;  /* when work that waits for the throttle may continue, or CLIENT_NEVER */
    uint32_t busy_count; /* how often a node was too busy storing another map to accept ours */
    struct repair_unit *units;
    struct queue active_units; /* oldest first, which is the order of their urgency */
    uint32_t next_partition;
    /* Partitions with the fewest complete copies are repaired first. The repair is now starting the
     * partitions that have this many copies. */
    uint32_t next_copies;
    bool small_records; /* the most recently copied records were small */
    struct witness *witness;
    uint64_t next_witness_ns;   /* no periodic advance of the witnesses begins before this time */
    bool witness_tried;         /* in this pass */
    uint64_t first_compared_ns; /* when the first digests were requested, or 0 */
    struct confirmation *confirmations;
    uint32_t confirmation_count;
    struct purge_find *purge_find;
    struct repair_purge *purge;
    uint64_t purge_watermark; /* the highest counter to purge, or 0 */
    uint64_t purge_epoch;     /* the epoch in which the SURVEY phase (purge.c) ended */
};

static inline bool repair_bit(const uint8_t *bits, uint32_t i)
{
    return (bits[i / 8] >> (i % 8) & 1) != 0;
}
static inline void repair_bit_set(uint8_t *bits, uint32_t i)
{
    bits[i / 8] |= (uint8_t)(1u << (i % 8));
}
static inline void repair_bit_clear(uint8_t *bits, uint32_t i)
{
    bits[i / 8] &= (uint8_t)~(1u << (i % 8));
}

/* Frees the arrays that are sized by the map's node and partition counts. */
void repair_free_arrays(struct client *client, struct repair *repair);
/* Sizes them for the current map. Returns 0 or -ENOMEM. */
int repair_allocate_arrays(struct client *client, struct repair *repair);
/* Recomputes the totals in the result from the per-node and per-partition state. */
void repair_update_totals(const struct client *client, struct repair *repair);
/* Returns a hash of all that a repair's proofs and streams rely on in the map. A change that keeps
 * it is *unrelated* to them (R2). */
uint64_t repair_placement_hash(const struct client *client);
/* Returns the query to a shard that the latest MARKERS phase has covered. */
const struct repair_marker_query *repair_marker_query_of(const struct repair *repair, uint32_t node,
                                                         uint32_t shard);
/* Returns the status of a repair that makes no further pass. The totals must be current. */
int repair_final_status(const struct client *client, const struct repair *repair);
/* Sets the request's deadline, `end` and owner, and sends it. Returns 0 or -ENOMEM. */
int repair_send(struct client *client, struct repair *repair, struct request *request,
                uint32_t node, uint32_t shard, struct kho_now now);
/* Skips the node for the rest of the pass. `status` is the error with which it failed. */
void repair_exclude_node(struct repair *repair, uint32_t node, int status);
/* Records the error of a failed request, to report it if the repair ends with work left. */
void repair_note_error(struct repair *repair, int status);

/* Returns the outcome of a phase that is done once all its requests have ended. */
static inline int repair_await_requests(const struct repair *repair)
{
    return repair->waiting > 0 ? REPAIR_PENDING : REPAIR_DONE;
}

/* Returns true if the status concerns the whole repair, and not only the node that returned it. */
static inline bool repair_is_interruption(int status)
{
    return status == -ENOMEM || status == KHO_EDENIED || status == KHO_EEPOCHOLD;
}

/* Returns true if the partition is being rebalanced, and its new placement is not yet proved
 * complete. A repair of a single collection does not rebalance, so it always gets false. */
static inline bool repair_is_rebalancing(const struct client *client, const struct repair *repair,
                                         uint32_t partition)
{
    return repair->all_collections && map_is_rebalancing(&client->map, partition) &&
           !repair_bit(repair->moved, partition);
}

/* Returns true if the node has returned its digests and is still reachable. */
static inline bool repair_has_digests(const struct repair *repair, uint32_t node)
{
    return repair->skip_reasons[node] == 0 && repair->digest_set.nodes[node].status == 0;
}

#endif
