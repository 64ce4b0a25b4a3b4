/* point.c: the file format of a backup point; see point.h.
 *
 * The writer collects records until a block is full, and then compresses and writes it. It writes
 * the header last, because that has the totals. The reader verifies a block's checksum before it
 * decompresses the block.
 *
 * Failure: a checksum does not protect against a forged file, so the reader also checks every
 * length. */
#include "client/tools/ops/backup/repository/point.h"

#include <errno.h>
#include <lz4.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#define POINT_MAGIC 0x426F686Bu /* "khoB" */

enum {
    POINT_FORMAT = 5,
    POINT_FORMAT_LOCKED = 6,
    CHECKSUM_AT = POINT_HEADER - 8,
    RECORD_HEADER = 24,
    BLOCK_FULL = 256 << 10, /* a block ends with the record that reaches this size */
    BLOCK_RAW_MAX = BLOCK_FULL + RECORD_HEADER + KHO_KEY_MAX + KHO_VALUE_MAX
};

static int buffer_reserve(struct point_buffer *buffer, size_t capacity)
{
    if (capacity <= buffer->capacity)
        return 0;
    capacity = capacity + kho_min(capacity, BLOCK_FULL);
    uint8_t *bytes = realloc(buffer->bytes, capacity);
    if (bytes == NULL)
        return -ENOMEM;
    buffer->bytes = bytes;
    buffer->capacity = capacity;
    return 0;
}

static int stream_error(void)
{
    return errno != 0 ? -errno : -EIO;
}

static uint64_t block_checksum(const struct point *point, uint64_t offset, const uint8_t *block,
                               size_t len)
{
    return XXH3_64bits_withSeed(block + 8, len - 8, point_file_id(point) + offset);
}

struct identity point_identity(const struct point *point)
{
    return identity_of(point->cluster, point->collection_id);
}

bool point_same_collection(const struct point *a, const struct point *b)
{
    return identity_equal(point_identity(a), point_identity(b));
}

bool point_follows(const struct point *point, const struct point *previous)
{
    return point->parent == previous->id && point->number > previous->number &&
           memcmp(&point->from, &previous->to, sizeof point->from) == 0;
}

/* --- The header ------------------------------------------------------------------------------- */

static void header_encode(const struct point *point, uint8_t to[POINT_HEADER])
{
    uint64_t took_ms = point->ended_ms - kho_min(point->started_ms, point->ended_ms);
    memset(to, 0, POINT_HEADER);
    kho_store32(to, POINT_MAGIC);
    kho_store32(to + 4, point->locked ? POINT_FORMAT_LOCKED : POINT_FORMAT);
    kho_store64(to + 8, point->id);
    kho_store64(to + 16, point->parent);
    kho_store32(to + 24, point->number);
    kho_store32(to + 28, point->collection_id);
    memcpy(to + 32, point->cluster, 16);
    memcpy(to + 48, point->collection, strlen(point->collection));
    to[112] = point->kind;
    to[113] = point->lanes;
    kho_store16(to + 114, (uint16_t)point->pieces);
    kho_store32(to + 116, (uint32_t)kho_min(took_ms, UINT32_MAX));
    kho_store64(to + 120, point->dataset);
    kho_store64(to + 128, point->started_ms);
    kho_store64(to + 136, point->records);
    kho_store64(to + 144, point->size);
    memcpy(to + 152, point->from.bytes, 48);
    memcpy(to + 200, point->to.bytes, 48);
    kho_store64(to + CHECKSUM_AT, XXH3_64bits(to, CHECKSUM_AT));
}

uint64_t point_header_checksum(const struct point *point)
{
    uint8_t header[POINT_HEADER];
    header_encode(point, header);
    return kho_load64(header + CHECKSUM_AT);
}

/* Returns false if a field is out of range. */
static bool header_decode(const uint8_t from[POINT_HEADER], struct point *point)
{
    *point = (struct point){
        .id = kho_load64(from + 8),
        .parent = kho_load64(from + 16),
        .number = kho_load32(from + 24),
        .collection_id = kho_load32(from + 28),
        .kind = from[112],
        .lanes = from[113],
        .locked = kho_load32(from + 4) == POINT_FORMAT_LOCKED,
        .pieces = kho_load16(from + 114),
        .dataset = kho_load64(from + 120),
        .started_ms = kho_load64(from + 128),
        .ended_ms = kho_load64(from + 128) + kho_load32(from + 116),
        .records = kho_load64(from + 136),
        .size = kho_load64(from + 144),
    };
    memcpy(point->cluster, from + 32, 16);
    memcpy(point->collection, from + 48, 64);
    memcpy(point->from.bytes, from + 152, 48);
    memcpy(point->to.bytes, from + 200, 48);
    return point->id != 0 && point->number != 0 && point->kind <= KHO_COLLECTION_LEDGER &&
           collection_name_valid(point->collection, strlen(point->collection));
}

/* --- Writing ---------------------------------------------------------------------------------- */

static int write_bytes(struct point_writer *writer, const uint8_t *bytes, size_t len)
{
    errno = 0;
    return fwrite(bytes, 1, len, writer->out) == len ? 0 : stream_error();
}

