/* block.h: the block, which is the unit of compression, hashing and reading inside a segment.
 *
 * A block is a header of 192 bytes and a body, at an offset that is a multiple of 64. The body is a
 * sequence of records in the encoding of proto/record.h, without padding. It holds either small
 * records (at most 16 KiB raw), which are compressed together with LZ4 or zstd if that saves space,
 * or one larger record, which is stored as it is. "Raw" means before block compression: a value
 * that its writer compressed stays compressed in the raw body. Encryption follows compression, and
 * does not change the length.
 *
 * A node never compresses records of different collections together. The length would otherwise
 * tell a writer how much its value has in common with a record that it may not read. Readers accept
 * such a block, because releases up to 0.5.0 have stored them.
 *
 * The block of a large record is *split*, so that its key can be read without its value. The first
 * BLOCK_KEY_PART (1,096) bytes of the body are the *key part*, which can be verified alone. They
 * hold the record's header, key and lineage, and then the start of the value, so the length of a
 * key stays secret. The rest of the body is the *value part*. Damage in either part loses the whole
 * block (R2). Releases up to 0.6.0 have split no blocks, and compaction splits those that it
 * copies.
 *
 * In an encrypted segment, each part is a unit of its own (encryption.h). Both tags cover the first
 * 96 bytes of the header, and both nonces have the authenticator's prefix. A part is therefore
 * valid only in its own place, and only together with the other part of the same write.
 *
 * Header (192 bytes)
 *    off len field
 *      0   4 magic "khoB"
 *      4   2 format       3
 *      6   2 encrypted    1 in an encrypted segment (encryption.h), else 0
 *      8   8 sequence     of the commit that contains the block
 *     16  16 cluster
 *     32  16 incarnation
 *     48   4 shard
 *     52   4 collection   of all its records, or 0 if they belong to several collections
 *     56   8 segment      id
 *     64   8 offset       of this header in the segment
 *     72   4 raw_len      of the uncompressed body, 49 to BLOCK_BODY_MAX; at most 16 KiB if
 *                         records > 1 or the codec is not none
 *     76   4 stored_len   of the body as stored; raw_len if the codec is none, else less
 *     80   4 records      at least 1, at most one per 49 bytes of raw_len
 *     84   1 codec        0 none, 1 LZ4 (block format), 2 zstd (block_zstd.h)
 *     85   1 split        1 if the block is split, else 0; 0 if raw_len is at most 16 KiB
 *     86   2 reserved, 0
 *     88   8 reserved, 0
 *     96  16 body_hash    XXH3-128, canonical byte order, of the body as stored
 *    112  16 key_check    the tag of the key part if it is encrypted, or else its XXH3-128 in
 *                         canonical byte order; 0 if the block is not split
 *    128  16 reserved, 0
 *    144  24 authenticator  of the first 96 bytes of the header, and of the value part, or of the
 *                         whole body if the block is not split; 0 if not encrypted
 *    168   8 reserved, 0
 *    176  16 checksum     XXH3-128, canonical byte order, of the preceding 176 bytes
 *
 * Cluster, incarnation, shard, segment, offset and sequence let a reader detect a misdirected or
 * stale block. If the header is intact and the body is not, the extent of the damage is still
 * known. */
#ifndef KHO_NODE_STORE_FORMAT_BLOCK_H
#define KHO_NODE_STORE_FORMAT_BLOCK_H

#include <internal/base/base.h>
#include <internal/proto/record.h>

#include "node/store/format/block_zstd.h"
#include "node/store/format/encryption.h"

enum {
    BLOCK_HEADER = 192,
    BLOCK_ALIGN = 64,
    BLOCK_RAW_MAX = KHO_BLOCK_RAW_MAX, /* raw size limit of a packed block */
    BLOCK_BODY_MAX = KHO_RECORD_MAX,
    BLOCK_KEY_PART = KHO_RECORD_PREFIX_MAX,
    SEGMENT_FORMAT = 3,                  /* the format version in all headers of a segment */
    BLOCK_CODEC_ZSTD = KHO_CODEC_LZ4 + 1 /* only for blocks on disk, and never on the wire */
};
#define BLOCK_MAGIC 0x426F686Bu /* "khoB" */

/* Identifies the shard that wrote a segment. Every header on disk contains the cluster, the
 * incarnation and the shard. In an encrypted segment, these are also authenticated. */
