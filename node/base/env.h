/* env.h: what all modules of a shard share: the memory budget, the outbox of I/O operations, the
 * pending log events and the random number generator. */
#ifndef KHO_NODE_ENV_H
#define KHO_NODE_ENV_H

#include "node/base/op.h"

/* What all rooms of a shard share: outbox, events, memory in use. */
struct shard_world {
    struct queue outbox;     /* of struct op.link */
    struct event events[64]; /* ring; when full the oldest are lost and counted */
    uint32_t event_head, event_count;
    uint64_t events_lost;
    uint64_t memory_bytes; /* in use; world_allocate and world_release keep it */
    uint64_t memory_max;
    uint64_t transient_bytes; /* of memory_bytes: large values that are being read or written */
    struct kho_random random;
};

void world_init(struct shard_world *world, uint64_t memory_max, uint64_t seed);
/* NULL when memory_max would be passed or the heap has none. `alignment` 0: the heap's own. */
void *world_allocate(struct shard_world *world, size_t size, size_t alignment);
void world_release(struct shard_world *world, void *memory, size_t size);
void world_event(struct shard_world *world, enum event_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void world_push(struct shard_world *world, struct op *op);

#endif
