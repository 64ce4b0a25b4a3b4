/* locked_memory.h: whether the node may register its I/O buffers, which locks them in memory.
 *
 * RLIMIT_MEMLOCK applies to the sum of a user's processes. On some kernels, the rings of io_uring
 * also count towards it (liburing issue 1408). Buffers that used up the limit, even during a failed
 * registration, would then keep another shard or node from starting. */
#ifndef KHO_NODE_IO_LOCKED_MEMORY_H
#define KHO_NODE_IO_LOCKED_MEMORY_H

#include <stdint.h>

struct shard;

/* Returns the bytes that this process may lock, or UINT64_MAX if there is no limit. */
uint64_t locked_memory_limit(void);
/* Returns the limit in bytes that `shard_count` shards like this one need, with room for rings. */
uint64_t locked_memory_needed(const struct shard *shard, uint32_t shard_count);

#endif
