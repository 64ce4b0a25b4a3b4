/* write_block.h: compresses the records of several writes together, once for all of their replicas.
 *
 * When a session packs a frame, the small waiting records that have the same replicas are
 * concatenated and compressed into a write block, if that saves enough (WRITE_BLOCKS in wire.h).
 * The sessions of the other replicas send the same bytes, and the nodes store them unchanged. If
 * only some records of a block wait on a session, because the others were answered or go elsewhere,
 * they are sent individually.
 *
 * A write block lives as long as a key op points to it. A key op leaves the block when it gets a
 * new version or when its call is freed. After that, the block is no longer sent. */
#ifndef KHO_CLIENT_LIB_KV_REPLICA_WRITE_BLOCK_H
#define KHO_CLIENT_LIB_KV_REPLICA_WRITE_BLOCK_H

#include "client/lib/kv/state/types.h"

/* The minimum and maximum size of a compression batch, in bytes. A batch is the group of records
 * that the client compresses at one time, which takes 150 to 300 µs.
 *
 * Each batch is sent before the next is compressed, so that the client, the nodes and the disks
 * work as a pipeline. Without batches, calls that end together would be resubmitted and sent
 * together, and each of the three stages would wait for the other two. If records for several
 * replica sets are interleaved, one batch may be started for each set. */
enum { COMPRESSION_BATCH_MIN = 96 << 10, COMPRESSION_BATCH_MAX = 192 << 10 };
/* Returns the size of a compression batch: a third of the bytes in flight, within the limits above.
 * Larger batches cost the nodes fewer steps and commits, but three batches must be in flight to
 * keep the client, the nodes and the disks busy. */
static inline uint32_t write_block_batch_bytes(const struct client *client)
{
    uint64_t third = client->inflight_bytes / 3;
    return (uint32_t)kho_min(kho_max(third, COMPRESSION_BATCH_MIN), COMPRESSION_BATCH_MAX);
}

struct write_block {
    uint32_t refs; /* key ops that point to this block */
    uint32_t count;
    uint32_t raw_len;
    uint32_t stored_len;
    uint32_t label_bytes;    /* the sum of the records' label_size() */
    struct key_op **key_ops; /* stored after this struct, followed by `stored` */
    uint8_t *stored;
};

/* Builds write blocks from the writes that wait on the session, starting at the first and using at
 * most one compression batch. It skips records that are already in a block. It builds no block if
 * the records are too few or compress too little. Returns false, without examining the rest of the
 * queue, if the first write cannot join a new block. Otherwise returns true, even if no block was
 * built. */
bool write_block_make(struct client *client, struct session *session);
/* Returns true if the first waiting write belongs to a write block that can be sent whole. */
bool write_block_is_next(const struct session *session);
/* Moves as many write blocks as fit from the session's queue into a WRITE_BLOCKS frame, whose body
 * and labels may have `capacity` bytes and `max` records. write_block_is_next() must be true. Adds
 * the uncompressed size to *raw_bytes. Returns the bytes written, or 0 if no block fits. */
uint32_t write_block_pack(struct session *session, struct request_frame *frame, uint32_t max,
                          uint8_t *to, uint32_t capacity, uint32_t *raw_bytes);
/* Removes the key op from its write block, if it is in one. */
void write_block_leave(struct client *client, struct key_op *key_op);

#endif
