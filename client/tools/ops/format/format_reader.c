/* format_reader.c: see format_reader.h. Each stage reads from the one before it:
 *
 *      read callback -> file -> decompress() -> plain -> decode() -> splitter
 *
 * A stage returns a number of bytes, 0 at the end, -EAGAIN or -EIO. It passes on all bytes that
 * precede an error before it reports the error. */
#include "client/tools/ops/format/format_reader.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>

#define SAVE_AS_UTF8 "save a spreadsheet or a workbook as \"CSV UTF-8\""

enum { GZIP_ONLY = 16 + MAX_WBITS, UTF8_CHARACTER_MAX = 4 };

typedef ssize_t (*stage_fn)(struct format_reader *reader, uint8_t *to, size_t space);

__attribute__((format(printf, 2, 3))) static int fail(struct format_reader *reader,
                                                      const char *format, ...)
{
    va_list list;
    va_start(list, format);
    vsnprintf(reader->cause, sizeof reader->cause, format, list);
    va_end(list);
    reader->failed = true;
    return -EIO;
}

static size_t buffered_len(const struct reader_buffer *buffer)
{
    return buffer->end - buffer->begin;
}

/* Appends bytes from a stage to a buffer, or marks its end. Returns 0, -EAGAIN or -EIO. */
static int refill(struct format_reader *reader, struct reader_buffer *buffer, stage_fn stage)
{
    memmove(buffer->bytes, buffer->bytes + buffer->begin, buffered_len(buffer));
    buffer->end -= buffer->begin;
    buffer->begin = 0;
    ssize_t got = stage(reader, buffer->bytes + buffer->end, sizeof buffer->bytes - buffer->end);
    if (got < 0)
        return (int)got;
    buffer->end += (size_t)got;
    buffer->ended = got == 0;
    return 0;
}

static ssize_t read_file(struct format_reader *reader, uint8_t *to, size_t space)
{
    ssize_t got = reader->read(reader->read_arg, to, space);
    if (got < 0 && reader->read_problem != NULL)
        return fail(reader, "%s", reader->read_problem);
    if (got < 0 && got != -EAGAIN)
        return fail(reader, "cannot read the file: %s", strerror((int)-got));
    return got;
}

/* --- Decompression ---------------------------------------------------------------------------- */

/* Returns the number of bytes inflated from the buffered input, which may be 0, or -EIO. */
static ssize_t inflate_buffered(struct format_reader *reader, uint8_t *to, size_t space)
{
    struct reader_buffer *file = &reader->file;
    z_stream *gzip = &reader->gzip;
    if (!reader->in_gzip_member) {
        /* Like gzip, accept zeros as padding after a member. */
        while (buffered_len(file) > 0 && file->bytes[file->begin] == 0)
            file->begin++;
        if (buffered_len(file) == 0)
            return 0;
        inflateReset(gzip);
    }

    gzip->next_in = file->bytes + file->begin;
    gzip->avail_in = (uInt)buffered_len(file);
    gzip->next_out = to;
    gzip->avail_out = (uInt)space;
    int rc = inflate(gzip, Z_NO_FLUSH);
    file->begin = file->end - gzip->avail_in;
    reader->in_gzip_member = rc != Z_STREAM_END;

    /* Return any output before an error. zlib reports the same error again at the next call. */
    if (gzip->avail_out == space && rc != Z_OK && rc != Z_STREAM_END && rc != Z_BUF_ERROR)
        return fail(reader, "the gzip data is corrupt (%s); get another copy of the file",
                    gzip->msg != NULL ? gzip->msg : zError(rc));
    return (ssize_t)(space - gzip->avail_out);
}

static ssize_t decompress(struct format_reader *reader, uint8_t *to, size_t space)
{
    for (struct reader_buffer *file = &reader->file;;) {
        /* The first two bytes decide, because they are the magic number of gzip. */
        if (reader->compression == READER_UNKNOWN && (buffered_len(file) >= 2 || file->ended)) {
            bool gzip = buffered_len(file) >= 2 && memcmp(file->bytes, "\x1F\x8B", 2) == 0;
            if (gzip && reader->refuses_gzip)
                return fail(reader, "gzip data needs a file, because its checksum comes only after "
                                    "the records; save it, and give the file's name");
            if (gzip && inflateInit2(&reader->gzip, GZIP_ONLY) != Z_OK)
                return fail(reader, "there is not enough memory to decompress the file");
            reader->compression = gzip ? READER_GZIP : READER_UNCOMPRESSED;
        }

        if (reader->compression == READER_UNCOMPRESSED && buffered_len(file) > 0) {
            size_t len = kho_min(buffered_len(file), space);
            memcpy(to, file->bytes + file->begin, len);
            file->begin += len;
            return (ssize_t)len;
        }

        if (reader->compression == READER_GZIP) {
            ssize_t len = inflate_buffered(reader, to, space);
            if (len != 0)
                return len;

            /* Input can remain without any output, as at the end of one of several gzip members. */
            if (buffered_len(file) > 0)
                continue;
        }

        if (file->ended && reader->in_gzip_member)
            return fail(reader, "the gzip data is truncated; get a complete copy of the file");
        if (file->ended)
            return 0;
        int rc = refill(reader, file, read_file);
        if (rc < 0)
            return rc;
    }
}

