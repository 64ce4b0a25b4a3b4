/* fuzz_block.c: checks that any block body unpacks to records or to an error, that zstd restores
 * any raw body, and that a compressed value gives the same result whole and chunk by chunk.
 *
 * Input: the raw length (4 bytes), the codec (1 byte), then the stored body. */
#include "tests/fuzz/lib/codecs.h"
#include "tests/fuzz/lib/fuzz.h"

#include <internal/proto/value_codec.h>

#include "node/store/format/block.h"

enum { FIXED = 5 };

static const struct identity g_identity = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 0};
static uint8_t g_chunk[KHO_CHUNK_MAX];

/* Asserts that two ways of validating a value agree: unpacking it whole, as a reader does, and
 * checking it piece by piece as it arrives. */
static void check_value(const struct record *record)
{
    static uint8_t raw[1 << 17];
    struct value_check check;
    if (record_is_tombstone(record) || record->raw_len > sizeof raw)
        return;
    struct record fixed = *record;
    bool unpacks = value_unpack(record, raw) == 0;
    if (unpacks)
        fixed.hash = content_hash(raw, record->raw_len);
    KHO_ASSERT(value_matches(&fixed, g_chunk) == unpacks);
    value_check_begin(&check);
    for (uint32_t have = 0; have < record->stored_len;) {
        have = (uint32_t)kho_min((uint64_t)have + 1 + have % 97, record->stored_len);
        value_check_update(&check, &fixed, have, g_chunk);
    }
    KHO_ASSERT(value_check_end(&check, &fixed) == unpacks);
    if (!unpacks || record->raw_len == 0)
        return;
    static uint8_t packed[sizeof raw], back[sizeof raw];
    fixed.stored_len = value_pack(raw, record->raw_len, packed);
    if (fixed.stored_len == 0)
        return;
    fixed.codec = KHO_CODEC_LZ4;
    fixed.value = packed;
    KHO_ASSERT(value_unpack(&fixed, back) == 0);
    KHO_ASSERT(memcmp(back, raw, record->raw_len) == 0);
}

static void records(const struct block_header *header, const uint8_t *raw)
{
    struct record record;
    uint32_t at = 0, before = 0, count = 0;
    while (block_next(raw, header->raw_len, &at, &record) > 0) {
        KHO_ASSERT(at > before && at <= header->raw_len);
        before = at;
        count++;
        check_value(&record);
    }
    KHO_ASSERT(count <= header->raw_len / (KHO_RECORD_HEADER + 1));
}

/* Asserts that zstd restores a raw body exactly, even if its records or their hashes are invalid.
 */
static void check_zstd(struct block_header header, const uint8_t *raw)
{
    static uint8_t packed[BLOCK_RAW_MAX], back[BLOCK_RAW_MAX];
    if (header.raw_len > BLOCK_RAW_MAX)
        return;
    header.stored_len =
        block_pack(fuzz_zstd()->encoder, raw, header.raw_len, packed, &header.codec);
    KHO_ASSERT(block_unpack(fuzz_zstd()->decoder, &header, packed, back) == 0);
    KHO_ASSERT(memcmp(back, raw, header.raw_len) == 0);
}

/* Makes the input the start of a large record. Its block must open, in parts and as a whole, and
 * a changed byte must fail exactly the checks that cover it. */
