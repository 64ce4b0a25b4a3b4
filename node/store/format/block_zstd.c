/* block_zstd.c: masks the content hashes of a block, and compresses it with zstd (block_zstd.h).
 *
 * No block depends on an earlier one. Invalid input gives
 * an error code, never an assertion, because the bytes come from a disk. */
#include "node/store/format/block_zstd.h"

#include "node/base/env.h"

#include <internal/proto/record.h>

#include <zstd.h>

enum {
    /* The compression level. On sample records of a citizen registry, level 3 needs 7 % more space.
     * Level 13 needs 2 % less, and takes eight times as long. */
    LEVEL = 6,
    /* What the budget is charged. zstd's stable calls cannot tell the size of a context in advance,
     * so these were measured with full blocks. */
    ENCODER_BYTES = 240 << 10,
    DECODER_BYTES = 100 << 10,
    RAW_HASH = 16,
    RECORD_AT_HASH = 32 /* the offset of the content hash in a record (proto/record.h) */
};

struct zstd_encoder {
    ZSTD_CCtx *context;
    uint8_t masked[KHO_BLOCK_RAW_MAX];
};

struct zstd_decoder {
    ZSTD_DCtx *context;
};

struct zstd_encoder *zstd_encoder_create(struct shard_env *env)
{
    if (!env_charge(env, ENCODER_BYTES))
        return NULL;

    struct zstd_encoder *encoder = malloc(sizeof *encoder);
    ZSTD_CCtx *context = encoder != NULL ? ZSTD_createCCtx() : NULL;
    if (context == NULL) {
        free(encoder);
        env_refund(env, ENCODER_BYTES);
        return NULL;
    }

    encoder->context = context;
    return encoder;
}

void zstd_encoder_destroy(struct zstd_encoder *encoder, struct shard_env *env)
{
    if (encoder == NULL)
        return;
    ZSTD_freeCCtx(encoder->context);
    free(encoder);
    env_refund(env, ENCODER_BYTES);
}

struct zstd_decoder *zstd_decoder_create(struct shard_env *env)
{
    if (!env_charge(env, DECODER_BYTES))
        return NULL;

    struct zstd_decoder *decoder = malloc(sizeof *decoder);
    ZSTD_DCtx *context = decoder != NULL ? ZSTD_createDCtx() : NULL;
    if (context == NULL) {
        free(decoder);
        env_refund(env, DECODER_BYTES);
        return NULL;
    }

    decoder->context = context;
    return decoder;
}

void zstd_decoder_destroy(struct zstd_decoder *decoder, struct shard_env *env)
{
    if (decoder == NULL)
        return;
    ZSTD_freeDCtx(decoder->context);
    free(decoder);
    env_refund(env, DECODER_BYTES);
}

/* XORs each content hash with the hash of its value, so a second call undoes the first. Both calls
 * stop at the same invalid record, because the XOR never changes whether a record is valid. */
static void toggle_hashes(uint8_t *body, uint32_t len)
{
    struct record record;
    int size;
    for (uint32_t at = 0; (size = record_decode(body + at, len - at, &record)) > 0;
         at += (uint32_t)size) {
        if (record.codec != KHO_CODEC_NONE || record_is_tombstone(&record))
            continue;
        struct kho_id hash = content_hash(record.value, record.raw_len);
        for (size_t i = 0; i < sizeof hash.bytes; i++)
            body[at + RECORD_AT_HASH + i] ^= hash.bytes[i];
    }
}

uint32_t zstd_encode(struct zstd_encoder *encoder, const uint8_t *raw, uint32_t raw_len,
                     uint8_t *to, uint32_t capacity)
{
    KHO_ASSERT(raw_len <= sizeof encoder->masked && capacity > RAW_HASH);
    memcpy(to, content_hash(raw, raw_len).bytes, RAW_HASH);
    memcpy(encoder->masked, raw, raw_len);
    toggle_hashes(encoder->masked, raw_len);
    size_t len = ZSTD_compressCCtx(encoder->context, to + RAW_HASH, capacity - RAW_HASH,
                                   encoder->masked, raw_len, LEVEL);
    return ZSTD_isError(len) ? 0 : RAW_HASH + (uint32_t)len;
}

int zstd_decode(struct zstd_decoder *decoder, const uint8_t *stored, uint32_t stored_len,
                uint8_t *to, uint32_t raw_len)
{
    if (stored_len <= RAW_HASH ||
        ZSTD_decompressDCtx(decoder->context, to, raw_len, stored + RAW_HASH,
                            stored_len - RAW_HASH) != raw_len)
        return KHO_EMALFORMED;
    toggle_hashes(to, raw_len);
    return memcmp(content_hash(to, raw_len).bytes, stored, RAW_HASH) == 0 ? 0 : KHO_ECHECKSUM;
}
