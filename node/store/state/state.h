/* state.h: the state that all modules of the store share: options, environment, manifest and
 * segment table, map, index, and the failure flags of R4.
 *
 * Every op of the store is queued with state_push_op(), which counts it as in flight.
 * store_completed() uncounts it and passes it to the module that `op.purpose` names. */
#ifndef KHO_NODE_STORE_STATE_STATE_H
#define KHO_NODE_STORE_STATE_STATE_H

#include <internal/proto/map.h>

#include "node/base/atomic_file.h"
#include "node/base/env.h"
#include "node/base/shard_options.h"
#include "node/store/format/footer.h"
#include "node/store/format/manifest.h"
#include "node/store/index/index.h"
#include "node/store/state/recent_writes.h"
#include "node/store/state/types.h"

enum store_purpose {
    PURPOSE_ATOMIC_FILE = 1, /* context: struct atomic_file */
    PURPOSE_PREALLOC,        /* context: struct prealloc */
    PURPOSE_COMMIT,          /* context: struct commit */
    PURPOSE_FOOTER,          /* context: struct log */
    PURPOSE_ZERO_AHEAD,      /* context: struct zero_ahead */
    PURPOSE_COLD,            /* context: struct cold */
    PURPOSE_FETCH,           /* a block read for the reader (block_fetch.h) */
    PURPOSE_RECOVER,
    PURPOSE_WINDOW, /* a sequential read of a segment (read_window.h) */
    PURPOSE_RECLAIM,
    PURPOSE_READAHEAD,   /* a read during recovery (readahead.h) */
    PURPOSE_FOOTER_LOAD, /* a footer read during recovery (footer_load.h) */
    PURPOSE_SPACE,
    PURPOSE_CLOSE
};

/* File handles: three fixed ones, then one per segment slot. */
enum {
    STORE_FILE_MANIFEST = FILE_HANDLES_AUDIT,
    STORE_FILE_MAP,
    STORE_FILE_STRAY,
    STORE_FILE_FIRST
};
static inline int32_t state_segment_file(uint32_t slot)
{
    return (int32_t)(STORE_FILE_FIRST + slot);
}

struct store_state {
    struct shard_options options;
    struct shard_env *env;
    struct manifest manifest;
    struct footer_builder
        pending_footer; /* records of the current segment that no footer covers yet */
    uint32_t ops_in_flight;
    bool read_only;              /* a write or sync failed; permanent (R4) */
    bool metadata_failed;        /* writing the manifest or map failed; neither is written again */
    bool manifest_dirty;         /* the manifest has changed since its last write began */
    uint64_t durable_generation; /* newest manifest generation written since startup */
    uint64_t disk_free;          /* free bytes at the last check; UINT64_MAX before the first */
    uint64_t disk_total;         /* the file system's size at the last check, or 0 */
    uint64_t disk_reclaimable;   /* what all its shards could free at that check (room.h) */
    uint64_t unwritten_bytes;    /* what the open segments can still take */
    bool compacts_scraps;        /* compaction is freeing thinly spread dead data (victim.h) */
    struct map map;              /* the current map; `bytes` is NULL if there is none */
    int self;                    /* this node's index in the map, or -1 */
    uint64_t epoch;              /* epoch of the current map, or 0 */
    /* Set if some partition's purge watermark is higher than the map's, which is unusual. Writes
     * are then checked against both watermarks. */
    bool watermark_above_map;
    bool rolled_back;          /* the manifest's stamp is below the map's witness (R16) */
    struct index *index;       /* created with the first map */
    struct recent recent;      /* the latest writes, for the feed */
    struct zstd_decoder *zstd; /* for block_unpack() */
    bool no_space;             /* the disk had no space for the next segment */
    bool no_space_logged;      /* `no_space` was logged; reset when a segment is created */
    bool space_is_outdated;    /* a segment has found no space since the last check of the disk */
    /* The time at which a new key was last refused for lack of memory; 0 if that was long ago. */
    uint64_t memory_full_ns;
    uint64_t damaged_values;
    uint64_t
        scanned_records; /* records examined by scans, which count as foreground load like reads */
    uint64_t running_compaction; /* the running compaction's serial number, or 0 */
    uint64_t spare_segment_id;   /* id of a reclaimed segment whose file is kept for reuse, or 0 */
    bool recycling_fails;        /* the file system cannot zero a file in place */
    /* The number of files that may hold records, although the manifest does not name them. */
    uint32_t stray_files;
    /* The rate that compaction needs to meet the deadline of an erasure, in bytes per second. */
    uint64_t erasure_rate;
};