static void check_split(struct block_header header, const uint8_t *bytes, size_t len)
{
    enum { BODY = BLOCK_RAW_MAX + 1 };
    static uint8_t block[BLOCK_HEADER + BODY];
    size_t changed = header.raw_len % (BLOCK_HEADER + 2 * BLOCK_KEY_PART);
    memset(block, 0, sizeof block);
    memcpy(block + BLOCK_HEADER, bytes, kho_min(len, BODY));
    header.raw_len = header.stored_len = BODY;
    header.codec = KHO_CODEC_NONE;
    header.body_hash = content_hash(block + BLOCK_HEADER, BODY);
    block_seal(header, &g_identity, block);

    KHO_ASSERT(block_header_decode(block, &g_identity, &header) == 0 && header.split);
    KHO_ASSERT(block_open(&header, &g_identity, block));

    /* The copy ends with the key part, so that a sanitizer sees any access beyond it. */
    struct record record;
    uint8_t *part = fuzz_copy(block, BLOCK_HEADER + BLOCK_KEY_PART);
    KHO_ASSERT(block_open_key(&header, &g_identity, part));
    KHO_ASSERT(record_decode_header(part + BLOCK_HEADER, BLOCK_KEY_PART, &record) ==
               record_decode_header(block + BLOCK_HEADER, BODY, &record));
    free(part);

    block[changed] ^= 1;
    bool valid = block_header_decode(block, &g_identity, &header) == 0;
    KHO_ASSERT(!valid || !block_open(&header, &g_identity, block));
    KHO_ASSERT((valid && block_open_key(&header, &g_identity, block)) ==
               (changed >= BLOCK_HEADER + BLOCK_KEY_PART));
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    uint8_t encoded[BLOCK_HEADER];
    if (len <= FIXED)
        return 0;
    struct block_header header = {.sequence = 1,
                                  .segment = 1,
                                  .offset = 4096 + 192,
                                  .raw_len = kho_load32(bytes),
                                  .codec = bytes[4],
                                  .stored_len = (uint32_t)(len - FIXED),
                                  .records = 1};
    if (header.codec == 0) {
        check_split(header, bytes + FIXED, len - FIXED);
        header.raw_len = header.stored_len;
    }
    if (header.stored_len > header.raw_len)
        return 0;
    header.body_hash = content_hash(bytes + FIXED, header.stored_len);
    /* Unpack the block only if its header is valid. */
    block_header_encode(&header, &g_identity, encoded);
    if (block_header_decode(encoded, &g_identity, &header) != 0)
        return 0;
    uint8_t *body = fuzz_copy(bytes + FIXED, header.stored_len), *raw = malloc(header.raw_len);
    KHO_ASSERT(raw != NULL);
    KHO_ASSERT(block_body_matches(&header, body));
    if (block_unpack(fuzz_zstd()->decoder, &header, body, raw) == 0) {
        records(&header, raw);
        check_zstd(header, raw);
    }
    free(raw);
    free(body);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static uint8_t raw[BLOCK_RAW_MAX], value[3000], packed[3000];
    uint32_t raw_len = 0;
    if (n > 5 || max < sizeof raw + FIXED)
        return 0;
    struct zstd_encoder *zstd = n > 3 ? fuzz_zstd()->encoder : NULL;
    n %= 4;
    for (uint32_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)(i / 64 % 3 + 'a');
    for (uint32_t i = 0; i < (n < 2 ? 8 : 1); i++) {
        struct record record = {.collection = 1,
                                .key_len = 5,
                                .version = {100 + i, i},
                                .raw_len = 120,
                                .stored_len = 120,
                                .key = (const uint8_t *)"key-0",
                                .value = value};
        record.hash = content_hash(value, record.raw_len);
        if (i == 3) {
            record.flags = KHO_RECORD_TOMBSTONE;
            record.raw_len = record.stored_len = 0;
            record.hash = (struct kho_id){{0}};
        } else if (n > 0) {
            record.codec = KHO_CODEC_LZ4;
            record.raw_len = n == 3 ? sizeof value : 1500;
            record.stored_len = value_pack(value, record.raw_len, packed);
            record.value = packed;
            record.hash = content_hash(value, record.raw_len);
        }
        raw_len += (uint32_t)record_encode(&record, raw + raw_len);
    }
    uint8_t codec;
    uint32_t stored = block_pack(zstd, raw, raw_len, to + FIXED, &codec);
    kho_store32(to, raw_len);
    to[4] = codec;
    return FIXED + stored;
}
