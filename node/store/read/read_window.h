/* read_window.h: buffers a range of a file for sequential reading. One read of bounded size is in
 * flight at a time.
 *
 * read_window_need() returns the requested bytes if they are buffered. Otherwise it starts reading
 * them and the bytes that follow, and the caller retries once read_window_completed() returns true.
 *
 * Unreadable bytes (EIO, or past the end of a truncated file) are filled with READ_WINDOW_HOLE,
 * which is invalid in every on-disk format. A failed read is retried one alignment unit at a time,
 * to keep such holes as small as possible. */
#ifndef KHO_NODE_STORE_READ_READ_WINDOW_H
#define KHO_NODE_STORE_READ_READ_WINDOW_H

#include "node/store/state/state.h"

enum { READ_WINDOW_BYTES = 1 << 20, READ_WINDOW_HOLE = 0xA5 };

struct read_window {
    struct store_state *shared;
    uint8_t *buffer;
    size_t capacity;
    int32_t file;
    uint64_t size;        /* expected size of the file */
    uint64_t ahead_end;   /* reading ahead stops at this offset; initially `size` */
    uint64_t ahead_bytes; /* how far to read ahead; initially READ_WINDOW_BYTES */
    uint64_t offset;      /* aligned file offset of buffer[0] */
    size_t length;        /* valid bytes in the buffer */
    size_t target_length; /* value of `length` once the current read is complete */
    bool read_by_unit;    /* after an error: read one alignment unit at a time */
    uint64_t bytes_read;
    struct op op;
};

void read_window_init(struct read_window *window, struct store_state *shared);
void read_window_fini(struct read_window *window);
/* Switches to another file and discards the buffered bytes. */
void read_window_open(struct read_window *window, int32_t file, uint64_t size);
/* Requests the bytes [offset, offset + length), which must lie within the file's size. Returns 1
 * and sets `*ret_bytes` (valid until the next call), 0 if a read was started, or -ENOMEM. The
 * caller may change the bytes, and sees the change if it requests them again. */
int read_window_need(struct read_window *window, uint64_t offset, size_t length,
                     uint8_t **ret_bytes);
/* Handles a completed read. Returns true if the caller should call read_window_need() again, or
 * false if another read was started. */
bool read_window_completed(struct read_window *window, struct op *op);

#endif
