/* readahead.h: reads a file sequentially during recovery. Several reads are in flight, so that the
 * disk works while earlier data is processed.
 *
 * The file is read in chunks into a ring buffer. If readahead_need() cannot return the requested
 * bytes yet, the caller retries after the next readahead_completed(). Bytes that are contiguous in
 * the ring are used in place. A range that wraps around, or is longer than the ring, is joined in a
 * separate buffer.
 *
 * Unreadable bytes (EIO, or past the end of a truncated file) are filled with READAHEAD_HOLE, which
 * is invalid in every on-disk format. A failed read is retried one alignment unit at a time, to
 * keep such holes as small as possible. */
#ifndef KHO_NODE_STORE_RECOVERY_READAHEAD_H
#define KHO_NODE_STORE_RECOVERY_READAHEAD_H

#include "node/store/state/state.h"

enum { READAHEAD_CHUNK_BYTES = 1 << 20, READAHEAD_CHUNKS = 8, READAHEAD_HOLE = 0xA5 };

struct readahead_chunk {
    uint64_t offset; /* file offset */
    uint32_t length, filled;
    uint8_t state;
    bool read_by_unit; /* after an error: read one alignment unit at a time */
    bool stale;        /* the read was started before the last readahead_open() */
    struct op op;
};

struct readahead {
    struct store_state *shared;
    uint8_t *ring; /* READAHEAD_CHUNKS chunks, indexed by file offset modulo the ring's size */
    struct readahead_chunk chunks[READAHEAD_CHUNKS];
    int32_t file;
    uint64_t begin; /* aligned start of the range to read */
    uint64_t end;   /* end of the range to read */
    uint64_t from;  /* offset of the first chunk that is kept */
    uint64_t next;  /* offset of the next chunk to read */
    uint32_t reads_in_flight;
    uint8_t *joined; /* buffer for a range that is not contiguous in the ring */
    size_t joined_capacity, joined_length, joined_filled;
    uint64_t joined_offset;
    uint64_t bytes_read;
    int error; /* a read error other than EIO, which says nothing about the data */
};

void readahead_init(struct readahead *readahead, struct store_state *shared);
void readahead_fini(struct readahead *readahead);
/* Prepares to read the bytes [begin, end) of a file. The range is rounded only to the disk's
 * alignment and not to whole chunks, because reading a bad sector nearby can take seconds. */
void readahead_open(struct readahead *readahead, int32_t file, uint64_t begin, uint64_t end);
/* Requests the bytes [offset, offset + length), which must lie within the opened range. Offsets
 * must not decrease from call to call. If a range had to be joined in the separate buffer, its
 * offset must not be requested again with a greater length. Returns 1 and sets `*ret_bytes` (valid
 * until the next call), 0 if the bytes are being read, -ENOMEM, or a read error other than EIO. The
 * caller may change bytes that it will not request again. */
int readahead_need(struct readahead *readahead, uint64_t offset, size_t length,
                   uint8_t **ret_bytes);
void readahead_completed(struct readahead *readahead, struct op *op);
/* Returns true if no read is in flight, so that the memory can be freed. */
static inline bool readahead_idle(const struct readahead *readahead)
{
    return readahead->reads_in_flight == 0;
}

#endif
