/* block_test.c: tests the on-disk format of blocks: round trips, and detection of every changed
 * byte. */
#include "node/base/env.h"
#include "node/store/format/block.h"
#include "tests/lib/unit.h"

static const struct identity OURS = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 3};

static uint32_t raw_fill(uint8_t *raw, uint32_t capacity, bool random, uint32_t *ret_records)
{
    struct kho_random generator;
    uint32_t used = 0, records = 0;
    uint8_t value[300];
    kho_random_init(&generator, 4);
    for (;; records++) {
        for (size_t i = 0; i < sizeof value; i++)
            value[i] = random ? (uint8_t)(kho_random_next(&generator) >> 40) : (uint8_t)(i % 7);
        struct record r = {.collection = 1,
                           .key_len = 3,
                           .version = {.counter = records + 1},
                           .raw_len = sizeof value,
                           .stored_len = sizeof value,
                           .hash = content_hash(value, sizeof value),
                           .key = (const uint8_t *)"key",
                           .value = value};
        if (used + record_size(&r) > capacity)
            break;
        used += (uint32_t)record_encode(&r, raw + used);
    }
    *ret_records = records;
    return used;
}

static uint32_t block_make(uint8_t *to, bool random, struct block_header *ret_header)
{
    static uint8_t raw[BLOCK_RAW_MAX];
    uint32_t records;
    uint32_t raw_len = raw_fill(raw, sizeof raw, random, &records);
    struct block_header header = {
        .sequence = 9, .segment = 5, .offset = 4288, .collection = 1, .records = records};
    header.raw_len = raw_len;
    header.stored_len = block_pack(NULL, raw, raw_len, to + BLOCK_HEADER, &header.codec);
    header.body_hash = content_hash(to + BLOCK_HEADER, header.stored_len);
    block_header_encode(&header, &OURS, to);
    *ret_header = header;
    return BLOCK_HEADER + header.stored_len;
}

/* Headers and bodies, both compressed and uncompressed, survive encoding and decoding. */
static void round_trip(void **state)
{
    static uint8_t block[BLOCK_HEADER + BLOCK_RAW_MAX], raw[BLOCK_RAW_MAX];
    (void)state;
    for (int random = 0; random < 2; random++) {
        struct block_header written, read;
        block_make(block, random != 0, &written);
        assert_int_equal(written.codec, random != 0 ? KHO_CODEC_NONE : KHO_CODEC_LZ4);
        assert_int_equal(block_header_decode(block, &OURS, &read), 0);
        assert_memory_equal(&read.body_hash, &written.body_hash, 16);
        assert_int_equal(read.sequence, 9);
        assert_int_equal(read.segment, 5);
        assert_int_equal(read.offset, 4288);
        assert_int_equal(read.records, written.records);
        assert_true(block_body_matches(&read, block + BLOCK_HEADER));
        assert_int_equal(block_unpack(NULL, &read, block + BLOCK_HEADER, raw), 0);
        struct record r;
        uint32_t offset = 0, count = 0;
        while (block_next(raw, read.raw_len, &offset, &r) == 1) {
            count++;
            assert_int_equal(r.version.counter, count);
            assert_true(record_value_matches(&r));
        }
        assert_int_equal(count, read.records);
        assert_int_equal(offset, read.raw_len);
    }
}

/* A block of already compressed values is not compressed again, unless it also holds enough
 * uncompressed data. */
static void compressed_values(void **state)
{
    static uint8_t raw[BLOCK_RAW_MAX], to[BLOCK_RAW_MAX], value[BLOCK_RAW_MAX], text[2000];
    (void)state;
    memset(value, 'v', sizeof value); /* LZ4 would shrink these bytes if it were applied to them. */
    memset(text, 't', sizeof text);
    for (uint32_t plain = 0; plain <= 6; plain++) {
        struct record r = {.collection = 1,
                           .key_len = 3,
                           .codec = KHO_CODEC_LZ4,
                           .version = {.counter = 1, .writer = 2},
                           .raw_len = 60000,
                           .stored_len = 10000,
                           .key = (const uint8_t *)"key",
                           .value = value};
        uint32_t raw_len = (uint32_t)record_encode(&r, raw);
        uint8_t codec;
        for (uint32_t i = 0; i < plain; i++) {
            struct record small = r;
            small.codec = KHO_CODEC_NONE;
            small.raw_len = small.stored_len = 950;
            small.value = text;
            raw_len += (uint32_t)record_encode(&small, raw + raw_len);
        }
        uint32_t stored = block_pack(NULL, raw, raw_len, to, &codec);
        assert_int_equal(codec, plain < 3 ? KHO_CODEC_NONE : KHO_CODEC_LZ4);
        assert_int_equal(stored == raw_len, plain < 3);
    }
}

