/* capacity.h: checks a node's configuration against the machine's memory, files and disk.
 *
 * A failed check is a warning, not a refusal: the node works until it reaches the limit, and an
 * admin may be about to raise that limit. */
#ifndef KHO_NODE_DAEMON_CAPACITY_H
#define KHO_NODE_DAEMON_CAPACITY_H

#include "node/daemon/options.h"
#include "node/io/datadir.h"

enum {
    CAPACITY_TEXT_MAX = 800,
    CAPACITY_ADMIN_CONNECTIONS = 64 /* admin connections per shard, beyond --connections */
};

/* Returns true if --memory is within the machine's memory and the limits on this process, and holds
 * a useful number of keys. `shard` comes from options_shard(). `ret_text` (CAPACITY_TEXT_MAX bytes)
 * gets that number, or else the cause and the remedy. */
bool capacity_memory_fits(const struct options *options, uint32_t shards,
                          const struct shard_options *shard, char *ret_text);

/* Raises the limit of open files to the hard limit, and returns how many of the `wanted` clients it
 * allows. If the limit is too low, it writes a warning to `ret_text` (CAPACITY_TEXT_MAX bytes). */
uint32_t capacity_clients(uint32_t wanted, uint32_t shards, char *ret_text);

/* Returns the free space of the volume that holds `path`, or UINT64_MAX if it is unknown. */
uint64_t capacity_free_bytes(const char *path);
/* Returns the largest of the segment sizes 256, 128, 64 and 32 MiB with which `shards` shards and
 * the disk reserve (--reserve) fit into `available_bytes`. Returns 32 MiB if none fits. */
uint64_t capacity_segment_bytes(uint64_t available_bytes, uint32_t shards, uint64_t reserve_bytes);
/* Returns true if `available_bytes` suffice for the shards. Otherwise it writes the cause and the
 * remedy to `ret_text`, which has CAPACITY_TEXT_MAX bytes. */
bool capacity_volume_fits(const char *path, uint64_t available_bytes, uint32_t shards,
                          uint64_t segment_bytes, uint64_t reserve_bytes, char *ret_text);
/* Like capacity_volume_fits(), for the volume of `shard` and all shards on it. The space that their
 * files already occupy counts as available. `path` is that of the open data directory. */
bool capacity_shards_fit(const char *path, const struct datadir *datadir, uint32_t shard,
                         uint64_t reserve_bytes, char *ret_text);

#endif
