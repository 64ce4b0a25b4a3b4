/* record.h: the encoding of one record, which is the same on the wire and in a block on disk.
 *
 *   off len field
 *     0   4 collection   the id of the collection
 *     4   2 key_len      1 to 1,024
 *     6   1 flags        KHO_RECORD_TOMBSTONE (1); the other bits are reserved and must be 0
 *     7   1 codec        0 if the value is uncompressed. 1 if the writer compressed it with LZ4,
 *                        once for all replicas, in chunks (value_codec.h). All nodes and clients
 *                        accept both, and copy a record without recompressing it
 *     8   8 counter      the version's counter, 1 to KHO_COUNTER_MAX
 *    16   4 writer       the version's writer
 *    20   4 raw_len      the uncompressed length of the value, 0 to 16 MiB; 0 for a tombstone
 *    24   4 stored_len   the length of the stored value. With codec 0 it equals raw_len. With
 *                        codec 1 it is less, but more than raw_len / 255, which is LZ4's limit
 *    28   4 expires_s    when the record expires, in seconds since 1970; 0 for never. It must be 0
 *                        in a tombstone
 *    32  16 hash         XXH3-128 of the uncompressed value (content_hash), unseeded, in canonical
 *                        order (big-endian, high half first); zero for a tombstone
 *    48     the key, then the lineage, then stored_len bytes of value
 *
 * A record's version is its ballot (R8). Its lineage has two more versions:
 *
 *     0  12 origin       counter and writer of the ballot that first proposed this value. It is the
 *                        version that applications see, and is never above the record's ballot
 *    12  12 parent       the origin of the value that this one replaced, or that value's ballot if
 *                        the writer did not read it; zero if the key had no record. In an
 *                        unprepared append, it equals the origin (R8.10)
 *
 * A version identifies one value (R6). Values are compared by content hash, because the same value
 * can be stored with different bytes.
 *
 * record_decode() checks everything except the hash and the chunks. value_matches() in
 * value_codec.h checks those. */
#ifndef KHO_INTERNAL_PROTO_RECORD_H
#define KHO_INTERNAL_PROTO_RECORD_H

#include <internal/base/base.h>
#include <internal/proto/key.h>
#include <internal/proto/version.h>
#include <kho/error.h>

/* The maximum uncompressed size of records that are compressed together, on disk or in a frame. */
#define KHO_BLOCK_RAW_MAX    (16u << 10)
#define KHO_RECORD_HEADER    48u
#define KHO_RECORD_TOMBSTONE 1u
#define KHO_LINEAGE_SIZE     24u
/* The most bytes that precede a record's value. */
#define KHO_RECORD_PREFIX_MAX (KHO_RECORD_HEADER + KHO_KEY_MAX + KHO_LINEAGE_SIZE)
#define KHO_RECORD_MAX        (KHO_RECORD_PREFIX_MAX + KHO_VALUE_MAX)

enum { KHO_CODEC_NONE = 0, KHO_CODEC_LZ4 = 1 };

struct lineage {
    struct version origin, parent;
};

static inline void lineage_encode(struct lineage lineage, uint8_t to[KHO_LINEAGE_SIZE])
{
    kho_store64(to, lineage.origin.counter);
    kho_store32(to + 8, lineage.origin.writer);
    kho_store64(to + 12, lineage.parent.counter);
    kho_store32(to + 20, lineage.parent.writer);
}
static inline struct lineage lineage_decode(const uint8_t from[KHO_LINEAGE_SIZE])
{
    return (struct lineage){.origin = {kho_load64(from), kho_load32(from + 8)},
                            .parent = {kho_load64(from + 12), kho_load32(from + 20)}};
}

/* A decoded record. `key`, `lineage` and `value` are borrowed, either from the decoded bytes or
 * from the caller that encodes the record. `value` may be NULL if only the header and key are
 * available. */
