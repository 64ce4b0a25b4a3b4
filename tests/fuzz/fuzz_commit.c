/* fuzz_commit.c: decodes commits and blocks as a corrupt disk could return them. Each input is
 * tried unchanged, and with the header checksums recomputed so that the code after those checks is
 * reached. */
#include "tests/fuzz/lib/codecs.h"
#include "tests/fuzz/lib/fuzz.h"

#include <internal/base/hash.h>

#include "node/store/format/segment.h"

enum { COMMIT_CAPACITY = 16384 };

static const struct identity g_identity = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 0};
static volatile uint64_t g_sink;

static void fix_checksums(uint8_t *header)
{
    XXH128_canonical_t canonical;
    XXH128_canonicalFromHash(&canonical, XXH3_128bits(header, 176));
    memcpy(header + 176, canonical.digest, 16);
}
static void walk_records(const uint8_t *body, const struct block_header *block)
{
    uint8_t *raw = malloc(block->raw_len);
    struct record record;
    uint32_t at = 0;
    if (raw == NULL)
        return;
    if (block_unpack(fuzz_zstd()->decoder, block, body, raw) == 0)
        while (block_next(raw, block->raw_len, &at, &record) > 0)
            g_sink += record.key[record.key_len - 1];
    free(raw);
}
static void check_input(const uint8_t *bytes, size_t len)
{
    struct commit_header header;
    struct commit_check check;
    struct kho_id checksum;
    struct block_header block;
    if (len < COMMIT_HEADER || commit_header_decode(bytes, &g_identity, &header, &checksum) != 0 ||
        header.length > len)
        return;
    commit_check(bytes, &header, &g_identity, &check);
    KHO_ASSERT(!(check.intact && check.torn));
    uint32_t at = COMMIT_HEADER;
    for (;;) {
        if (commit_next_block(bytes, &header, &g_identity, &at, &block) <= 0)
            break;
        const uint8_t *body = bytes + (block.offset - header.offset) + BLOCK_HEADER;
        g_sink += block_body_matches(&block, body);
        walk_records(body, &block);
    }
}
int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    check_input(bytes, len);
    if (len < COMMIT_HEADER + BLOCK_HEADER)
        return 0;
    uint8_t *fixed = malloc(len);
    if (fixed == NULL)
        return 0;
    memcpy(fixed, bytes, len);
    fix_checksums(fixed);
    fix_checksums(fixed + COMMIT_HEADER);
    check_input(fixed, len);
    free(fixed);
    return 0;
}
size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    uint8_t raw[4096];
    uint32_t raw_len = 0, records = 0;
    if (n > 1 || max < COMMIT_CAPACITY)
        return 0;
    for (uint32_t i = 0; i < 12; i++) {
        struct record record = {
            .collection = 1 + (n == 1 ? i % 2 : 0),
            .key_len = 5,
            .version = {100 + i, i},
            .raw_len = 100,
            .stored_len = 100,
            .key = (const uint8_t *)"key-0",
            .value = (const uint8_t *)"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
                                      "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
                                      "cccccc"};
        record.hash = content_hash(record.value, 100);
        raw_len += (uint32_t)record_encode(&record, raw + raw_len);
        records++;
    }
    memset(to, 0, COMMIT_CAPACITY);
    struct block_header block = {.sequence = 5,
                                 .segment = 3,
                                 .offset = 4096 + COMMIT_HEADER,
                                 .collection = n == 1 ? 0 : 1,
                                 .raw_len = raw_len,
                                 .records = records};
    uint8_t *body = to + COMMIT_HEADER + BLOCK_HEADER;
    block.stored_len = block_pack(NULL, raw, raw_len, body, &block.codec);
    block.body_hash = content_hash(body, block.stored_len);
    block_header_encode(&block, &g_identity, to + COMMIT_HEADER);
    struct commit_header header = {
        .sequence = 5,
        .segment = 3,
        .offset = 4096,
        .durable = 4,
        .epoch = 1,
        .blocks = 1,
        .length = (uint32_t)kho_round_up(COMMIT_HEADER + block_span(block.stored_len), 4096),
        .records = records};
    commit_hash_block_header(&header.headers_hash, to + COMMIT_HEADER);
    to[0] = 1; /* placeholder: the header, encoded below, makes the first sector non-zero */
    header.zero_sectors = zero_sectors(to, header.length);
    struct kho_id checksum;
    commit_header_encode(&header, &g_identity, to, &checksum);
    struct commit_check check;
    commit_check(to, &header, &g_identity, &check);
    KHO_ASSERT(check.intact);
    return header.length;
}