struct identity {
    struct kho_id cluster;
    struct kho_id incarnation;
    uint32_t shard;
    struct encryption encryption;
};

static inline bool identity_encrypts(const struct identity *identity)
{
    return identity->encryption.cipher != NULL;
}

struct block_header {
    uint64_t sequence;
    uint64_t segment;
    uint64_t offset;
    uint32_t collection;
    uint32_t raw_len;
    uint32_t stored_len;
    uint32_t records;
    uint8_t codec;
    bool split;
    bool encrypted; /* set by block_header_decode() */
    struct kho_id body_hash;
};

/* Completes a new block, whose body follows the header at `block`. It writes the header, splits the
 * block of a large record, and encrypts the body in an encrypted segment. `header.split` is
 * ignored, and so is `header.body_hash` in an encrypted segment. */
void block_seal(struct block_header header, const struct identity *identity, uint8_t *block);
/* Writes BLOCK_HEADER bytes to `to`, for a segment that is not encrypted. If the block is split,
 * its body must follow them. */
void block_header_encode(const struct block_header *header, const struct identity *identity,
                         uint8_t *to);
/* Writes the header of a block for an encrypted segment, and encrypts the body, which follows the
 * header at `block`. `header->body_hash` is ignored. */
void block_encrypt(const struct block_header *header, const struct identity *identity,
                   uint8_t *block);
/* Decodes BLOCK_HEADER bytes. Returns 0, KHO_EMALFORMED (not a block, a field is invalid, or the
 * block is not encrypted although its segment is), KHO_ECHECKSUM, KHO_EVERSION (another format), or
 * KHO_ECLUSTER, KHO_EINCARNATION or KHO_ESHARD if the block does not match `identity`. The caller
 * must check segment, offset and sequence. */
int block_header_decode(const uint8_t *from, const struct identity *identity,
                        struct block_header *ret_header);

/* Writes the fields that block, commit, segment and footer headers have in common: magic, format,
 * identity, and the 8 bytes at offset 8, which hold the sequence in the first two, or else the
 * segment id. */
void unit_header_begin(uint8_t *to, uint32_t magic, uint64_t sequence_or_segment,
                       const struct identity *identity);
/* Verifies the fields that unit_header_begin() writes, and the checksum at offset `checksum_at`.
 * Returns the same codes as block_header_decode(). */
int unit_header_check(const uint8_t *from, uint32_t magic, size_t checksum_at,
                      const struct identity *identity);

/* Packs `raw_len` bytes of records into `to`, which has space for `raw_len` bytes, and returns the
 * stored length. The records are compressed if that saves at least an eighth, unless they exceed
 * BLOCK_RAW_MAX or consist mostly of values that their writer has already compressed. The codec is
 * LZ4 if `zstd` is NULL. */
uint32_t block_pack(struct zstd_encoder *zstd, const uint8_t *raw, uint32_t raw_len, uint8_t *to,
                    uint8_t *ret_codec);
/* Returns true if the block at `block` is intact; its body can then be used. An encrypted body is
 * decrypted in place, so a block can be opened only once, and is destroyed if it is not intact. */
bool block_open(const struct block_header *header, const struct identity *identity, uint8_t *block);
/* Like block_open(), for only the key part of a split block. The value part need not be there. */
bool block_open_key(const struct block_header *header, const struct identity *identity,
                    uint8_t *block);
/* Unpacks the body of an opened block into `to` (raw_len bytes). Returns 0, KHO_EMALFORMED or
 * KHO_ECHECKSUM. */
int block_unpack(struct zstd_decoder *zstd, const struct block_header *header, const uint8_t *body,
                 uint8_t *to);
/* Returns true if the stored body matches its hash. The authentication tag is not checked. */
bool block_body_matches(const struct block_header *header, const uint8_t *body);
/* Decodes the record at *offset of an unpacked body and advances *offset. Returns 1 on success and
 * 0 at the end of the body. An invalid record gives KHO_EMALFORMED. */
int block_next(const uint8_t *raw, uint32_t raw_len, uint32_t *offset, struct record *ret_record);

/* Returns the bytes that a block occupies in its commit, including the padding up to the next
 * block. */
static inline uint64_t block_span(uint32_t stored_len)
{
    return kho_round_up(BLOCK_HEADER + (uint64_t)stored_len, BLOCK_ALIGN);
}

#endif
