/* format_reader.h: turns the bytes of a file into records. The reader decompresses gzip (zlib),
 * converts the text to UTF-8 (iconv) and feeds a splitter. It does no I/O of its own, its memory is
 * bounded by the longest record, and its results do not depend on the sizes of the reads. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_READER_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_READER_H

#include <iconv.h>
#include <sys/types.h>

#include <zlib.h>

#include "client/tools/ops/format/format.h"

#define FORMAT_IS_PARQUET "is Parquet; follow \"Load with Spark\" in the guide recipes.md"

/* Reads up to `space` bytes of the file. Returns their number, 0 at the end of the file, -EAGAIN if
 * no bytes are available yet, or another negative errno value. */
typedef ssize_t (*format_reader_read_fn)(void *arg, uint8_t *to, size_t space);

struct reader_buffer {
    uint8_t bytes[64 << 10];
    size_t begin, end;
    bool ended; /* no more bytes will be added */
};

struct format_reader {
    struct splitter splitter; /* its `message` also explains the reader's errors */
    format_reader_read_fn read;
    void *read_arg;
    const char *read_problem;   /* the callback may set this to describe its error */
    bool refuses_gzip;          /* the caller sets this if it cannot verify the whole file first */
    struct reader_buffer file;  /* the bytes as read from the file */
    struct reader_buffer plain; /* decompressed, in the file's encoding */
    enum { READER_UNKNOWN, READER_UNCOMPRESSED, READER_GZIP } compression;
    z_stream gzip;
    bool in_gzip_member;
    const char *encoding; /* given, or that of a byte order mark; NULL: UTF-8 */
    enum { READER_UNDETECTED, READER_UTF8, READER_ICONV, READER_BYTES } decoding;
    iconv_t iconv;
    uint64_t offset; /* how many decompressed bytes have been decoded */
    bool failed;     /* the file cannot be decoded beyond `offset` */
    bool finished;
    char cause[FORMAT_MESSAGE_MAX - 160];
};

/* Returns true if `encoding` is "binary" or a name that iconv knows. */
bool format_reader_knows_encoding(const char *encoding);

/* Initialises a reader. `encoding` is NULL for UTF-8, "binary" for unchecked bytes, or an iconv
 * name, which a byte order mark overrides. It and the strings in `options` are borrowed until
 * format_reader_fini(). */
void format_reader_init(struct format_reader *reader, const struct splitter_options *options,
                        const char *encoding, format_reader_read_fn read, void *read_arg);
void format_reader_fini(struct format_reader *reader);

/* Reads the next record. Returns:
 * - 1 and a record that is borrowed until the next call.
 * - 0 at the end of the file.
 * - -EAGAIN if the `read` callback returned that.
 * - -EIO if the rest of the file cannot be read, decompressed or decoded. A record that is
 *   incomplete because of this is never returned.
 * - An error of splitter_next().
 * After -EIO or -EINVAL, the next call returns 0. */
int format_reader_next(struct format_reader *reader, struct format_record *ret_record);

#endif
