/* store_internal.h: the definition of struct store, for the files that implement store.h. */
#ifndef KHO_NODE_STORE_STORE_INTERNAL_H
#define KHO_NODE_STORE_STORE_INTERNAL_H

#include "node/store/log/log.h"
#include "node/store/log/prealloc.h"
#include "node/store/maintenance/compaction.h"
#include "node/store/maintenance/recompaction.h"
#include "node/store/maintenance/room.h"
#include "node/store/maintenance/sampling.h"
#include "node/store/maintenance/scrub.h"
#include "node/store/read/reader.h"
#include "node/store/read/stream.h"
#include "node/store/recovery/recovery.h"
#include "node/store/state/contenders.h"
#include "node/store/state/map_install.h"
#include "node/store/state/promises.h"
#include "node/store/store.h"

/* An operation that waits for the manifest or the map to be durable, and afterwards its result. */
struct waiter {
    struct queue link;
    struct store_done done;
    uint64_t generation;
};

struct store {
    struct store_state shared;
    struct log log;
    struct reader reader;
    struct prealloc prealloc;
    struct recovery recovery;
    struct compaction compaction;
    struct recompaction recompaction;
    struct room room;
    struct sampling sampling;
    struct scrub scrub;
    struct stream stream;
    struct map_install map_install;
    struct atomic_file manifest_file;
    uint64_t writing_generation; /* generation of the manifest write in flight */
    /* After a key rotation, the first manifest generation that uses the new master key; else 0. */
    uint64_t current_key_generation;
    uint64_t held_sequence; /* set by store_hold_commit() */
    uint64_t manifest_retry_ns;
    uint64_t manifest_checkpoint_offset; /* the checkpoint's offset in the file being written */
    uint64_t checkpoint_due_ns;          /* when to write the checkpoint next, or UINT64_MAX */
    bool checkpoint_final;               /* the stopping shard has scheduled its last checkpoint */
    bool checkpoint_failing;             /* the last update in place failed, and that was logged */
    enum store_phase phase;
    bool recovered, closing;
    struct queue waiters;           /* struct waiter, still waiting */
    struct queue completed_waiters; /* struct waiter, ready for store_next_done() */
    struct queue reads;             /* struct store_read, ready for store_next_done() */
    struct op space_op;
    bool space_check_in_flight;
    uint64_t space_check_ns;                          /* time of the next disk space check */
    uint64_t space_checked_ns, space_checked_records; /* the last one, and log.records_accepted */
    uint64_t started_ns, recovery_ms;
    uint64_t durable_at_start;
    bool confirmed; /* since this start (R16.8) */
    /* The normal memory limit; the environment's limit is higher during recovery. */
    uint64_t memory_max;
    struct promises promises;
    struct contenders contenders;
    struct logical_clock clocks[LOGICAL_CLOCKS];
    bool lead_logged;           /* the warning that the version clock is ahead has been logged */
    uint64_t promises_retry_ns; /* when to retry allocating the promise table; 0 if none failed */
    struct {
        uint64_t durable, writing; /* the mark on disk, and the mark being written */
        int error;                 /* the error of the last manifest write, or 0 */
    } mark;                        /* the promise mark (store_promise.c) */
    uint64_t dated_ahead_until_ms; /* the statistic (store_promise.c) */
    struct {
        uint64_t check_ns; /* when store_erasure_step() next checks the schedule */
        bool overdue, strays_logged;
        struct store_boundary after_rollback; /* its generation is 0 unless it is being set */
    } erasure;                                /* the state of store_erase.c */
    struct op *close_ops;
    uint32_t close_count;
};

/* Schedules a write of the manifest, with the changes of this step, and delivers `done` when that
 * has ended. Returns 0, KHO_EREADONLY or -ENOMEM. */
int store_await_manifest(struct store *store, struct store_done done);
/* Queues a result for store_next_done(). */
static inline void store_complete_waiter(struct store *store, struct waiter *waiter, int status)
{
    waiter->done.status = status;
    queue_push(&store->completed_waiters, &waiter->link);
}
/* Confirms a shard that receives its first map, if that is the one which has added its node. */
void store_confirm_if_new(struct store *store, const struct map *map);
/* Converts an index entry to the form that a LIST response contains. */
struct wire_list_entry store_list_entry(uint32_t partition, const struct index_entry *entry);
/* Returns why the store takes no writes at all, KHO_ENOSPACE if its disk is exhausted (room.h),
 * KHO_EFULL if it has no memory for the put of a new key, or 0. */
int store_exhaustion_error(const struct store *store);
/* Returns how much the index can still grow. */
uint64_t store_index_room_bytes(const struct store *store);
/* Clears the memory_full statistic if new keys fit again and none has been refused for a minute. */
void store_memory_check(struct store *store, struct kho_now now);
/* Passes the index to the log and the reader, once it exists. */
void store_share_index(struct store *store);
/* Recovery loads tombstones from the log even if they were purged before the restart. This function
 * removes them from the index again, and finds those that may be purged next. The index must be
 * complete. */
void store_purge_after_recovery(struct store *store);
/* Prepares an encrypted shard for writing. Recovery must be complete. */
void store_encryption_start(struct store *store);
/* Adds the statistics of encryption to `stats`. */
void store_encryption_stats(const struct store *store, uint64_t *stats);
/* Raises every key's promise to manifest.promise_mark, which is above all earlier promises. */
void store_promises_restore(struct store *store, struct kho_now now);
/* Raises the logical clocks to follow fences and purges, and warns if they are far ahead. */
void store_clocks_update(struct store *store, struct kho_now now);
/* Allocates the full-size table of promises once the map has a collection, unless it exists. */
void store_promises_allocate(struct store *store, struct kho_now now);
/* Lowers manifest.promise_mark to just above the highest promise. The store must be stopping. */
void store_mark_lower(struct store *store);
/* Starts, paces and ends the recompactions for erasures. */
void store_erasure_step(struct store *store, struct kho_now now);
/* Ends a map installation. If `status` is 0, the new map becomes current. */
void store_finish_map_install(struct store *store, int status);

#endif
