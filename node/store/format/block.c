/* block.c: encodes, packs, verifies and unpacks blocks. block.h describes the format.
 *
 * To write a block, the records are concatenated, packed and hashed. The header is encoded once the
 * segment and offset are known. To read a block, the header is verified before any of its lengths
 * is used, and the body's hash or tag is verified before it is unpacked. Invalid input gives an
 * error code, never an assertion, because the bytes come from a disk. */
#include "node/store/format/block.h"

#include <assert.h>
#include <internal/base/mutation.h>
#include <internal/proto/block_codec.h>

/* The field offsets that block.h documents. */
enum {
    AT_SEQUENCE = 8,
    AT_CLUSTER = 16,
    AT_INCARNATION = 32,
    AT_SHARD = 48,
    AT_COLLECTION = 52,
    AT_SEGMENT = 56,
    AT_OFFSET = 64,
    AT_RAW = 72,
    AT_STORED = 76,
    AT_RECORDS = 80,
    AT_CODEC = 84,
    AT_SPLIT = 85,
    AT_HASH = 96,
    AT_KEY_CHECK = 112,
    AT_AUTHENTICATOR = 144,
    AT_CHECKSUM = 176
};
static_assert(AT_CHECKSUM + 16 == BLOCK_HEADER, "the checksum ends the header");
static_assert(BLOCK_HEADER % BLOCK_ALIGN == 0, "a block's body is aligned like its header");
static_assert(AT_AUTHENTICATOR + AUTHENTICATOR + 8 == AT_CHECKSUM, "8 bytes stay reserved");
static_assert(BLOCK_KEY_PART == 1096, "the length of a key part belongs to the stored format");

void unit_header_begin(uint8_t *to, uint32_t magic, uint64_t sequence_or_segment,
                       const struct identity *identity)
{
    kho_store32(to, magic);
    kho_store16(to + 4, SEGMENT_FORMAT);
    kho_store16(to + 6, identity_encrypts(identity));
    kho_store64(to + AT_SEQUENCE, sequence_or_segment);
    memcpy(to + AT_CLUSTER, identity->cluster.bytes, 16);
    memcpy(to + AT_INCARNATION, identity->incarnation.bytes, 16);
    kho_store32(to + AT_SHARD, identity->shard);
}

int unit_header_check(const uint8_t *from, uint32_t magic, size_t checksum_at,
                      const struct identity *identity)
{
    if (kho_load32(from) != magic)
        return KHO_EMALFORMED;

    /* The checksum comes first, so that corruption is not reported as another format or
     * identity. */
    struct kho_id checksum = content_hash(from, checksum_at);
    if (memcmp(checksum.bytes, from + checksum_at, 16) != 0)
        return KHO_ECHECKSUM;
    if (kho_load16(from + 4) != SEGMENT_FORMAT)
        return KHO_EVERSION;

    if (memcmp(from + AT_CLUSTER, identity->cluster.bytes, 16) != 0)
        return KHO_ECLUSTER;
    if (memcmp(from + AT_INCARNATION, identity->incarnation.bytes, 16) != 0)
        return KHO_EINCARNATION;
    if (kho_load32(from + AT_SHARD) != identity->shard)
        return KHO_ESHARD;

    /* The manifest decides whether a segment is encrypted, so a header cannot turn that off. */
    if (kho_load16(from + 6) != identity_encrypts(identity) &&
        !(magic == BLOCK_MAGIC && KHO_MUTATION(plaintext_block_accepted)))
        return KHO_EMALFORMED;
    return 0;
}

/* Writes the fields that precede the body's hash, and zeros after them. */
static void header_begin(const struct block_header *header, const struct identity *identity,
                         uint8_t *to)
{
    KHO_ASSERT(header->records > 0);
    KHO_ASSERT(header->stored_len <= header->raw_len);
    KHO_ASSERT(!header->split || header->stored_len > BLOCK_RAW_MAX);
    memset(to, 0, BLOCK_HEADER);
    unit_header_begin(to, BLOCK_MAGIC, header->sequence, identity);
    kho_store32(to + AT_COLLECTION, header->collection);
    kho_store64(to + AT_SEGMENT, header->segment);
    kho_store64(to + AT_OFFSET, header->offset);
    kho_store32(to + AT_RAW, header->raw_len);
    kho_store32(to + AT_STORED, header->stored_len);
    kho_store32(to + AT_RECORDS, header->records);
    to[AT_CODEC] = header->codec;
    to[AT_SPLIT] = header->split;
}

static void header_finish(struct kho_id body_hash, uint8_t *to)
{
    memcpy(to + AT_HASH, body_hash.bytes, 16);
    struct kho_id checksum = content_hash(to, AT_CHECKSUM);
    memcpy(to + AT_CHECKSUM, checksum.bytes, 16);
}