/* --- Character encoding ----------------------------------------------------------------------- */

static bool open_iconv(const char *encoding, iconv_t *ret_iconv)
{
    *ret_iconv = iconv_open("UTF-8", encoding);
    return (intptr_t)*ret_iconv != -1;
}

bool format_reader_knows_encoding(const char *encoding)
{
    iconv_t converter;
    if (strcmp(encoding, "binary") == 0)
        return true;
    /* A suffix such as //IGNORE would make iconv drop characters silently. */
    if (*encoding == '\0' || strchr(encoding, '/') != NULL || !open_iconv(encoding, &converter))
        return false;
    iconv_close(converter);
    return true;
}

/* Chooses how to decode the file, unless more of its first bytes are needed. Returns 0 or -EIO. */
static int choose_decoding(struct format_reader *reader)
{
    /* The first is in encryption/encrypted_file.h. Parquet's and the byte order marks follow. */
    static const struct {
        const char *bytes;
        size_t len;
        const char *encoding;
    } starts[] = {{"khoE\1\0\0\0", 8, NULL},       {"PAR1\x15", 5, NULL},
                  {FORMAT_BOM, 3, NULL},           {"\xFF\xFE\0\0", 4, "UTF-32LE"},
                  {"\0\0\xFE\xFF", 4, "UTF-32BE"}, {"\xFF\xFE", 2, "UTF-16LE"},
                  {"\xFE\xFF", 2, "UTF-16BE"}};

    for (size_t i = 0; i < KHO_COUNT_OF(starts); i++) {
        size_t len = kho_min(buffered_len(&reader->plain), starts[i].len);
        if (memcmp(reader->plain.bytes, starts[i].bytes, len) != 0 ||
            (len < starts[i].len && reader->plain.ended))
            continue;
        if (len < starts[i].len)
            return 0;

        if (i == 0)
            return fail(reader, "the file is encrypted; %sgive its master key with --key-file",
                        reader->compression == READER_GZIP ? "unpack it with gunzip, and " : "");
        if (i == 1)
            return fail(reader, "the file " FORMAT_IS_PARQUET);
        reader->encoding = starts[i].encoding;
        break;
    }

    /* The format "records" holds arbitrary bytes, so it is not checked as UTF-8. */
    if (reader->encoding == NULL)
        reader->decoding =
            reader->splitter.options.format == &format_records ? READER_BYTES : READER_UTF8;
    else if (open_iconv(reader->encoding, &reader->iconv))
        reader->decoding = READER_ICONV;
    else
        return fail(reader, "cannot convert from %.40s: %s", reader->encoding, strerror(errno));
    return 0;
}

/* Copies buffered bytes and returns their number. In UTF-8 mode it stops at a NUL or at invalid
 * UTF-8, and marks the reader as failed. */
static size_t copy_buffered(struct format_reader *reader, uint8_t *to)
{
    struct reader_buffer *plain = &reader->plain;
    const uint8_t *from = plain->bytes + plain->begin;
    size_t len = reader->decoding == READER_UTF8 ? detect_utf8_prefix(from, buffered_len(plain))
                                                 : buffered_len(plain);
    memcpy(to, from, len);
    plain->begin += len;
    reader->offset += len;

    /* A few bytes that remain may be the start of a character whose rest has not arrived yet. */
    if (buffered_len(plain) > 0 && from[len] == 0)
        fail(reader,
             "the file has a zero byte, so it is binary data, or UTF-16 without a byte order "
             "mark; " SAVE_AS_UTF8 ", unpack an archive, or give --encoding UTF-16LE or "
             "--encoding binary");
    else if (buffered_len(plain) >= (plain->ended ? 1 : UTF8_CHARACTER_MAX))
        fail(reader,
             "byte 0x%02X at offset %llu is not valid UTF-8; " SAVE_AS_UTF8 ", or name the "
             "encoding, such as --encoding WINDOWS-1258 for Vietnamese, or --encoding WINDOWS-1252 "
             "for Western European text",
             from[len], (unsigned long long)reader->offset);
    return len;
}

