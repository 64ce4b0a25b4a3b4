/* block_zstd.c: masks the content hashes of a block, and compresses it with zstd (block_zstd.h).
 *
 * Each context lives in one allocation, and no block depends on an earlier one. Invalid input gives
 * an error code, never an assertion, because the bytes come from a disk. */
#include "node/store/format/block_zstd.h"

#include "node/base/env.h"

#include <internal/proto/record.h>

#define ZSTD_STATIC_LINKING_ONLY /* declares the contexts that work in the caller's memory */
#include <zstd.h>

enum {
    /* The compression level. On sample records of a citizen registry, level 3 needs 7 % more space.
     * Level 13 needs 2 % less, and takes eight times as long. */
    LEVEL = 6,
    RAW_HASH = 16,
    RECORD_AT_HASH = 32 /* the offset of the content hash in a record (proto/record.h) */
};

struct zstd_encoder {
    ZSTD_CCtx *context;
    uint8_t masked[KHO_BLOCK_RAW_MAX];
    uint64_t workspace[];
};

struct zstd_decoder {
    ZSTD_DCtx *context;
    uint64_t workspace[];
};

static size_t encoder_workspace_bytes(void)
{
    return ZSTD_estimateCCtxSize_usingCParams(ZSTD_getCParams(LEVEL, KHO_BLOCK_RAW_MAX, 0));
}

struct zstd_encoder *zstd_encoder_create(struct shard_env *env)
{
    struct zstd_encoder *encoder =
        env_allocate(env, sizeof *encoder + encoder_workspace_bytes(), 0);
    if (encoder == NULL)
        return NULL;
    encoder->context = ZSTD_initStaticCCtx(encoder->workspace, encoder_workspace_bytes());
    KHO_ASSERT(encoder->context != NULL);
    return encoder;
}

void zstd_encoder_destroy(struct zstd_encoder *encoder, struct shard_env *env)
{
    env_release(env, encoder, sizeof *encoder + encoder_workspace_bytes());
}

struct zstd_decoder *zstd_decoder_create(struct shard_env *env)
{
    struct zstd_decoder *decoder = env_allocate(env, sizeof *decoder + ZSTD_estimateDCtxSize(), 0);
    if (decoder == NULL)
        return NULL;
    decoder->context = ZSTD_initStaticDCtx(decoder->workspace, ZSTD_estimateDCtxSize());
    KHO_ASSERT(decoder->context != NULL);
    return decoder;
}

void zstd_decoder_destroy(struct zstd_decoder *decoder, struct shard_env *env)
{
    env_release(env, decoder, sizeof *decoder + ZSTD_estimateDCtxSize());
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
