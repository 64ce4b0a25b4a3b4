/* compressed_value_test.c: tests values that the client has compressed. The node checks each
 * against the content hash of the uncompressed value, and stores and returns it unchanged. */
#include "tests/lib/node/server_rig.h"

#include <internal/proto/value_codec.h>

#include <lz4.h>

static struct serving_frame frame;
static uint8_t raw_value[KHO_VALUE_MAX], packed[KHO_VALUE_MAX];

/* Returns a record with `len` compressible bytes. Its compressed value is in `packed`. */
static struct record record_packed(const char *key, uint32_t len)
{
    for (uint32_t i = 0; i < len; i++)
        raw_value[i] = (uint8_t)(i % 97 < 60 ? 'a' + i % 7 : (i * 2654435761u) >> 24);
    struct record record = {.collection = 1,
                            .key_len = (uint16_t)strlen(key),
                            .codec = KHO_CODEC_LZ4,
                            .version = {.counter = 100, .writer = 7},
                            .raw_len = len,
                            .stored_len = value_pack(raw_value, len, packed),
                            .hash = content_hash(raw_value, len),
                            .key = (const uint8_t *)key,
                            .value = packed};
    assert_true(record.stored_len > 0);
    return record;
}

/* Defects of a value that cannot be detected from the record header alone. */
enum spoil { SPOIL_NOTHING, SPOIL_HASH, SPOIL_CHUNK, SPOIL_LENGTH, SPOIL_RAW, SPOIL_KINDS };

static void record_spoil(struct record *record, enum spoil spoil)
{
    if (spoil == SPOIL_HASH)
        record->hash.bytes[5] ^= 1;
    if (spoil == SPOIL_CHUNK)
        memset(packed + KHO_CHUNK_HEADER, 0xFF, 40); /* Invalid LZ4 data. */
    if (spoil == SPOIL_LENGTH)
        kho_store32(packed, kho_load32(packed) + 1);
    if (spoil == SPOIL_RAW)
        record->raw_len--;
}

static int32_t expected_of(enum spoil spoil)
{
    return spoil == SPOIL_NOTHING ? 0 : KHO_ECHECKSUM;
}

static void frame_add_packed(struct serving_frame *f, const struct record *record)
{
    record_encode(record, frame_add(f, (uint32_t)record_size(record)));
}

/* Asserts that the last stored record is identical to `sent`. */
static void expect_stored_unchanged(const struct record *sent)
{
    assert_true(fake->count > 0);
    const struct record *stored = &fake->records[fake->count - 1].record;
    assert_int_equal(stored->codec, KHO_CODEC_LZ4);
    assert_int_equal(stored->raw_len, sent->raw_len);
    assert_int_equal(stored->stored_len, sent->stored_len);
    assert_memory_equal(stored->value, sent->value, sent->stored_len);
}

/* WRITE checks each compressed value separately, and READ returns it unchanged. */
static void test_write(void **state)
{
    static const uint32_t lens[] = {1024, 65536, 65537, 200000};
    (void)state;
    for (size_t l = 0; l < KHO_COUNT_OF(lens); l++) {
        struct serving *s = serving_ready();
        struct wire_header header;
        frame_begin(&frame);
        for (int spoil = SPOIL_KINDS - 1; spoil >= 0; spoil--) {
            struct record record = record_packed("key-1", lens[l]);
            if (KHO_FRAME_MAX - frame.len < 2 * record_size(&record))
                continue;
            record_spoil(&record, (enum spoil)spoil);
            frame_add_packed(&frame, &record);
        }
        struct record good = record_packed("key-1", lens[l]);
        frame_add_packed(&frame, &good);
        uint32_t count = frame.count;
        uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
        serving_step(s);
        const uint8_t *body = serving_expect(s, 0, request, 0, &header);
        assert_int_equal(header.count, count);
        if (lens[l] < 100000) {
            assert_int_equal(count, SPOIL_KINDS + 1);
            for (uint32_t i = 0; i < SPOIL_KINDS; i++)
                assert_int_equal(status_at(body, i), expected_of(SPOIL_KINDS - 1 - i));
            assert_int_equal(fake->count, 2); /* The valid record was sent twice. */
        }
        assert_int_equal(status_at(body, count - 1), 0);
        expect_stored_unchanged(&good);
        frame_begin(&frame);
        frame_add_read(&frame, s, 1, "key-1", KHO_READ_RECORD, false);
        request = serving_send(s, 0, &frame, WIRE_READ, 0);
        serving_step(s);
        struct record read;
        body = serving_expect(s, 0, request, 0, &header);
        assert_int_equal(record_decode(body + WIRE_READ_RESPONSE,
                                       header.length - KHO_FRAME_HEADER - WIRE_READ_RESPONSE,
                                       &read),
                         record_size(&good));
        assert_memory_equal(read.value, packed, good.stored_len);
        serving_destroy(s);
    }
}

