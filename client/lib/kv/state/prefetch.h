/* prefetch.h: prefetches the state of key ops.
 *
 * A key op has about 1 KiB of state, which the client visits at submission, at each send and at
 * each response. With thousands in flight, most visits would miss the CPU's cache. Loops over key
 * ops therefore prefetch a later one. */
#ifndef KHO_CLIENT_LIB_KV_STATE_PREFETCH_H
#define KHO_CLIENT_LIB_KV_STATE_PREFETCH_H

#include "client/lib/kv/state/proposer.h"

enum {
    PREFETCH_WRITES_MIN = 256, /* with fewer writes in flight, their state fits in the CPU cache */
    PREFETCH_BYTES_MIN = 32 << 10, /* nothing counts the reads, so this stands for 2,000 keys */
    PREFETCH_DISTANCE = 12,        /* how many key ops a loop looks ahead */
    PREFETCH_LINE_BYTES = 64
};

static inline bool prefetch_pays(const struct client *client)
{
    return client->key_queues.count >= PREFETCH_WRITES_MIN ||
           client->inflight_bytes >= PREFETCH_BYTES_MIN ||
           client->write_windows[WRITES_OF_VALUES].node_shards > 1;
}

static inline void prefetch_bytes(const void *from, size_t len)
{
#pragma GCC unroll 4
    for (size_t at = 0; at < len; at += PREFETCH_LINE_BYTES)
        kho_prefetch_write((const uint8_t *)from + at);
}

/* Prefetches what is in regular use of the proposer of a running call's key op. */
static inline void prefetch_proposer(const struct kv_call *call, size_t index)
{
    prefetch_bytes((const struct proposer *)call->proposers.block + index,
                   offsetof(struct proposer, writer.own));
}

/* Prefetches a later key op of the same call, and its replica ops. A session's queue is a linked
 * list that is hard to prefetch, but with one shard per node it mostly has the order of
 * `call->key_ops`. */
static inline void prefetch_later_key_op(const struct client *client, const struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    size_t index = key_op->index + PREFETCH_DISTANCE, width = call->replica_ops_per_key;
    if (!prefetch_pays(client) || index >= call->count ||
        client->write_windows[WRITES_OF_VALUES].node_shards > 1)
        return;
    prefetch_bytes(&call->key_ops[index], sizeof *key_op);
    prefetch_bytes(&call->replica_ops[index * width], width * sizeof(struct replica_op));
    if (key_op->state == KEY_OP_PREPARING)
        prefetch_proposer(call, index);
}

#endif
