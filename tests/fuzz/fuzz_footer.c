/* fuzz_footer.c: decodes footers as a corrupt disk could return them. Each input is tried
 * unchanged, and with its hashes recomputed so that the code after those checks is reached. */
#include "tests/fuzz/lib/fuzz.h"

#include "node/base/env.h"
#include "node/store/format/footer.h"

enum { ALIGNMENT = 512, FROM = 4096, AT = 1 << 20, SEED_ENTRIES = 40 };

static const struct identity g_identity = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 0};
static volatile uint64_t g_sink;

static void check_input(uint8_t *bytes, size_t len)
{
    struct footer_header header;
    struct footer footer;
    struct footer_cursor cursor;
    struct footer_entry entry;
    uint32_t entries = 0;
    if (len < FOOTER_HEADER || footer_header_decode(bytes, &g_identity, &header) != 0 ||
        header.length > len || footer_open(bytes, &header, &g_identity, &footer) != 0)
        return;
    for (uint32_t i = 0; i < header.footers; i++)
        g_sink += footer_ref_at(&footer, i).length;
    footer_begin(&cursor, &footer);
    while (footer_next_run(&cursor))
        for (; cursor.left > 0; entries++) {
            footer_next_entry(&cursor, &entry);
            KHO_ASSERT(entry.version.counter <= KHO_COUNTER_MAX);
            KHO_ASSERT(entry.partition < KHO_PARTITIONS_MAX);
        }
    KHO_ASSERT(entries == header.entries);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len < FOOTER_HEADER)
        return 0;
    uint8_t *fixed = fuzz_copy(bytes, len);
    check_input(fixed, len);
    struct kho_id hash =
        content_hash(fixed + FOOTER_HEADER, kho_min(kho_load32(fixed + 108), len - FOOTER_HEADER));
    memcpy(fixed + 160, hash.bytes, 16);
    hash = content_hash(fixed, 176);
    memcpy(fixed + 176, hash.bytes, 16);
    check_input(fixed, len);
    free(fixed);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    struct shard_env env;
    struct footer_builder builder;
    struct footer_ref before = {.offset = 8192, .length = 512, .from = FROM, .entries = 2};
    if (n > 1 || max < footer_bytes(SEED_ENTRIES, 1, ALIGNMENT))
        return 0;
    env_init(&env, 16u << 20, 1);
    int error = footer_builder_init(&builder, &env, FOOTER_ENTRIES);
    KHO_ASSERT(error == 0);
    if (n == 1)
        footer_builder_add_ref(&builder, &before);
    footer_builder_add_commit(&builder, 16384, 7, 3);
    for (uint32_t i = 0; i < SEED_ENTRIES; i++) {
        struct footer_entry entry = {
            .collection = 1 + i % (n + 1),
            .partition = i % 8,
            .fingerprint = {.high = i * 0x9E3779B97F4A7C15u, .low = (uint8_t)i},
            .version = {.counter = 1000 + i * 77, .writer = i % 3},
            .value_bytes = i % 5 == 0 ? 0 : i * 30,
            .location = (300 + i) << 6,
            .tombstone = i % 5 == 0};
        footer_builder_add(&builder, &entry);
    }
    struct footer_header header = {.segment = 3, .offset = AT, .last = 9};
    footer_encode(&builder, &g_identity, ALIGNMENT, &header, to);
    footer_builder_fini(&builder);
    return header.length;
}