/* Returns true if a file is kept for reuse, and the next segment may be made from it. */
static inline bool state_has_spare_file(const struct store_state *shared)
{
    return shared->spare_segment_id != 0 && !shared->recycling_fails &&
           manifest_may_recycle(&shared->manifest, shared->spare_segment_id);
}

/* Returns the free space that puts must leave. The option is only its minimum, because deletes that
 * are scattered over a large log need space in proportion to it (R4). */
static inline uint64_t state_reserve_bytes(const struct store_state *shared)
{
    enum { LOG_DIVISOR = 32 };
    const struct shard_options *options = &shared->options;
    uint64_t logs_bytes = options->segment_bytes * shared->manifest.listed * options->shard_count;
    if (options->reserve_bytes == 0 || KHO_MUTATION(reserve_ignores_log))
        return options->reserve_bytes;
    return kho_max(options->reserve_bytes, logs_bytes / LOG_DIVISOR);
}

/* Returns the free space that compaction tries to keep above the reserve: at least two segments.
 * All shards begin to compact together, and each may take a segment before it frees one. But space
 * that is kept free cannot hold dead data, so a cramped disk keeps only an eighth of its room. */
static inline uint64_t state_headroom_bytes(const struct store_state *shared)
{
    const struct shard_options *options = &shared->options;
    uint64_t available = shared->disk_free + shared->disk_reclaimable;
    uint64_t room = available - kho_min(state_reserve_bytes(shared), available);
    uint64_t shards = KHO_MUTATION(headroom_ignores_shards) ? 1 : options->shard_count;
    uint64_t wanted = (shards + 1) * options->segment_bytes;
    return kho_max(kho_min(wanted, room / 8), 2 * options->segment_bytes);
}

/* Returns true if so little space is free that compaction must free what it can. */
static inline bool state_disk_low(const struct store_state *shared)
{
    return shared->no_space ||
           shared->disk_free < state_reserve_bytes(shared) + state_headroom_bytes(shared);
}

/* Returns true if the disk has so much room that each shard can keep a cold segment open (cold.h),
 * and compaction can still reach its headroom. */
static inline bool state_disk_roomy(const struct store_state *shared)
{
    uint64_t cold_bytes = shared->options.shard_count * shared->options.segment_bytes;
    return shared->disk_free + shared->disk_reclaimable >=
               state_reserve_bytes(shared) + state_headroom_bytes(shared) + cold_bytes ||
           KHO_MUTATION(cold_segment_on_full_disk);
}

/* Returns the free space that a new segment needs, unless compaction waits for it (R4). It must
 * leave two segments for compaction's copies, and the audit log's eighth of the reserve. */
static inline uint64_t state_new_segment_bytes(const struct store_state *shared)
{
    const struct shard_options *options = &shared->options;
    uint64_t kept_bytes = 2 * options->segment_bytes + options->reserve_bytes / 8;
    return options->segment_bytes + kho_min(kept_bytes, options->reserve_bytes / 2);
}

/* Returns true if compaction has dead data to free, and will leave at least `bytes` of the disk
 * free. If a segment could not be created, that must also be enough for one. */
static inline bool state_compaction_will_free(const struct store_state *shared, uint64_t bytes)
{
    /* If the file system refused a segment despite ample free space, it has a quota or the like.
     * The other shards then see no reason to compact. */
    if (shared->no_space && !shared->space_is_outdated &&
        shared->disk_free >= state_reserve_bytes(shared) + state_headroom_bytes(shared))
        return false;

    uint64_t needed = kho_max(bytes, shared->no_space ? state_new_segment_bytes(shared) : 0);
    return shared->disk_reclaimable > 0 &&
           (shared->disk_free + shared->disk_reclaimable >= needed ||
            KHO_MUTATION(full_disk_defers_puts));
}

/* Returns true if the disk has no room for puts, even once compaction has freed the dead data that
 * is normally worth it. */
static inline bool state_room_is_used_up(const struct store_state *shared)
{
    uint64_t reserve_bytes = state_reserve_bytes(shared);
    return (shared->no_space || shared->disk_free < reserve_bytes) &&
           !state_compaction_will_free(shared, reserve_bytes);
}

/* Returns the memory limit for accepting new keys. The rest is kept for what must go on working
 * when the index is full: maps, damage markers, reads and connections. The cache is shrunk before a
 * key is refused. */
static inline uint64_t state_memory_for_keys(const struct shard_env *env)
{
    return env->memory_max - env->memory_max / 16;
}

