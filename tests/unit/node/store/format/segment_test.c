/* segment_test.c: tests the on-disk format of segment and commit headers, and the classification of
 * commits as intact, torn or corrupt. */
#include "node/store/format/segment.h"
#include "tests/lib/unit.h"

static const struct identity OURS = {.cluster = {{1}}, .incarnation = {{2}}, .shard = 3};
enum { LENGTH = 16384, BLOCKS = 3, BODY = 4000, AT = 8192 };

/* Builds a commit of three blocks with one random record each. */
static void commit_make(uint8_t *to, struct commit_header *ret_header)
{
    static uint8_t value[BODY - KHO_RECORD_HEADER - KHO_LINEAGE_SIZE - 1];
    struct kho_random random;
    uint32_t offset = COMMIT_HEADER;
    struct commit_header header = {.sequence = 12,
                                   .segment = 5,
                                   .offset = AT,
                                   .durable = 10,
                                   .epoch = 2,
                                   .written_ms = 99,
                                   .blocks = BLOCKS,
                                   .records = BLOCKS,
                                   .length = LENGTH,
                                   .predecessor = {{7}}};
    struct kho_id checksum;
    memset(to, 0, LENGTH);
    kho_random_init(&random, 1);
    for (uint32_t b = 0; b < BLOCKS; b++) {
        for (size_t i = 0; i < sizeof value; i++)
            value[i] = (uint8_t)(kho_random_next(&random) >> 30);
        struct record r = {.collection = 1,
                           .key_len = 1,
                           .version = {.counter = b + 1},
                           .raw_len = sizeof value,
                           .stored_len = sizeof value,
                           .hash = content_hash(value, sizeof value),
                           .key = (const uint8_t *)"k",
                           .value = value};
        record_encode(&r, to + offset + BLOCK_HEADER);
        struct block_header block = {.sequence = 12,
                                     .segment = 5,
                                     .offset = AT + offset,
                                     .collection = 1,
                                     .raw_len = BODY,
                                     .stored_len = BODY,
                                     .records = 1};
        block.body_hash = content_hash(to + offset + BLOCK_HEADER, BODY);
        block_header_encode(&block, &OURS, to + offset);
        commit_hash_block_header(&header.headers_hash, to + offset);
        offset += (uint32_t)block_span(BODY);
    }
    header.zero_sectors = zero_sectors(to + SECTOR, LENGTH - SECTOR);
    commit_header_encode(&header, &OURS, to, &checksum);
    *ret_header = header;
}

/* A segment header survives a round trip, and a bit flip in any of its bytes is detected. */
static void segment_header_round_trip(void **state)
{
    uint8_t bytes[SEGMENT_HEADER];
    struct segment_header header = {
        .segment = 7, .size = 32u << 20, .created_ms = 5, .alignment = 4096};
    struct segment_header read;
    (void)state;
    segment_header_encode(&header, &OURS, bytes);
    assert_int_equal(segment_header_decode(bytes, &OURS, &read), 0);
    assert_int_equal(read.segment, header.segment);
    assert_int_equal(read.size, header.size);
    assert_int_equal(read.created_ms, header.created_ms);
    assert_int_equal(read.alignment, header.alignment);
    for (uint32_t i = 0; i < SEGMENT_HEADER; i++) {
        bytes[i] ^= 0x20;
        assert_true(segment_header_decode(bytes, &OURS, &read) < 0);
        bytes[i] ^= 0x20;
    }
}

/* A segment header with invalid fields is refused even if its checksum is correct. */
static void segment_hostile(void **state)
{
    static const struct {
        uint32_t at;
        uint64_t value;
    } bad[] = {{52, 256},
               {52, 131072},
               {52, 4096 + 512},
               {56, 0},
               {56, SEGMENT_UNIT + SECTOR},
               {56, SEGMENT_BYTES_MAX + (uint64_t)SEGMENT_UNIT},
               {72, 1}};
    uint8_t bytes[SEGMENT_HEADER];
    struct segment_header header = {.segment = 7, .size = 32u << 20, .alignment = 4096};
    struct segment_header read = {.segment = 99};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        segment_header_encode(&header, &OURS, bytes);
        if (bad[i].at == 52)
            kho_store32(bytes + 52, (uint32_t)bad[i].value);
        else
            kho_store64(bytes + bad[i].at, bad[i].value);
        struct kho_id hash = content_hash(bytes, SEGMENT_HEADER - 16);
        memcpy(bytes + SEGMENT_HEADER - 16, hash.bytes, 16);
        assert_int_equal(segment_header_decode(bytes, &OURS, &read), KHO_EMALFORMED);
        assert_int_equal(read.segment, 99);
    }
}

/* A block is refused if its body or its header would extend past the end of its commit. */
static void block_beyond_the_end(void **state)
{
    static uint8_t bytes[LENGTH];
    struct commit_header header;
    struct commit_check check;
    struct block_header block;
    uint32_t last = COMMIT_HEADER + 2 * (uint32_t)block_span(BODY), offset = last;
    (void)state;
    commit_make(bytes, &header);
    assert_int_equal(block_header_decode(bytes + last, &OURS, &block), 0);
    block.raw_len = block.stored_len = LENGTH - last - BLOCK_HEADER + 1;
    block_header_encode(&block, &OURS, bytes + last);
    assert_int_equal(commit_next_block(bytes, &header, &OURS, &offset, &block), KHO_EMALFORMED);
    assert_int_equal(offset, last);
    commit_check(bytes, &header, &OURS, &check);
    assert_false(check.intact);
    assert_false(check.torn);
    offset = LENGTH - BLOCK_HEADER + BLOCK_ALIGN;
    assert_int_equal(commit_next_block(bytes, &header, &OURS, &offset, &block), KHO_EMALFORMED);
    /* A commit that declares more blocks than it holds is not intact either. */
    commit_make(bytes, &header);
    header.blocks++;
    commit_check(bytes, &header, &OURS, &check);
    assert_false(check.intact);
}

