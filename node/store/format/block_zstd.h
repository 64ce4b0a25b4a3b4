/* block_zstd.h: the block codec for cold data, which only compaction writes (block.h).
 *
 * Body as stored
 *    off len field
 *      0  16 raw_hash     XXH3-128, canonical byte order, of the raw body
 *     16   … one zstd frame (RFC 8878) with the masked body, which is as long as the raw body
 *
 * A content hash does not compress, and would take a fifth of a small record's space. The masked
 * body is therefore the raw body with one change: in each record that has an uncompressed value and
 * is not a tombstone, the content hash is XORed with the hash of that value. The result is zero,
 * unless the value is corrupt. Masking a second time restores the raw body, so a value that did not
 * match its writer's hash before still does not. `raw_hash` detects a value that has changed in
 * between, which would otherwise get a hash that matches.
 *
 * zstd allocates its contexts itself, and the shard's budget is charged for them. */
#ifndef KHO_NODE_STORE_FORMAT_BLOCK_ZSTD_H
#define KHO_NODE_STORE_FORMAT_BLOCK_ZSTD_H

#include <internal/base/base.h>

struct shard_env;
struct zstd_encoder;
struct zstd_decoder;

/* An encoder takes about 240 KiB and a decoder 100 KiB. The functions that create them return NULL
 * if there is no memory. Those that destroy them allow NULL. */
struct zstd_encoder *zstd_encoder_create(struct shard_env *env);
void zstd_encoder_destroy(struct zstd_encoder *encoder, struct shard_env *env);
struct zstd_decoder *zstd_decoder_create(struct shard_env *env);
void zstd_decoder_destroy(struct zstd_decoder *decoder, struct shard_env *env);

/* Encodes a raw body of at most KHO_BLOCK_RAW_MAX bytes. Returns the stored length, or 0 if that
 * would exceed `capacity`, or if the heap is exhausted. A full block takes about 200 µs. */
uint32_t zstd_encode(struct zstd_encoder *encoder, const uint8_t *raw, uint32_t raw_len,
                     uint8_t *to, uint32_t capacity);
/* Decodes a stored body into the `raw_len` bytes at `to`. Returns 0, KHO_EMALFORMED or
 * KHO_ECHECKSUM. */
int zstd_decode(struct zstd_decoder *decoder, const uint8_t *stored, uint32_t stored_len,
                uint8_t *to, uint32_t raw_len);

#endif