/* Returns the alignment for large I/O buffers. They start on a page boundary, because otherwise the
 * kernel splits their requests in the middle of a page. */
static inline uint32_t state_buffer_alignment(const struct store_state *shared)
{
    return (uint32_t)kho_max(shared->options.alignment, SEGMENT_PAGE);
}

static inline void state_push_op(struct store_state *shared, struct op *op, enum op_kind kind,
                                 enum store_purpose purpose, void *context)
{
    op->kind = (uint8_t)kind;
    op->owner = OP_OWNER_STORE;
    op->purpose = (uint8_t)purpose;
    op->context = context;
    op->result = 0;
    shared->ops_in_flight++;
    env_push_op(shared->env, op);
}

/* Initialises an atomic file writer so that it queues its ops with state_push_op(). */
void state_atomic_file_init(struct store_state *shared, struct atomic_file *writer,
                            enum file_kind kind, int32_t file);

/* Copies and decodes a map without making it current. Returns 0, -ENOMEM or an error of
 * map_decode(). The caller must pass *ret_map to state_map_adopt() or
 * state_map_release(). */
int state_map_copy(struct store_state *shared, const uint8_t *bytes, size_t length,
                   struct map *ret_map);
void state_map_release(struct store_state *shared, const struct map *map);
/* Prepares the store for its first map: creates the index, sizes the manifest's per-partition data,
 * and sets the cluster id. Returns 0 or -ENOMEM. */
int state_prepare_first_map(struct store_state *shared, const struct map *map);
/* Undoes state_prepare_first_map() if the manifest was written but writing the map file failed. No
 * record was accepted under that map, and the next map may belong to another cluster. */
void state_undo_first_map(struct store_state *shared);
/* Makes a copied map the current one. The index must exist. */
void state_map_adopt(struct store_state *shared, const struct map *map);
/* If the map contains a readmission of this node that was not handled yet, opens a marker of the
 * kind "wiped" in all of the node's partitions. Returns 0 or -ENOMEM. */
int state_handle_readmission(struct store_state *shared, const struct map *map, struct kho_now now);
/* If the new `map` changes the compression of an existing collection, marks all segments for
 * repacking (usage.h). */
void state_handle_compression(struct store_state *shared, const struct map *map);
/* Increments the erasure generation if the map gives this shard a new partition since
 * erasure.gained_epoch. The manifest must be durable before the shard serves that map (R14). */
void state_handle_new_partitions(struct store_state *shared, const struct map *map);
/* Returns true if the current erasure generation is durable. Until it is, the store must not accept
 * a version that it would have refused before the generation was raised. */
static inline bool state_erasure_generation_durable(const struct store_state *shared)
{
    return shared->durable_generation >= shared->manifest.erasure.raised_in ||
           KHO_MUTATION(stored_before_generation);
}
/* Returns true if the partition belongs to this shard and this node is one of its replicas. A node
 * that is not in the map at all counts as a replica of every partition. */
bool state_holds_partition(const struct store_state *shared, const struct map *map,
                           uint32_t partition);
/* The result of state_replica_since() for a node that is not a replica. */
#define STATE_NOT_REPLICA UINT64_MAX
/* Returns the epoch since which this node has been a replica of the partition, in the old or the
 * new placement. Returns STATE_NOT_REPLICA if it is not a replica, so that any data it has there is
 * obsolete. Returns 0 if the node is not in the map. */
uint64_t state_replica_since(const struct store_state *shared, const struct map *map,
                             uint32_t partition);
/* Returns true if the map has this collection, and its name is reserved for kho itself. A
 * collection in the trash counts with its former name. */
bool state_collection_is_reserved(const struct map *map, uint32_t id);
/* Returns the partition of a record, and stores the hash of its key (proto/key.h). */
uint32_t state_locate(const struct store_state *shared, const struct record *record,
                      struct key_hash *ret_hash);
/* Opens a damage marker in all partitions that the shard holds under `map`. *ret_id is the marker's
 * id, or 0 if the shard holds no partition. Returns 0 or -ENOMEM. */
int state_mark_all_partitions(struct store_state *shared, const struct map *map, uint8_t kind,
                              struct kho_now now, uint64_t *ret_id);

/* Makes the shard read-only and logs the cause (R4). `what` describes the failed operation.
 * `segment` is the id of the segment that it concerned, or 0 for another file. */
void state_fail_read_only(struct store_state *shared, const char *what, uint64_t segment,
                          uint64_t offset, int error);

#endif
