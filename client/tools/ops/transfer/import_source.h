/* import_source.h: the input of an import. A regular file is read synchronously. A pipe or a
 * terminal can be polled, so that slow input does not delay the handling of responses. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_SOURCE_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_IMPORT_SOURCE_H

#include "client/tools/ops/format/format_reader.h"
#include "client/tools/ops/transfer/import.h"

struct import_source {
    struct format_reader reader; /* its `splitter` describes what has been read */
    uint64_t read_bytes;
    uint64_t size;   /* in bytes; 0 if it is unknown */
    bool can_rewind; /* the input is a file that can be read twice */
    bool polling;    /* import_source_next() has returned -EAGAIN, and no input has arrived since */

    /* Private state. */
    const struct import_options *options;
    struct encrypted_reader *decrypter; /* NULL without a master key */
    bool uses_poll;
    bool readable;  /* the poll has fired since the last read */
    int file_flags; /* the input's flags before libuv changed them */
    uv_poll_t poll;
    void (*on_readable)(void *arg);
    void *arg;
};

/* Prepares to read options->fd. `source` must be zeroed, and borrows `options`. */
void import_source_init(struct import_source *source, const struct import_options *options);
void import_source_fini(struct import_source *source);

/* Returns to the start of a file that `can_rewind`. Returns 0 or -errno. */
int import_source_rewind(struct import_source *source);

/* Makes the reads non-blocking, unless the input is always readable. `on_readable` is called when
 * input arrives after import_source_next() has returned -EAGAIN. */
void import_source_start_polling(struct import_source *source, uv_loop_t *loop,
                                 void (*on_readable)(void *arg), void *arg);
/* Ends the polling, if there is any. The loop must run once more before `source` is freed. */
void import_source_stop_polling(struct import_source *source);

/* Works like format_reader_next(). */
int import_source_next(struct import_source *source, struct format_record *ret_record);
/* Says which rows were skipped because they are no records. */
void import_source_report_notes(const struct import_source *source);

#endif
