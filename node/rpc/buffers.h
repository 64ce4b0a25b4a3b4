/* buffers.h: the buffer budget, which is the part of a shard's memory set aside for connections. It
 * pays for partial frames, response buffers, incoming large values and request bodies.
 *
 * The budget is taken from the shard's memory once, at creation, so that the index and the
 * connections cannot starve each other. Code that admits (accepts) a new request calls
 * buffers_available() first, and waits if it returns false. Responses to admitted requests may
 * exceed the budget, because their sizes are rounded up to whole buffers. */
#ifndef KHO_NODE_RPC_BUFFERS_H
#define KHO_NODE_RPC_BUFFERS_H

#include "node/store/store.h"

/* Response buffers have three sizes: for a single response, for many responses, and for the largest
 * frame. */
enum {
    RESPONSE_BUFFER_SMALL = 8 << 10,
    RESPONSE_BUFFER_MIDDLE = 64 << 10,
    RESPONSE_BUFFER_LARGE = KHO_FRAME_MAX,
    RESPONSE_BUFFER_KINDS = 3
};

struct response_buffer {
    struct queue link;
    uint32_t size;
    uint32_t len;
    /* If `zero_copy_body` is not NULL, it is the body of the buffer's last frame, and is sent after
     * `data` without being copied. That body is in the store's memory, and `zero_copy_pin` is the
     * handle that keeps it there (store_read_retain()). */
    const uint8_t *zero_copy_body;
    uint32_t zero_copy_len;
    void *zero_copy_pin;
    uint8_t data[];
};

struct buffer_budget {
    struct shard_env *env;
    uint64_t max;
    uint64_t used;
    uint64_t large_max; /* the part of `max` that WRITE_LARGE values may use */
    uint64_t large_used;
    struct queue cached[RESPONSE_BUFFER_KINDS];
    uint32_t cached_count[RESPONSE_BUFFER_KINDS];
};

/* Reserves the buffer budget from the shard's memory. Returns 0, or -ENOMEM if it does not fit. */
int buffers_init(struct buffer_budget *budget, struct shard_env *env);
void buffers_fini(struct buffer_budget *budget);
/* Returns true if `bytes` more fit into the budget. One eighth of the budget is a reserve for
 * repairs and admin requests, and counts only if `may_use_reserve` is set. */
bool buffers_available(const struct buffer_budget *budget, uint64_t bytes, bool may_use_reserve);
/* Allocates from the budget. Returns NULL if it would be exceeded or the heap is exhausted. */
void *buffers_allocate(struct buffer_budget *budget, size_t size);
/* Allocates memory for work that has already been admitted, even if that exceeds the budget.
 * Returns NULL if the heap is exhausted. */
void *buffers_allocate_admitted(struct buffer_budget *budget, size_t size);
void buffers_release(struct buffer_budget *budget, void *memory, size_t size);

/* Returns a buffer for at least `bytes` (at most RESPONSE_BUFFER_LARGE), or NULL if the heap is
 * exhausted. Set `more_follow` if more responses will follow; the buffer then has at least
 * RESPONSE_BUFFER_MIDDLE bytes. */
struct response_buffer *buffers_get(struct buffer_budget *budget, uint32_t bytes, bool more_follow);
void buffers_put(struct buffer_budget *budget, struct response_buffer *buffer);

#endif