/* A bit flip in any byte of the header or body is detected. */
static void flips(void **state)
{
    static uint8_t block[BLOCK_HEADER + BLOCK_RAW_MAX];
    struct block_header header, read;
    (void)state;
    uint32_t len = block_make(block, false, &header);
    for (uint32_t i = 0; i < len; i++)
        for (int bit = 0; bit < 8; bit += 7) {
            block[i] ^= (uint8_t)(1 << bit);
            int error = block_header_decode(block, &OURS, &read);
            if (i < BLOCK_HEADER)
                assert_true(error < 0);
            else
                assert_true(error == 0 && !block_body_matches(&read, block + BLOCK_HEADER));
            block[i] ^= (uint8_t)(1 << bit);
        }
}

/* An intact block from another cluster, incarnation or shard, or in another format, gets a specific
 * error. */
static void foreign(void **state)
{
    static uint8_t block[BLOCK_HEADER + BLOCK_RAW_MAX];
    struct block_header header;
    struct identity other = OURS;
    (void)state;
    block_make(block, false, &header);
    other.cluster.bytes[3] = 1;
    assert_int_equal(block_header_decode(block, &other, &header), KHO_ECLUSTER);
    other = OURS;
    other.incarnation.bytes[3] = 1;
    assert_int_equal(block_header_decode(block, &other, &header), KHO_EINCARNATION);
    other = OURS;
    other.shard = 4;
    assert_int_equal(block_header_decode(block, &other, &header), KHO_ESHARD);
    for (unsigned format = 0; format <= SEGMENT_FORMAT + 1; format++) {
        kho_store16(block + 4, (uint16_t)format);
        struct kho_id checksum = content_hash(block, 176);
        memcpy(block + 176, checksum.bytes, 16);
        assert_int_equal(block_header_decode(block, &OURS, &header),
                         format == SEGMENT_FORMAT ? 0 : KHO_EVERSION);
    }
}

/* Invalid header fields are refused even if the checksum is correct. */
static void hostile(void **state)
{
    static const struct {
        uint32_t at, value;
    } bad[] = {{72, 0}, {72, 48},   {72, BLOCK_BODY_MAX + 1}, {76, 0}, {76, 20 << 10}, {80, 0},
               {84, 3}, {64, 4289}, {72, 17 << 10},           {88, 1}, {112, 1},       {168, 1},
               {85, 1}};
    static uint8_t block[BLOCK_HEADER + BLOCK_RAW_MAX], copy[BLOCK_HEADER];
    struct block_header header;
    (void)state;
    block_make(block, false, &header);
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        memcpy(copy, block, BLOCK_HEADER);
        kho_store32(copy + bad[i].at, bad[i].value);
        struct kho_id checksum = content_hash(copy, 176);
        memcpy(copy + 176, checksum.bytes, 16);
        assert_int_equal(block_header_decode(copy, &OURS, &header), KHO_EMALFORMED);
    }
    /* The body does not decompress to its declared length. */
    static uint8_t raw[BLOCK_RAW_MAX];
    block_make(block, false, &header);
    header.raw_len -= 1;
    assert_int_equal(block_unpack(NULL, &header, block + BLOCK_HEADER, raw), KHO_EMALFORMED);
    header.raw_len += 1;
    header.stored_len -= 5;
    assert_int_equal(block_unpack(NULL, &header, block + BLOCK_HEADER, raw), KHO_EMALFORMED);
}

/* A zstd block restores its records exactly, even one whose value does not match its hash. It is
 * too small to hold the other hashes, and no change of its body yields different records. */
static void zstd_blocks(void **state)
{
    static uint8_t raw[BLOCK_RAW_MAX], body[BLOCK_RAW_MAX], back[BLOCK_RAW_MAX];
    struct shard_env env;
    struct block_header header = {0};
    (void)state;
    env_init(&env, 1 << 20, 1);
    struct zstd_encoder *encoder = zstd_encoder_create(&env);
    struct zstd_decoder *decoder = zstd_decoder_create(&env);
    header.raw_len = raw_fill(raw, sizeof raw, false, &header.records);
    uint32_t size = header.raw_len / header.records;
    for (uint8_t *record = raw; record < raw + header.raw_len; record += size) {
        record[size - 1] = record[8];
        memcpy(record + 32, content_hash(record + 75, size - 75).bytes, 16);
    }
    raw[size - 2] ^= 1;
    header.stored_len = block_pack(encoder, raw, header.raw_len, body, &header.codec);
    assert_int_equal(header.codec, BLOCK_CODEC_ZSTD);
    assert_true(header.stored_len < 16 * header.records);
    assert_int_equal(block_unpack(decoder, &header, body, back), 0);
    assert_memory_equal(back, raw, header.raw_len);
    for (uint32_t bit = 0; bit < 8 * header.stored_len; bit += 3) {
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
        if (block_unpack(decoder, &header, body, back) == 0)
            assert_memory_equal(back, raw, header.raw_len);
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    zstd_encoder_destroy(encoder, &env);
    zstd_decoder_destroy(decoder, &env);
    assert_int_equal(env.memory_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(round_trip), cmocka_unit_test(compressed_values),
        cmocka_unit_test(flips),      cmocka_unit_test(foreign),
        cmocka_unit_test(hostile),    cmocka_unit_test(zstd_blocks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