static int write_block(struct point_writer *writer, const struct point_buffer *raw)
{
    int raw_len = (int)raw->len, bound = LZ4_compressBound(raw_len);
    int rc = buffer_reserve(&writer->stored, POINT_BLOCK_HEADER + (size_t)bound);
    if (rc != 0)
        return rc;

    uint8_t *block = writer->stored.bytes;
    int stored_len = LZ4_compress_default((const char *)raw->bytes,
                                          (char *)block + POINT_BLOCK_HEADER, raw_len, bound);
    KHO_ASSERT(stored_len > 0);

    size_t len = POINT_BLOCK_HEADER + (size_t)stored_len;
    kho_store32(block + 8, (uint32_t)stored_len);
    kho_store32(block + 12, (uint32_t)raw_len);
    kho_store64(block, block_checksum(&writer->point, writer->point.size, block, len));
    writer->point.size += len;
    writer->raw.len = writer->pending = 0;
    return write_bytes(writer, block, len);
}

int point_writer_init(struct point_writer *writer, FILE *out, const struct point *point,
                      const struct point_buffer *map)
{
    static const uint8_t placeholder[POINT_HEADER];
    KHO_ASSERT(map->len > 0 && map->len <= BLOCK_RAW_MAX);
    *writer = (struct point_writer){.out = out, .point = *point};
    writer->point.records = 0;
    writer->point.size = POINT_HEADER;
    int rc = write_bytes(writer, placeholder, sizeof placeholder);
    return rc == 0 ? write_block(writer, map) : rc;
}

int point_record_append(struct point_buffer *buffer, const struct kho_result *record)
{
    size_t value_len = record->deleted ? 0 : record->value_len;
    size_t len = RECORD_HEADER + record->key_len + value_len;
    KHO_ASSERT(record->key_len >= 1 && record->key_len <= KHO_KEY_MAX);
    KHO_ASSERT(value_len <= KHO_VALUE_MAX);
    int rc = buffer_reserve(buffer, buffer->len + len);
    if (rc != 0)
        return rc;

    uint8_t *to = buffer->bytes + buffer->len;
    kho_store16(to, (uint16_t)record->key_len);
    kho_store16(to + 2, record->deleted != 0);
    kho_store32(to + 4, (uint32_t)value_len);
    kho_store64(to + 8, record->version.counter);
    kho_store32(to + 16, record->version.writer);
    kho_store32(to + 20, record->deleted ? 0 : record->expires_s);
    memcpy(to + RECORD_HEADER, record->key, record->key_len);
    if (value_len > 0)
        memcpy(to + RECORD_HEADER + record->key_len, record->value, value_len);
    buffer->len += len;
    return 0;
}

int point_writer_add(struct point_writer *writer, const struct kho_result *record)
{
    int rc = point_record_append(&writer->raw, record);
    if (rc != 0)
        return rc;
    writer->point.records++;
    bool full = ++writer->pending == POINT_BLOCK_RECORDS || writer->raw.len >= BLOCK_FULL;
    return full ? write_block(writer, &writer->raw) : 0;
}

int point_writer_end(struct point_writer *writer)
{
    uint8_t header[POINT_HEADER];
    int rc = writer->pending > 0 ? write_block(writer, &writer->raw) : 0;
    if (rc != 0)
        return rc;
    if (fseeko(writer->out, 0, SEEK_SET) != 0)
        return stream_error();
    header_encode(&writer->point, header);
    return write_bytes(writer, header, sizeof header);
}

void point_writer_fini(struct point_writer *writer)
{
    free(writer->raw.bytes);
    free(writer->stored.bytes);
}

/* --- Reading ---------------------------------------------------------------------------------- */

static int damaged(struct point_reader *reader, const char *problem)
{
    reader->problem = problem;
    return KHO_ECHECKSUM;
}

static int read_bytes(struct point_reader *reader, uint8_t *to, size_t len)
{
    errno = 0;
    if (fread(to, 1, len, reader->in) == len)
        return 0;
    return ferror(reader->in) ? stream_error() : damaged(reader, "the file is truncated");
}

static int check_size(struct point_reader *reader, uint64_t size)
{
    if (size == reader->point.size)
        return 0;
    reader->offset = kho_min(size, reader->point.size);
    return damaged(reader, size < reader->point.size ? "the file is truncated"
                                                     : "data follows the last block");
}

size_t point_record_parse(const uint8_t *from, size_t len, struct kho_result *record)
{
    if (len < RECORD_HEADER)
        return 0;
    *record = (struct kho_result){
        .key = from + RECORD_HEADER,
        .key_len = kho_load16(from),
        .deleted = kho_load16(from + 2),
        .value_len = kho_load32(from + 4),
        .version = {.counter = kho_load64(from + 8), .writer = kho_load32(from + 16)},
        .expires_s = kho_load32(from + 20),
    };
    if (record->key_len < 1 || record->key_len > KHO_KEY_MAX || record->value_len > KHO_VALUE_MAX ||
        record->key_len + record->value_len > len - RECORD_HEADER || record->deleted > 1 ||
        (record->deleted && (record->value_len != 0 || record->expires_s != 0)))
        return 0;
    record->value = from + RECORD_HEADER + record->key_len;
    return RECORD_HEADER + record->key_len + record->value_len;
}