void block_header_encode(const struct block_header *header, const struct identity *identity,
                         uint8_t *to)
{
    KHO_ASSERT(!identity_encrypts(identity));
    header_begin(header, identity, to);
    if (header->split)
        memcpy(to + AT_KEY_CHECK, content_hash(to + BLOCK_HEADER, BLOCK_KEY_PART).bytes, 16);
    header_finish(header->body_hash, to);
}

/* Returns the value part of a split block, or the whole body of any other. */
static struct encrypted_unit main_unit(const struct block_header *header, uint8_t *block)
{
    uint32_t skip = header->split ? BLOCK_KEY_PART : 0;
    return (struct encrypted_unit){.offset = header->offset,
                                   .header = {block, AT_HASH},
                                   .body = block + BLOCK_HEADER + skip,
                                   .body_len = header->stored_len - skip};
}

/* Every header lies at a multiple of BLOCK_ALIGN, so no other unit has this odd offset. */
static struct encrypted_unit key_unit(const struct block_header *header, uint8_t *block)
{
    return (struct encrypted_unit){.offset = header->offset + 1,
                                   .header = {block, AT_HASH},
                                   .body = block + BLOCK_HEADER,
                                   .body_len = BLOCK_KEY_PART};
}

void block_encrypt(const struct block_header *header, const struct identity *identity,
                   uint8_t *block)
{
    KHO_ASSERT(header->offset % BLOCK_ALIGN == 0);
    header_begin(header, identity, block);
    if (header->split) {
        uint8_t authenticator[AUTHENTICATOR];
        const struct encrypted_unit key = key_unit(header, block);
        unit_encrypt(&identity->encryption, &key, authenticator);
        memcpy(block + AT_KEY_CHECK, authenticator + NONCE_PREFIX, CIPHER_TAG_SIZE);
    }

    const struct encrypted_unit unit = main_unit(header, block);
    unit_encrypt(&identity->encryption, &unit, block + AT_AUTHENTICATOR);
    header_finish(content_hash(block + BLOCK_HEADER, header->stored_len), block);
}

void block_seal(struct block_header header, const struct identity *identity, uint8_t *block)
{
    header.split = header.raw_len > BLOCK_RAW_MAX;
    if (identity_encrypts(identity))
        block_encrypt(&header, identity, block);
    else
        block_header_encode(&header, identity, block);
}

static bool reserved_fields_zero(const uint8_t *from, const struct block_header *h)
{
    static const uint8_t zeros[AT_CHECKSUM - AT_KEY_CHECK];
    size_t middle = AT_KEY_CHECK + (h->split ? 16 : 0);
    size_t tail = AT_AUTHENTICATOR + (h->encrypted ? AUTHENTICATOR : 0);
    return kho_load16(from + 6) == h->encrypted && from[AT_SPLIT] == h->split &&
           memcmp(from + AT_SPLIT + 1, zeros, AT_HASH - AT_SPLIT - 1) == 0 &&
           memcmp(from + middle, zeros, AT_AUTHENTICATOR - middle) == 0 &&
           memcmp(from + tail, zeros, AT_CHECKSUM - tail) == 0;
}

static int check_fields(const uint8_t *from, const struct block_header *h)
{
    if (h->records < 1 || h->raw_len < KHO_RECORD_HEADER + 1 || h->raw_len > BLOCK_BODY_MAX ||
        h->stored_len < 1 || h->stored_len > h->raw_len ||
        h->records > h->raw_len / (KHO_RECORD_HEADER + 1))
        return KHO_EMALFORMED;
    if (h->raw_len > BLOCK_RAW_MAX && (h->records > 1 || h->codec != KHO_CODEC_NONE))
        return KHO_EMALFORMED;
    if (h->split && h->raw_len <= BLOCK_RAW_MAX)
        return KHO_EMALFORMED;
    if (h->codec > BLOCK_CODEC_ZSTD || (h->codec == KHO_CODEC_NONE && h->stored_len != h->raw_len))
        return KHO_EMALFORMED;
    if (h->offset % BLOCK_ALIGN != 0 || !reserved_fields_zero(from, h))
        return KHO_EMALFORMED;
    return 0;
}

int block_header_decode(const uint8_t *from, const struct identity *identity,
                        struct block_header *ret_header)
{
    int error = unit_header_check(from, BLOCK_MAGIC, AT_CHECKSUM, identity);
    if (error != 0)
        return error;