struct record {
    uint32_t collection;
    uint16_t key_len;
    uint8_t flags;
    uint8_t codec;
    struct version version;
    uint32_t raw_len;
    uint32_t stored_len;
    uint32_t expires_s;
    struct kho_id hash;
    const uint8_t *key;
    const uint8_t *lineage; /* encoded; NULL means that the origin is `version`, with no parent */
    const uint8_t *value;
};

/* Returns the size of what precedes the value: the header, the key and the lineage. */
static inline size_t record_prefix_size(const struct record *r)
{
    return (size_t)KHO_RECORD_HEADER + r->key_len + KHO_LINEAGE_SIZE;
}
static inline size_t record_size(const struct record *r)
{
    return record_prefix_size(r) + r->stored_len;
}
/* Returns the version that applications see. */
static inline struct version record_origin(const struct record *r)
{
    return r->lineage != NULL ? lineage_decode(r->lineage).origin : r->version;
}
/* Returns true for a rewrite, and for a write with KHO_IF_NEWER or KHO_IF_VERSION_KEEP_AGE. */
static inline bool record_has_earlier_origin(const struct record *r)
{
    const struct version origin = record_origin(r);
    return version_compare(origin, r->version) != 0 &&
           version_compare(origin, version_aged(r->version)) != 0;
}
static inline void record_encode_lineage(const struct record *r, uint8_t to[KHO_LINEAGE_SIZE])
{
    if (r->lineage != NULL)
        memcpy(to, r->lineage, KHO_LINEAGE_SIZE);
    else
        lineage_encode((struct lineage){.origin = r->version}, to);
}
/* Returns a hash of the record's content hash, lineage and expiry time. Two records with the same
 * version conflict if their results differ (R6). */
static inline struct kho_id record_identity(const struct record *r)
{
    struct kho_id id = r->hash;
    uint8_t lineage[KHO_LINEAGE_SIZE];
    record_encode_lineage(r, lineage);
    kho_store64(id.bytes, kho_load64(id.bytes) ^
                              XXH3_64bits_withSeed(lineage, KHO_LINEAGE_SIZE, r->expires_s));
    return id;
}
static inline bool record_is_tombstone(const struct record *r)
{
    return (r->flags & KHO_RECORD_TOMBSTONE) != 0;
}

/* Writes everything except the value, and returns record_prefix_size(). */
static inline size_t record_encode_header(const struct record *r, uint8_t *to)
{
    kho_store32(to, r->collection);
    kho_store16(to + 4, r->key_len);
    to[6] = r->flags;
    to[7] = r->codec;
    kho_store64(to + 8, r->version.counter);
    kho_store32(to + 16, r->version.writer);
    kho_store32(to + 20, r->raw_len);
    kho_store32(to + 24, r->stored_len);
    kho_store32(to + 28, r->expires_s);
    memcpy(to + 32, r->hash.bytes, 16);
    memcpy(to + KHO_RECORD_HEADER, r->key, r->key_len);
    record_encode_lineage(r, to + KHO_RECORD_HEADER + r->key_len);
    return record_prefix_size(r);
}
/* Returns the size of an encoded record, given its first KHO_RECORD_HEADER bytes. If the value is
 * compressed, its stored length is also added to *compressed_bytes, so that a caller can total the
 * compressed values of several records. */
static inline uint64_t record_size_from_header(const uint8_t *from, uint32_t *compressed_bytes)
{
    uint32_t stored_len = kho_load32(from + 24);
    *compressed_bytes += from[7] != KHO_CODEC_NONE ? stored_len : 0;
    return (uint64_t)KHO_RECORD_HEADER + kho_load16(from + 4) + KHO_LINEAGE_SIZE + stored_len;
}
/* Writes the whole record and returns its size, which is record_size(). */
static inline size_t record_encode(const struct record *r, uint8_t *to)
{
    size_t n = record_encode_header(r, to);
    if (r->stored_len > 0)
        memcpy(to + n, r->value, r->stored_len);
    return n + r->stored_len;
}

/* Returns the size of the header, key and lineage at `from`, or KHO_EMALFORMED if they are
 * truncated or a field is out of range. */
