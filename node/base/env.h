/* env.h: what all modules of a shard share: the memory budget, the outbox of I/O operations, the
 * pending log events and the random number generator. */
#ifndef KHO_NODE_BASE_ENV_H
#define KHO_NODE_BASE_ENV_H

#include "node/base/op.h"

#include <errno.h>

struct shard_env {
    struct queue outbox; /* ops for the driver, linked by op.link */
    /* The pending log events, in a ring. If it is full, the oldest is dropped and counted. */
    struct event events[64];
    uint32_t event_head, event_count;
    uint64_t events_lost;
    uint64_t memory_bytes; /* the memory in use; env_allocate() and env_release() update it */
    uint64_t memory_max;
    /* The part of memory_bytes used by large values being read or written. */
    uint64_t transient_bytes;
    struct kho_random random;
    struct key_orders *key_orders; /* see key_order.h; NULL until a range has been listed */
    void (*advise_huge_pages)(void *memory, size_t bytes); /* see shard_options */
    void (*process_stats)(uint64_t *stats);                /* see shard_options */
};

void env_init(struct shard_env *env, uint64_t memory_max, uint64_t seed);
/* Allocates from the shard's memory budget. Returns NULL if memory_max would be exceeded or the
 * heap is exhausted. An `alignment` of 0 selects the alignment of malloc(). */
void *env_allocate(struct shard_env *env, size_t size, size_t alignment);
void env_release(struct shard_env *env, void *memory, size_t size);
/* Charges memory that a library allocates by itself to the budget. Returns false if memory_max
 * would be exceeded. env_refund() undoes it. */
bool env_charge(struct shard_env *env, size_t size);
void env_refund(struct shard_env *env, size_t size);
/* Overwrites secrets with zeros. Unlike memset(), this is not optimised away before free(). */
static inline void env_wipe(void *memory, size_t size)
{
    memset(memory, 0, size);
    __asm__ volatile("" : : "r"(memory) : "memory");
}
void env_log(struct shard_env *env, enum event_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void env_push_op(struct shard_env *env, struct op *op);

/* Returns when a periodic check is next due. That is a multiple of its period, so that all checks
 * of an idle shard share one wakeup. */
static inline uint64_t env_next_check_ns(uint64_t mono_ns, uint64_t period_ns)
{
    return mono_ns - mono_ns % period_ns + period_ns;
}

/* Returns true if the error is a lack of file descriptors or memory. An open that failed this way
 * changed nothing on disk, so it may be retried. For any other op, these errors are final (R4). */
static inline bool env_open_error_transient(int error)
{
    return error == -EMFILE || error == -ENFILE || error == -ENOMEM;
}
/* Writes a readable description of an error code to `buffer`, and returns `buffer`. An unknown code
 * is printed as a number. */
const char *env_error_text(int error, char *buffer, size_t size);

#endif