    struct block_header h = {
        .sequence = kho_load64(from + AT_SEQUENCE),
        .segment = kho_load64(from + AT_SEGMENT),
        .offset = kho_load64(from + AT_OFFSET),
        .collection = kho_load32(from + AT_COLLECTION),
        .raw_len = kho_load32(from + AT_RAW),
        .stored_len = kho_load32(from + AT_STORED),
        .records = kho_load32(from + AT_RECORDS),
        .codec = from[AT_CODEC],
        .split = from[AT_SPLIT] == 1,
        .encrypted = kho_load16(from + 6) == 1,
    };
    memcpy(h.body_hash.bytes, from + AT_HASH, 16);

    error = check_fields(from, &h);
    if (error != 0)
        return error;
    *ret_header = h;
    return 0;
}

/* Returns true if compression is worth trying: values that their writer already compressed make up
 * at most four fifths of the bytes. Otherwise the block is unlikely to shrink by the eighth that
 * block_pack() requires. */
static bool worth_compressing(const uint8_t *raw, uint32_t raw_len)
{
    uint32_t compressed_bytes = 0;
    for (uint64_t at = 0; at + KHO_RECORD_HEADER <= raw_len;)
        at += record_size_from_header(raw + at, &compressed_bytes);
    return compressed_bytes <= raw_len - raw_len / 5;
}

uint32_t block_pack(struct zstd_encoder *zstd, const uint8_t *raw, uint32_t raw_len, uint8_t *to,
                    uint8_t *ret_codec)
{
    KHO_ASSERT(raw_len > KHO_RECORD_HEADER);
    if (raw_len <= BLOCK_RAW_MAX && worth_compressing(raw, raw_len)) {
        /* A saving of less than an eighth is not worth decompressing on every read. */
        uint32_t capacity = raw_len - raw_len / 8;
        uint32_t n = zstd != NULL ? zstd_encode(zstd, raw, raw_len, to, capacity)
                                  : compress_block(raw, raw_len, to, capacity);
        if (n > 0) {
            *ret_codec = zstd != NULL ? BLOCK_CODEC_ZSTD : KHO_CODEC_LZ4;
            return n;
        }
    }

    memcpy(to, raw, raw_len);
    *ret_codec = KHO_CODEC_NONE;
    return raw_len;
}

bool block_body_matches(const struct block_header *header, const uint8_t *body)
{
    struct kho_id hash = content_hash(body, header->stored_len);
    return kho_id_equal(&hash, &header->body_hash);
}

bool block_open_key(const struct block_header *header, const struct identity *identity,
                    uint8_t *block)
{
    KHO_ASSERT(header->split);
    const struct encrypted_unit key = key_unit(header, block);
    if (!header->encrypted)
        return memcmp(content_hash(key.body, key.body_len).bytes, block + AT_KEY_CHECK, 16) == 0;

    /* The two parts share one nonce prefix, so that parts of different writes cannot be mixed. */
    uint8_t authenticator[AUTHENTICATOR];
    memcpy(authenticator, block + AT_AUTHENTICATOR, NONCE_PREFIX);
    memcpy(authenticator + NONCE_PREFIX, block + AT_KEY_CHECK, CIPHER_TAG_SIZE);
    return unit_decrypt(&identity->encryption, &key, authenticator);
}

bool block_open(const struct block_header *header, const struct identity *identity, uint8_t *block)
{
    if (!header->encrypted)
        return block_body_matches(header, block + BLOCK_HEADER);

    /* The authentication tags detect every change, so the body's hash need not be checked. */
    if (header->split && !block_open_key(header, identity, block))
        return false;
    const struct encrypted_unit unit = main_unit(header, block);
    return unit_decrypt(&identity->encryption, &unit, block + AT_AUTHENTICATOR);
}

int block_unpack(struct zstd_decoder *zstd, const struct block_header *header, const uint8_t *body,
                 uint8_t *to)
{
    if (header->codec == KHO_CODEC_NONE) {
        memcpy(to, body, header->raw_len);
        return 0;
    }
    if (header->codec == BLOCK_CODEC_ZSTD)
        return zstd_decode(zstd, body, header->stored_len, to, header->raw_len);
    int n = LZ4_decompress_safe((const char *)body, (char *)to, (int)header->stored_len,
                                (int)header->raw_len);
    return n >= 0 && (uint32_t)n == header->raw_len ? 0 : KHO_EMALFORMED;
}

int block_next(const uint8_t *raw, uint32_t raw_len, uint32_t *offset, struct record *ret_record)
{
    KHO_ASSERT(*offset <= raw_len);
    if (*offset == raw_len)
        return 0;
    int n = record_decode(raw + *offset, raw_len - *offset, ret_record);
    if (n < 0)
        return n;
    *offset += (uint32_t)n;
    return 1;
}