/* A commit header survives a round trip, and a bit flip in any of its bytes is detected. */
static void commit_header_round_trip(void **state)
{
    static uint8_t bytes[LENGTH];
    struct commit_header header, read;
    struct kho_id checksum;
    (void)state;
    commit_make(bytes, &header);
    assert_int_equal(commit_header_decode(bytes, &OURS, &read, &checksum), 0);
    assert_memory_equal(&read, &header, sizeof header);
    assert_memory_equal(checksum.bytes, bytes + COMMIT_HEADER - 16, 16);
    for (uint32_t i = 0; i < COMMIT_HEADER; i++) {
        bytes[i] ^= 0x20;
        assert_true(commit_header_decode(bytes, &OURS, &read, &checksum) < 0);
        bytes[i] ^= 0x20;
    }
}

/* A commit with a bit flip is never classified as intact or as torn. */
static void flips(void **state)
{
    static uint8_t bytes[LENGTH];
    struct commit_header header;
    struct commit_check check;
    (void)state;
    commit_make(bytes, &header);
    commit_check(bytes, &header, &OURS, &check);
    assert_true(check.intact && check.headers_valid && check.padding_valid && !check.torn);
    for (uint32_t i = COMMIT_HEADER; i < LENGTH; i++) {
        bytes[i] ^= 0x04;
        commit_check(bytes, &header, &OURS, &check);
        assert_false(check.intact);
        assert_false(check.torn);
        bytes[i] ^= 0x04;
    }
}

/* A commit with unwritten (zero) sectors is torn wherever they are, unless it also has other
 * damage. */
static void torn(void **state)
{
    static uint8_t whole[LENGTH], bytes[LENGTH];
    struct commit_header header;
    struct commit_check check;
    uint32_t data = COMMIT_HEADER + 3 * (uint32_t)block_span(BODY);
    (void)state;
    commit_make(whole, &header);
    for (uint32_t from = SECTOR; from < data; from += SECTOR)
        for (uint32_t count = 1; from + count * SECTOR <= LENGTH; count += 5) {
            memcpy(bytes, whole, LENGTH);
            memset(bytes + from, 0, (size_t)count * SECTOR);
            commit_check(bytes, &header, &OURS, &check);
            assert_false(check.intact);
            assert_true(check.torn);
        }
    /* The first block has a bit flip, and the last block has a missing sector. */
    memcpy(bytes, whole, LENGTH);
    bytes[600] ^= 1;
    memset(bytes + data - 3 * SECTOR, 0, SECTOR);
    commit_check(bytes, &header, &OURS, &check);
    assert_false(check.torn);
    /* A zero sector is no evidence of a torn write if the header says that the commit was written
     * with one. */
    header.zero_sectors += 1;
    memcpy(bytes, whole, LENGTH);
    memset(bytes + SECTOR, 0, SECTOR);
    commit_check(bytes, &header, &OURS, &check);
    assert_false(check.torn);
}

/* An empty commit is intact only if its header is followed by nothing but zeros. */
static void empty_commit(void **state)
{
    uint8_t bytes[4096] = {0};
    struct commit_header header = {.sequence = 2, .segment = 1, .offset = 4096, .length = 4096};
    struct commit_check check;
    struct kho_id checksum;
    (void)state;
    commit_header_encode(&header, &OURS, bytes, &checksum);
    commit_check(bytes, &header, &OURS, &check);
    assert_true(check.intact);
    bytes[4095] = 1;
    commit_check(bytes, &header, &OURS, &check);
    assert_false(check.intact);
}

/* A commit header with invalid fields is refused even if its checksum is correct. */
static void hostile(void **state)
{
    static const struct {
        uint32_t at, value;
    } bad[] = {{8, 0},           {72, 12},        {88, 0},  {88, 100}, {88, 21 << 20},
               {64, 8193},       {52, 10000},     {136, 2}, {92, 100}, {140, 1},
               {12, 0x40000000}, {84, 0x40000000}}; /* Impossibly high counters. */
    static uint8_t bytes[LENGTH];
    struct commit_header header;
    struct kho_id checksum;
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(bad); i++) {
        commit_make(bytes, &header);
        kho_store32(bytes + bad[i].at, bad[i].value);
        struct kho_id hash = content_hash(bytes, 176);
        memcpy(bytes + 176, hash.bytes, 16);
        assert_int_equal(commit_header_decode(bytes, &OURS, &header, &checksum), KHO_EMALFORMED);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(segment_header_round_trip),
        cmocka_unit_test(segment_hostile),
        cmocka_unit_test(block_beyond_the_end),
        cmocka_unit_test(commit_header_round_trip),
        cmocka_unit_test(flips),
        cmocka_unit_test(torn),
        cmocka_unit_test(empty_commit),
        cmocka_unit_test(hostile),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