/* A record header with impossible lengths makes the frame malformed. */
static void test_malformed(void **state)
{
    (void)state;
    for (int c = 0; c < 2; c++) {
        struct serving *s = serving_ready();
        struct wire_header header;
        struct record record = record_packed("key-1", 5000);
        if (c == 0)
            record.raw_len = record.stored_len;
        else
            record.raw_len = record.stored_len * 255;
        frame_begin(&frame);
        frame_add_packed(&frame, &record);
        uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
        serving_step(s);
        serving_expect(s, 0, request, KHO_EMALFORMED, &header);
        assert_int_equal(fake->count, 0);
        serving_destroy(s);
    }
}

/* A frame may decompress to at most the size of the largest value. Four values of 4 MiB are
 * accepted. With one more byte, nothing of the frame is stored. */
static void test_bound(void **state)
{
    (void)state;
    enum { EACH = KHO_VALUE_MAX / 4 };
    memset(raw_value, 'z', sizeof raw_value);
    for (uint32_t more = 0; more < 2; more++) {
        struct serving *s = serving_ready();
        struct wire_header header;
        frame_begin(&frame);
        for (uint32_t i = 0; i < 4 + more; i++) {
            char key[] = {'k', 'e', 'y', '-', (char)('1' + i)};
            uint32_t len = i < 4 ? EACH : 1;
            bool compressed = i < 4;
            struct record record = {.collection = 1,
                                    .key_len = sizeof key,
                                    .codec = compressed ? KHO_CODEC_LZ4 : KHO_CODEC_NONE,
                                    .version = {.counter = 100, .writer = 7},
                                    .raw_len = len,
                                    .hash = content_hash(raw_value, len),
                                    .key = (const uint8_t *)key,
                                    .value = compressed ? packed : raw_value};
            record.stored_len = compressed ? value_pack(raw_value, len, packed) : len;
            frame_add_packed(&frame, &record);
        }
        uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE, 0);
        serving_step(s);
        const uint8_t *body =
            serving_expect(s, 0, request, more == 0 ? 0 : KHO_EMALFORMED, &header);
        assert_int_equal(fake->count, more == 0 ? 4 : 0);
        for (uint32_t i = 0; more == 0 && i < 4; i++)
            assert_int_equal(status_at(body, i), 0);
        serving_destroy(s);
    }
}

/* A compressed value inside WRITE_BLOCKS is malformed, because compressing twice would let a small
 * frame expand enormously. */
