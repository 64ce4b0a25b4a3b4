/* stream.h: streams the small records of many partitions, block by block, in disk order. Clients
 * use streams to backfill a replica that lacks most records, and for scans.
 *
 * Reading records one by one costs a block read per record, or a traversal of the index. A stream
 * reads each block once, with large reads, and skips the segments and regions that hold nothing of
 * its collection (summary.h). A record is wanted if the index points to it and the requester
 * selected its partition and collection. A block whose records are all wanted is normally forwarded
 * as stored, still compressed. The wanted records of other blocks are packed into new blocks.
 *
 * A stream omits the following records without an error, and the client must list and read them
 * individually:
 * - records too large to share a block, whose values the stream mostly does not read
 * - values compressed by their writer (a scan may receive some)
 * - records that do not compress or cannot be read
 * - records that became durable after the stream began, which a backfill must not take for
 *   chosen (R8.8), and all others in a cold segment that has copies of such records
 * - records that compaction moved before the stream reached them. Others that it moves may arrive
 *   twice
 *
 * A scan tolerates duplicates, and continues to the end of the log. If it wants all partitions, and
 * a segment's counters (usage.h) show that all its records are live, the node forwards the
 * collection's blocks without decompressing them.
 *
 * A shard serves one page (one response) of one stream at a time. The read buffer is kept for a
 * short time between pages. To serve a page, call stream_begin(), then stream_next() for as long as
 * it returns blocks (store.h describes the other results), then stream_get_position() and
 * stream_end(). */
#ifndef KHO_NODE_STORE_READ_STREAM_H
#define KHO_NODE_STORE_READ_STREAM_H

#include "node/store/read/block_iter.h"
#include "node/store/state/types.h"

struct stream {
    struct store_state *shared;
    struct block_iter block_iter;
    void *owner; /* the requester; NULL if no response is being built */
    /* For each partition, the replica index that the requester asked for (wire.h). A record is
     * selected only if that index is below its collection's number of replicas, because otherwise
     * that replica does not store the collection. Borrowed until stream_end(). */
    const uint8_t *wanted;
    uint32_t collection; /* the only wanted collection; 0 for all */
    bool all_partitions; /* all partitions are wanted */
    uint64_t limit, scanned_bytes;
    uint64_t dense_bytes; /* how far the stream has come since it last jumped over a large value */
    struct wire_stream_position position;
    bool open; /* the iterator is open on the segment `position.segment` */
    /* The iterator is known to be at a real block. An offset from a client, or the start of a
     * region, may point into a value that imitates a block header. It is therefore trusted only
     * once the index has confirmed a block. */
    bool aligned;
    uint32_t slot;
    bool read_completed; /* a read that the owner was waiting for has completed */
    bool done;
    /* One allocation for three buffers: a decompressed block, the staged records (wanted records
     * that wait to be packed) and a compressed block. NULL while idle. */
    uint8_t *memory;
    uint32_t staged_bytes;  /* bytes of staged records */
    uint64_t idle_since_ns; /* when the last response ended */
};

void stream_init(struct stream *stream, struct store_state *shared);
void stream_fini(struct stream *stream);
/* Starts a response at request->from (segment 0 means the start of the log). It covers about
 * request->limit bytes of the log, and no record that was written after the sequence
 * request->from.until. `owner` identifies the requester. Returns 0, -ENOMEM, or KHO_EBUSY if
 * another response or its disk read is still in flight. */
int stream_begin(struct stream *stream, void *owner, const uint8_t *wanted,
                 const struct wire_stream_request *request);
/* Produces the next block, which is valid until the next call. `*record_budget` is the number of
 * records that may still be examined in this step; the work done is subtracted from it. */
enum store_stream_result stream_next(struct stream *stream, uint32_t *record_budget,
                                     struct store_stream_block *ret);
/* Fills in the response header with the position that the stream has reached. */
void stream_get_position(const struct stream *stream, struct wire_stream_header *ret);
/* Ends the current response if it belongs to `owner`. Otherwise does nothing. */
void stream_end(struct stream *stream, const void *owner, struct kho_now now);
/* Returns the requester (`owner`) if its disk read has completed since the last call, or NULL. */
void *stream_take_woken(struct stream *stream);
void stream_completed(struct stream *stream, struct op *op);
/* Releases the buffers if they have been idle for a second. */
void stream_step(struct stream *stream, struct kho_now now);
uint64_t stream_deadline(const struct stream *stream);

#endif
