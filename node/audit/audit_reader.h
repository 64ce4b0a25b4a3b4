/* audit_reader.h: reads the audit log's files, for recovery and for auditors. It has one buffer,
 * the *window*. A *load* fills the window with a range of one file.
 *
 * A function that needs the disk starts a load and returns -EAGAIN. The caller repeats the call
 * once the reader is no longer busy. */
#ifndef KHO_NODE_AUDIT_AUDIT_READER_H
#define KHO_NODE_AUDIT_AUDIT_READER_H

#include "node/audit/audit_frame.h"
#include "node/base/env.h"

enum { AUDIT_HANDLE_READ, AUDIT_HANDLE_WRITE, AUDIT_HANDLE_STATE };
enum { AUDIT_WINDOW_BYTES = 512 << 10 };

struct audit_reader {
    const struct shard_options *options;
    struct shard_env *env;
    struct op op;
    bool busy;
    bool sync_first; /* the next load must first sync its file; it then clears this flag */
    uint8_t tries;
    int error; /* the error of opening or syncing the file in the last load, or 0 */

    /* The last load: its file, its byte range, and its result (the bytes read, or -errno). */
    struct file_name name;
    uint64_t from, to;
    int32_t result;
    uint8_t *window;
    uint64_t narrow_until; /* after a failed load, frames up to this offset are read one by one */
};

/* Initialises the reader and allocates its window. Returns 0 or -ENOMEM. */
int audit_reader_init(struct audit_reader *reader, const struct shard_options *options,
                      struct shard_env *env);
void audit_reader_fini(struct audit_reader *reader);
/* Starts reading [from, to) of a file. Once aligned, the range must fit in AUDIT_WINDOW_BYTES. */
void audit_reader_load(struct audit_reader *reader, struct file_name name, uint64_t from,
                       uint64_t to);
void audit_reader_completed(struct audit_reader *reader);
/* Discards the buffered bytes, so that the next call reads the disk again. */
void audit_reader_forget(struct audit_reader *reader);
/* Finds the next intact frame of an audit file between *offset and `end`, and advances *offset to
 * it, past anything damaged or unreadable. The frame is valid until the next call. Returns 1 if a
 * frame was found and 0 if not. Otherwise it returns -EAGAIN, or an open or sync error. */
int audit_reader_next(struct audit_reader *reader, uint64_t file, uint64_t *offset, uint64_t end,
                      struct audit_frame *ret_frame);

#endif