static void test_in_block(void **state)
{
    (void)state;
    for (int spoil = 0; spoil < SPOIL_KINDS; spoil++) {
        static uint8_t raw[KHO_BLOCK_RAW_MAX];
        struct serving *s = serving_ready();
        struct wire_header header;
        struct record record = record_packed("key-1", 8000), text = record;
        record_spoil(&record, (enum spoil)spoil);
        text.codec = KHO_CODEC_NONE;
        text.key = (const uint8_t *)"key-2";
        text.raw_len = text.stored_len = 6000;
        text.value = raw_value;
        text.hash = content_hash(raw_value, 6000);
        uint32_t raw_len = (uint32_t)record_encode(&record, raw);
        raw_len += (uint32_t)record_encode(&text, raw + raw_len);
        frame_begin(&frame);
        uint8_t *to = frame_add(&frame, WIRE_BLOCK_HEADER + KHO_BLOCK_RAW_MAX);
        int n = LZ4_compress_default((const char *)raw, (char *)to + WIRE_BLOCK_HEADER,
                                     (int)raw_len, KHO_BLOCK_RAW_MAX);
        struct wire_block_header block = {
            .raw_len = raw_len, .stored_len = (uint32_t)n, .records = 2};
        wire_block_header_encode(&block, to);
        frame.len -= KHO_BLOCK_RAW_MAX - (uint32_t)n;
        frame.count = 2;
        uint64_t request = serving_send(s, 0, &frame, WIRE_WRITE_BLOCKS, 0);
        serving_step(s);
        serving_expect(s, 0, request, KHO_EMALFORMED, &header);
        assert_int_equal(fake->count, 0);
        assert_int_equal(fake->blocks, 0);
        serving_destroy(s);
    }
}

static uint64_t large_begin(struct serving *s, const struct record *record)
{
    frame_begin(&frame);
    record_encode_header(record, frame_add(&frame, (uint32_t)record_prefix_size(record)));
    return serving_send(s, 0, &frame, WIRE_WRITE_LARGE, KHO_FRAME_MORE);
}

static void large_data(struct serving *s, uint64_t request, const struct record *record,
                       uint32_t step)
{
    for (uint32_t at = 0; at < record->stored_len;) {
        uint32_t bytes = (uint32_t)kho_min(record->stored_len - at, step);
        uint64_t next = s->next_request;
        frame_begin(&frame);
        memcpy(frame_add(&frame, bytes), record->value + at, bytes);
        frame.count = 0;
        s->next_request = request;
        at += bytes;
        serving_send(s, 0, &frame, WIRE_DATA,
                     at == record->stored_len ? KHO_FRAME_LAST_DATA : KHO_FRAME_MORE);
        s->next_request = next;
    }
}

/* WRITE_LARGE checks a value as it arrives, wherever the DATA frames split its chunks. */
static void test_large(void **state)
{
    static const uint32_t lens[] = {300000, 1 << 20, KHO_VALUE_MAX};
    static const uint32_t steps[] = {9973, 65536 + KHO_CHUNK_HEADER,
                                     KHO_FRAME_MAX - KHO_FRAME_HEADER};
    (void)state;
    for (size_t l = 0; l < KHO_COUNT_OF(lens); l++)
        for (size_t i = 0; i < KHO_COUNT_OF(steps); i++)
            for (int spoil = 0; spoil < SPOIL_KINDS; spoil++) {
                struct serving *s = serving_ready();
                struct wire_header header;
                uint64_t before = shard_stat(s->shard, STAT_memory_bytes);
                struct record record = record_packed("key-1", lens[l]);
                record_spoil(&record, (enum spoil)spoil);
                uint64_t request = large_begin(s, &record);
                large_data(s, request, &record, steps[i]);
                serving_step(s);
                assert_int_equal(status_at(serving_expect(s, 0, request, 0, &header), 0),
                                 expected_of((enum spoil)spoil));
                if (spoil == SPOIL_NOTHING)
                    expect_stored_unchanged(&record);
                else
                    assert_int_equal(fake->count, 0);
                assert_int_equal(shard_stat(s->shard, STAT_memory_bytes), before);
                serving_destroy(s);
            }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_write), cmocka_unit_test(test_malformed),
        cmocka_unit_test(test_bound), cmocka_unit_test(test_in_block),
        cmocka_unit_test(test_large),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
