/* block_iter.h: iterates over the blocks of a segment in disk order. In an unsealed segment, it
 * covers the blocks that had been applied when the iterator was opened.
 *
 * A block header names its own segment and offset, so the iterator needs neither commit headers nor
 * footers. It skips a footer as a whole, and everything else, including corrupt bytes, in steps of
 * 64 bytes. In an intact segment, it therefore never looks for a header among bytes that a client
 * has chosen. One read of bounded size is in flight at a time. Unreadable bytes are treated as
 * corrupt (read_window.h).
 *
 *      block_iter_open(&iter, slot);
 *      while (block_iter_peek(&iter, &budget, &block) == BLOCK_ITER_FOUND) {
 *          ...
 *          block_iter_advance(&iter, &block, &budget);
 *      } */
#ifndef KHO_NODE_STORE_READ_BLOCK_ITER_H
#define KHO_NODE_STORE_READ_BLOCK_ITER_H

#include "node/store/format/block.h"
#include "node/store/read/read_window.h"

enum block_iter_status {
    BLOCK_ITER_END,
    BLOCK_ITER_FOUND,
    BLOCK_ITER_WAITING,   /* a read is in flight; retry after block_iter_completed() */
    BLOCK_ITER_PAUSED,    /* this step's byte budget is used up; retry in the next step */
    BLOCK_ITER_NO_MEMORY, /* there is no memory for the read buffer at the moment */
    BLOCK_ITER_FAILED     /* a read failed with a transient error; reopen the iterator later */
};

struct block_iter {
    struct store_state *shared;
    struct read_window read_window;
    uint32_t slot;
    uint64_t segment;         /* segment id */
    struct identity identity; /* the identity that the segment's headers must have */
    uint64_t position, end;
    uint32_t selected;  /* the argument of block_iter_select(), or 0 */
    uint64_t range_end; /* end of the selected range that holds `position` */
    bool skips_large;   /* the caller may set this; the bodies of large records are not read */
    bool jumped;        /* set when regions are skipped; the caller may clear it */
    uint64_t bytes_traversed; /* bytes advanced since block_iter_open() */
    uint64_t opened;          /* offset of the last block passed to block_open(), or 0 */
    bool opened_intact;
    bool read_in_flight, failed;
};

struct block_iter_item {
    struct block_header header;
    const uint8_t *body; /* decrypted, but still packed; valid until the next call */
    bool intact;         /* the body matches its hash or tag; false if it was skipped */
};

void block_iter_init(struct block_iter *iter, struct store_state *shared);
void block_iter_fini(struct block_iter *iter);
/* Starts iterating over the segment in `slot`. No read may be in flight. */
void block_iter_open(struct block_iter *iter, uint32_t slot);
/* Lets the iterator skip what holds no live record of a collection (or of KHO_ALL), until it is
 * opened again. Skipped regions (summary.h) are not read, and do not count as traversed. After
 * them, the iterator may look for a header among bytes that a client has chosen. */
void block_iter_select(struct block_iter *iter, uint32_t collection);
/* Moves on to about `offset`, unless the iterator has passed it. The skipped bytes do not count as
 * traversed. The iterator may then look for a header among bytes that a client has chosen. */
void block_iter_skip_to(struct block_iter *iter, uint64_t offset);
/* Releases the read buffer. No read may be in flight. */
void block_iter_close(struct block_iter *iter);
/* Finds the first block at or after the current position. `*budget` is the number of bytes that may
 * still be traversed in this step; skipped bytes are subtracted from it. */
enum block_iter_status block_iter_peek(struct block_iter *iter, uint64_t *budget,
                                       struct block_iter_item *ret_block);
/* Moves past the block that block_iter_peek() returned, and subtracts its size from `*budget`. */
void block_iter_advance(struct block_iter *iter, const struct block_iter_item *block,
                        uint64_t *budget);
void block_iter_completed(struct block_iter *iter, struct op *op);

#endif