static bool block_parse(struct point_block *block)
{
    block->count = 0;
    for (size_t at = 0, len; at < block->raw.len; at += len) {
        if (block->count == POINT_BLOCK_RECORDS)
            return false;
        len = point_record_parse(block->raw.bytes + at, block->raw.len - at,
                                 &block->records[block->count++]);
        if (len == 0)
            return false;
    }
    return true;
}

/* Reads the next block into reader->stored, and verifies its lengths and its checksum. */
static int read_block(struct point_reader *reader)
{
    struct point_buffer *stored = &reader->stored;
    uint8_t header[POINT_BLOCK_HEADER];
    int rc = read_bytes(reader, header, sizeof header);
    if (rc != 0)
        return rc;

    /* No checksum has confirmed the lengths yet, so they are bounded before memory is allocated. */
    uint32_t stored_len = kho_load32(header + 8), raw_len = kho_load32(header + 12);
    stored->len = sizeof header + stored_len;
    if (raw_len == 0 || raw_len > BLOCK_RAW_MAX || stored_len > LZ4_COMPRESSBOUND(raw_len) ||
        stored->len > reader->point.size - reader->offset)
        return damaged(reader, "the block has an invalid length");

    rc = buffer_reserve(stored, stored->len);
    if (rc != 0)
        return rc;
    memcpy(stored->bytes, header, sizeof header);
    rc = read_bytes(reader, stored->bytes + sizeof header, stored_len);
    if (rc == 0 && kho_load64(header) !=
                       block_checksum(&reader->point, reader->offset, stored->bytes, stored->len))
        return damaged(reader, "the block does not match its checksum");
    return rc;
}

/* Reads the next block's contents into `raw`, and advances to the block after it. */
static int decompress_block(struct point_reader *reader, struct point_buffer *raw)
{
    int rc = read_block(reader);
    if (rc != 0)
        return rc;

    const uint8_t *stored = reader->stored.bytes;
    raw->len = kho_load32(stored + 12);
    rc = buffer_reserve(raw, raw->len);
    if (rc != 0)
        return rc;

    if (LZ4_decompress_safe((const char *)stored + POINT_BLOCK_HEADER, (char *)raw->bytes,
                            (int)kho_load32(stored + 8), (int)raw->len) != (int)raw->len)
        return damaged(reader, "the block cannot be decompressed");
    reader->offset += reader->stored.len;
    return 0;
}

int point_reader_init(struct point_reader *reader, FILE *in, uint64_t size)
{
    uint8_t header[POINT_HEADER];
    *reader = (struct point_reader){.in = in};
    int rc = read_bytes(reader, header, sizeof header);
    if (rc != 0)
        return rc;

    /* The checksum comes before the format, so that damage is not taken for a newer format. */
    if (kho_load32(header) != POINT_MAGIC)
        return damaged(reader, "the file does not start like a backup point");
    if (kho_load64(header + CHECKSUM_AT) != XXH3_64bits(header, CHECKSUM_AT))
        return damaged(reader, "the header does not match its checksum");
    if (kho_load32(header + 4) != POINT_FORMAT && kho_load32(header + 4) != POINT_FORMAT_LOCKED) {
        reader->problem =
            "the file has another format version; use the version of kho that wrote it";
        return KHO_EVERSION;
    }
    if (!header_decode(header, &reader->point))
        return damaged(reader, "the header is invalid");

    reader->offset = POINT_HEADER;
    rc = check_size(reader, size);
    return rc == 0 ? decompress_block(reader, &reader->map) : rc;
}

int point_reader_next(struct point_reader *reader, struct point_block *block)
{
    if (reader->offset == reader->point.size)
        return reader->records == reader->point.records
                   ? 0
                   : damaged(reader, "the number of records differs from that in the header");
    int rc = decompress_block(reader, &block->raw);
    if (rc != 0)
        return rc;
    if (!block_parse(block))
        return damaged(reader, "the preceding block's records are invalid");
    reader->records += block->count;
    return 1;
}

int point_reader_at(struct point_reader *reader, uint64_t offset, struct point_block *block)
{
    if (offset >= reader->point.size)
        return damaged(reader, "the index names a block after the last one");
    if (offset != reader->offset && fseeko(reader->in, (off_t)offset, SEEK_SET) != 0)
        return stream_error();
    reader->offset = offset;
    return point_reader_next(reader, block);
}

void point_reader_fini(struct point_reader *reader)
{
    free(reader->stored.bytes);
    free(reader->map.bytes);
}

void point_block_keep_before(struct point_block *block, const struct point *point,
                             uint64_t before_ms)
{
    size_t kept = 0;
    if (before_ms == 0 || point->ended_ms < before_ms)
        return;
    for (size_t i = 0; i < block->count; i++)
        if (block->records[i].version.counter >> 20 < before_ms)
            block->records[kept++] = block->records[i];
    block->count = kept;
}

void point_block_fini(struct point_block *block)
{
    free(block->raw.bytes);
}