/* Converts buffered bytes and returns the length of the result. It stops at a NUL or at bytes that
 * are invalid in the encoding, and marks the reader as failed. */
static size_t convert_buffered(struct format_reader *reader, uint8_t *to, size_t space)
{
    struct reader_buffer *plain = &reader->plain;
    char *in = (char *)plain->bytes + plain->begin, *out = (char *)to;
    size_t in_left = buffered_len(plain), out_left = space;

    /* A call without input flushes a character that iconv has kept in case an accent follows. */
    bool flush = in_left == 0 && plain->ended;
    size_t rc = iconv(reader->iconv, flush ? NULL : &in, &in_left, &out, &out_left);

    /* EINVAL means an incomplete character, whose rest can still arrive until the file ends. */
    bool invalid = rc == (size_t)-1 && (errno == EILSEQ || (errno == EINVAL && plain->ended));
    reader->offset += buffered_len(plain) - in_left;
    plain->begin = plain->end - in_left;

    size_t len = strnlen((const char *)to, space - out_left);
    if (len < space - out_left)
        fail(reader,
             "the text has a zero character, which bcp writes for an empty string; check "
             "--encoding, "
             "or convert the file with: iconv -f %.40s -t UTF-8 | tr -d '\\0'",
             reader->encoding);
    else if (invalid)
        fail(reader,
             "the bytes at offset %llu are not valid %.40s; the file is truncated or damaged, or "
             "needs another --encoding",
             (unsigned long long)reader->offset, reader->encoding);
    return len;
}

/* Decodes the next bytes into `to`. `space` must be at least the size of a reader_buffer. */
static ssize_t decode(struct format_reader *reader, uint8_t *to, size_t space)
{
    struct reader_buffer *plain = &reader->plain;
    while (!reader->failed) {
        if (reader->decoding == READER_UNDETECTED && choose_decoding(reader) < 0)
            break;

        if (reader->decoding != READER_UNDETECTED) {
            size_t len = reader->decoding == READER_ICONV ? convert_buffered(reader, to, space)
                                                          : copy_buffered(reader, to);

            /* The bytes before an error are returned first, and the next call reports the error. */
            if (len > 0 || (plain->ended && !reader->failed))
                return (ssize_t)len;
        }

        /* Any other error of the refill has already set `failed`. */
        if (!reader->failed && refill(reader, plain, decompress) == -EAGAIN)
            return -EAGAIN;
    }
    return -EIO;
}

/* --- Records ---------------------------------------------------------------------------------- */

void format_reader_init(struct format_reader *reader, const struct splitter_options *options,
                        const char *encoding, format_reader_read_fn read, void *read_arg)
{
    _Static_assert(sizeof reader->plain.bytes <= FORMAT_CHUNK, "a splitter takes a whole buffer");
    memset(reader, 0, sizeof *reader);
    splitter_init(&reader->splitter, options);
    reader->read = read;
    reader->read_arg = read_arg;
    reader->encoding = encoding;
    if (encoding != NULL && strcmp(encoding, "binary") == 0)
        reader->decoding = READER_BYTES;
}

void format_reader_fini(struct format_reader *reader)
{
    if (reader->compression == READER_GZIP)
        inflateEnd(&reader->gzip);
    if (reader->decoding == READER_ICONV)
        iconv_close(reader->iconv);
    splitter_fini(&reader->splitter);
}

int format_reader_next(struct format_reader *reader, struct format_record *ret_record)
{
    struct splitter *s = &reader->splitter;
    while (!reader->finished) {
        int rc = splitter_next(s, ret_record);
        if (rc != 0 || s->ended || s->refused)
            return rc;

        size_t space;
        uint8_t *to = splitter_reserve(s, &space);
        ssize_t got = to != NULL ? decode(reader, to, space)
                                 : fail(reader, "there is not enough memory to read the file");
        if (got == -EAGAIN)
            return -EAGAIN;
        if (got < 0) {
            splitter_skip(s, s->end); /* to reach the line of the error */
            reader->finished = true;
            return splitter_fail(s, s->line, -EIO, "%s", reader->cause);
        }

        if (got == 0)
            splitter_end(s);

        /* The JSON format then need not check the encoding of each record again. */
        s->valid_utf8 = reader->decoding == READER_UTF8;
        splitter_filled(s, (size_t)got);
    }
    return 0;
}