static inline int record_check_header(const uint8_t *from, size_t len)
{
    if (len < KHO_RECORD_HEADER)
        return KHO_EMALFORMED;

    uint32_t key_len = kho_load16(from + 4), flags = from[6], codec = from[7];
    uint64_t counter = kho_load64(from + 8);
    uint32_t raw_len = kho_load32(from + 20), stored_len = kho_load32(from + 24);
    if (key_len < 1 || key_len > KHO_KEY_MAX || flags > KHO_RECORD_TOMBSTONE ||
        codec > KHO_CODEC_LZ4 || (kho_load32(from + 28) != 0 && flags != 0))
        return KHO_EMALFORMED;
    if (counter < 1 || counter > KHO_COUNTER_MAX)
        return KHO_EMALFORMED;

    if (raw_len > KHO_VALUE_MAX || stored_len > raw_len)
        return KHO_EMALFORMED;
    if (codec == KHO_CODEC_NONE && stored_len != raw_len)
        return KHO_EMALFORMED;
    /* LZ4 cannot compress more than 255 to 1, so a larger raw_len is invalid. Rejecting it here
     * keeps the reader from allocating that much memory in vain. */
    if (codec == KHO_CODEC_LZ4 && (stored_len == raw_len || raw_len / 255 >= stored_len))
        return KHO_EMALFORMED;

    if ((flags & KHO_RECORD_TOMBSTONE) != 0 &&
        (raw_len != 0 || (kho_load64(from + 32) | kho_load64(from + 40)) != 0))
        return KHO_EMALFORMED;

    uint32_t prefix = KHO_RECORD_HEADER + key_len + KHO_LINEAGE_SIZE;
    if (len < prefix)
        return KHO_EMALFORMED;
    struct version origin = lineage_decode(from + KHO_RECORD_HEADER + key_len).origin;
    struct version ballot = {.counter = counter, .writer = kho_load32(from + 16)};
    return version_compare(origin, ballot) > 0 ? KHO_EMALFORMED : (int)prefix;
}
/* Decodes a validated header directly into *ret. Filling a local struct and copying it would be
 * slower, because the copy stalls until the stores have reached the CPU cache. */
static inline void record_fill(const uint8_t *from, const uint8_t *value, struct record *ret)
{
    ret->collection = kho_load32(from);
    ret->key_len = kho_load16(from + 4);
    ret->flags = from[6];
    ret->codec = from[7];
    ret->version.counter = kho_load64(from + 8);
    ret->version.writer = kho_load32(from + 16);
    ret->raw_len = kho_load32(from + 20);
    ret->stored_len = kho_load32(from + 24);
    memcpy(ret->hash.bytes, from + 32, 16);
    ret->expires_s = kho_load32(from + 28);
    ret->key = from + KHO_RECORD_HEADER;
    ret->lineage = ret->key + ret->key_len;
    ret->value = value;
}
/* Decodes all of a record except its value. Returns the result of record_check_header(). */
static inline int record_decode_header(const uint8_t *from, size_t len, struct record *ret)
{
    int header = record_check_header(from, len);
    if (header < 0)
        return header;
    record_fill(from, NULL, ret);
    return header;
}
/* Decodes a whole record. Returns its size in bytes, or KHO_EMALFORMED. */
static inline int record_decode(const uint8_t *from, size_t len, struct record *ret)
{
    int header = record_check_header(from, len);
    if (header < 0)
        return header;
    if (len - (size_t)header < kho_load32(from + 24))
        return KHO_EMALFORMED;
    record_fill(from, from + header, ret);
    return header + (int)ret->stored_len;
}

/* Returns true if the value matches the record's content hash. `value` must be set and the codec
 * must be 0; value_matches() handles both codecs. */
static inline bool record_value_matches(const struct record *r)
{
    KHO_ASSERT(r->codec == KHO_CODEC_NONE);
    if (record_is_tombstone(r))
        return true;
    struct kho_id hash = content_hash(r->value, r->raw_len);
    return kho_id_equal(&hash, &r->hash);
}

#endif
