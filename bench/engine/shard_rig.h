/* shard_rig.h: runs the store of a shard on the node's real io_uring and disk driver, without
 * sockets. The benchmark takes the role of the connections in each event-loop step:
 *
 *   shard_rig_step_begin(node);       reads the clock and delivers completions
 *   store_write(…), store_read(…)     the benchmark's work
 *   shard_rig_step_end(node, wait);   commits, submits the ops, and waits if idle */
#ifndef KHO_BENCH_ENGINE_SHARD_RIG_H
#define KHO_BENCH_ENGINE_SHARD_RIG_H

#include "bench/engine/record_set.h"
#include "node/io/datadir.h"
#include "node/io/disk.h"
#include "node/store/store.h"

enum { NODE_PARTITIONS = KHO_PARTITIONS_DEFAULT };
#define NODE_SEED ((uint64_t)0x6B686F)

struct shard_rig {
    struct datadir dir;
    struct io_engine *engine;
    struct disk *disk;
    struct queue done;  /* completed ops not yet delivered to the core */
    uint64_t in_flight; /* ops taken from the core and not yet returned */
    struct shard_options options;
    struct shard_env env; /* the store's memory budget and I/O queue */
    struct store *store;
    struct kho_now now;
};

/* Initialises a data directory with segments of 32 to 256 MiB. `path` must be empty or not exist.
 * This function and the following ones return 0, or -1 after a message on stderr. */
int shard_rig_init(const char *path, uint32_t segment_mib);
/* Opens the data directory and recovers the store, with the memory limit `memory`. If there is no
 * map, it installs one that assigns all partitions to this node. If `ret_seconds` is not NULL, it
 * receives the time that recovery took. */
int shard_rig_open(struct shard_rig *node, const char *path, uint64_t memory, double *ret_seconds);
/* Opens a store that never compacts. */
int shard_rig_open_no_compaction(struct shard_rig *node, const char *path, uint64_t memory);
/* Shuts a store down cleanly. */
int shard_rig_close(struct shard_rig *node);
/* Waits for the I/O in flight, and then frees the store without a shutdown, as in a crash. */
void shard_rig_crash(struct shard_rig *node);

void shard_rig_step_begin(struct shard_rig *node);
/* Ends an event loop step and submits the queued I/O. If `wait` is set and I/O is in flight, it
 * then blocks until an operation completes or a deadline passes. */
int shard_rig_step_end(struct shard_rig *node, bool wait);
uint64_t shard_rig_stat(const struct shard_rig *node, enum wire_stat stat);

/* Returns a record's partition and stores its key hash, computed as the server does. */
static inline uint32_t shard_rig_partition(const struct record *record, struct key_hash *ret_hash)
{
    *ret_hash = key_hash(record->collection, record->key, record->key_len, NODE_SEED);
    return key_partition(record->collection, record->key, record->key_len, NODE_SEED,
                         KHO_NO_SEPARATOR, NODE_PARTITIONS, *ret_hash);
}

#endif
