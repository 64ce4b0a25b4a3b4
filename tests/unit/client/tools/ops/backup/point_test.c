/* point_test.c: tests that the file of a backup point keeps its records, and that its reader finds
 * any damage. */
#include "client/tools/ops/backup/repository/point.h"
#include "tests/lib/unit.h"

#include <errno.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

static const struct point HEADER = {
    .id = 77,
    .parent = 76,
    .number = 4,
    .cluster = {1, 2, 3},
    .collection = "a-name-of-sixty-four-characters.a-name-of-sixty-four-characters.",
    .collection_id = 9,
    .kind = KHO_COLLECTION_LEDGER,
    .dataset = UINT64_MAX - 2,
    .started_ms = 1700000000000,
    .ended_ms = 1700000009000,
    .from = {{[47] = 5}},
    .to = {{[47] = 6}},
};

static const struct kho_result SMALL[] = {
    {.key = "k", .key_len = 1, .value = "v", .value_len = 1, .version = {5, 6}, .expires_s = 7},
    {.key = "gone", .key_len = 4, .deleted = 1, .version = {UINT64_C(1) << 62, UINT32_MAX}},
    {.key = "\0\n", .key_len = 2, .version = {1, 0}},
};

static uint8_t g_map[] = {'m', 'a', 'p'};
static const struct point_buffer MAP = {.bytes = g_map, .len = sizeof g_map};
/* LZ4 adds one byte to so short a map. */
enum { RECORDS_AT = POINT_HEADER + POINT_BLOCK_HEADER + sizeof g_map + 1 };

static struct point_block g_block;

/* Writes `count` records, repeating the `distinct` given ones. The caller frees the bytes. */
static struct point_buffer write_file(const struct kho_result *records, size_t distinct,
                                      size_t count)
{
    struct point_writer writer;
    FILE *out = tmpfile();
    assert_int_equal(point_writer_init(&writer, out, &HEADER, &MAP), 0);
    for (size_t i = 0; i < count; i++)
        assert_int_equal(point_writer_add(&writer, &records[i % distinct]), 0);
    assert_int_equal(point_writer_end(&writer), 0);
    struct point_buffer file = {.bytes = calloc(1, writer.point.size + 1),
                                .len = writer.point.size};
    rewind(out);
    assert_int_equal(fread(file.bytes, 1, file.len + 1, out), file.len);
    point_writer_fini(&writer);
    fclose(out);
    return file;
}

static void assert_record(const struct kho_result *found, const struct kho_result *expected)
{
    assert_int_equal(found->key_len, expected->key_len);
    assert_memory_equal(found->key, expected->key, expected->key_len);
    assert_int_equal(found->value_len, expected->value_len);
    assert_true(found->value_len == 0 ||
                memcmp(found->value, expected->value, found->value_len) == 0);
    assert_int_equal(found->version.counter, expected->version.counter);
    assert_int_equal(found->version.writer, expected->version.writer);
    assert_int_equal(found->expires_s, expected->expires_s);
    assert_int_equal(found->deleted, expected->deleted);
}

/* Returns the reader's error, or the number of records. Each must be the one that was written. */
static long read_file(uint8_t *bytes, size_t len, const struct kho_result *records, size_t distinct)
{
    struct point_reader reader;
    size_t count = 0;
    FILE *in = fmemopen(bytes, len, "r");
    int rc = point_reader_init(&reader, in, len);
    while (rc == 0 && (rc = point_reader_next(&reader, &g_block)) > 0) {
        for (size_t i = 0; i < g_block.count; i++)
            assert_record(&g_block.records[i], &records[count++ % distinct]);
        rc = 0;
    }
    point_reader_fini(&reader);
    fclose(in);
    return rc != 0 ? rc : (long)count;
}

/* A point keeps its data set, its time, its cursors and the map. */
static void test_header(void **state)
{
    struct point_buffer file = write_file(SMALL, 3, 3);
    struct point_reader reader;
    const struct point *point = &reader.point;
    (void)state;
    FILE *in = fmemopen(file.bytes, file.len, "r");
    assert_int_equal(point_reader_init(&reader, in, file.len), 0);
    assert_string_equal(point->collection, HEADER.collection);
    assert_true(point->id == 77 && point->parent == 76 && point->number == 4);
    assert_true(point->collection_id == 9 && point->kind == KHO_COLLECTION_LEDGER);
    assert_true(point->dataset == HEADER.dataset && point->started_ms == HEADER.started_ms);
    assert_int_equal(point->ended_ms, HEADER.ended_ms);
    assert_int_equal(reader.map.len, MAP.len);
    assert_memory_equal(reader.map.bytes, MAP.bytes, MAP.len);
    assert_true(point->records == 3 && point->size == file.len);
    assert_memory_equal(point->cluster, HEADER.cluster, sizeof HEADER.cluster);
    assert_memory_equal(&point->from, &HEADER.from, sizeof HEADER.from);
    assert_memory_equal(&point->to, &HEADER.to, sizeof HEADER.to);
    point_reader_fini(&reader);
    fclose(in);
    free(file.bytes);
}

/* Records survive in any number around the end of a block, and are compressed. */
static void test_round_trip(void **state)
{
    static const size_t counts[] = {0, 1, POINT_BLOCK_RECORDS, 3 * POINT_BLOCK_RECORDS + 1};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(counts); i++) {
        struct point_buffer file = write_file(SMALL, 3, counts[i]);
        assert_int_equal(read_file(file.bytes, file.len, SMALL, 3), counts[i]);
        assert_true(file.len < RECORDS_AT + 64 + counts[i]);
        free(file.bytes);
    }
}

/* The largest record fits into a block that is almost full, even if it does not compress. */
static void test_largest_record(void **state)
{
    uint8_t *noise = malloc(KHO_VALUE_MAX);
    uint64_t seed = 1;
    (void)state;
    for (size_t at = 0; at < KHO_VALUE_MAX; at += 8)
        kho_store64(noise + at, kho_splitmix(&seed));
    const struct kho_result records[] = {
        {.key = "a", .key_len = 1, .value = noise, .value_len = (256 << 10) - 26},
        {.key = noise, .key_len = KHO_KEY_MAX, .value = noise, .value_len = KHO_VALUE_MAX}};
    struct point_buffer file = write_file(records, 2, 3);
    assert_int_equal(read_file(file.bytes, file.len, records, 2), 3);
    free(file.bytes);
    free(noise);
}

/* Every flipped bit, every truncation and an appended byte are found. */
static void test_damage(void **state)
{
    struct point_buffer file = write_file(SMALL, 3, POINT_BLOCK_RECORDS + 2);
    (void)state;
    for (size_t bit = 0; bit < 8 * file.len; bit++) {
        file.bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        assert_int_equal(read_file(file.bytes, file.len, SMALL, 3), KHO_ECHECKSUM);
        file.bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    for (size_t len = 1; len <= file.len + 1; len++)
        assert_int_equal(read_file(file.bytes, len, SMALL, 3),
                         len == file.len ? POINT_BLOCK_RECORDS + 2 : KHO_ECHECKSUM);
    free(file.bytes);
}

/* An intact block is refused in the place of another one. */
static void test_misplaced_block(void **state)
{
    struct point_buffer file = write_file(SMALL, 1, (size_t)2 * POINT_BLOCK_RECORDS);
    size_t block_len = (file.len - RECORDS_AT) / 2;
    (void)state;
    memcpy(file.bytes + RECORDS_AT + block_len, file.bytes + RECORDS_AT, block_len);
    assert_int_equal(read_file(file.bytes, file.len, SMALL, 1), KHO_ECHECKSUM);
    free(file.bytes);
}

/* Another format is not mistaken for damage. */
static void test_other_format(void **state)
{
    struct point_buffer file = write_file(SMALL, 3, 3);
    (void)state;
    for (uint8_t format = 4; format <= 7; format += 3) {
        file.bytes[4] = format;
        kho_store64(file.bytes + POINT_HEADER - 8, XXH3_64bits(file.bytes, POINT_HEADER - 8));
        assert_int_equal(read_file(file.bytes, file.len, SMALL, 3), KHO_EVERSION);
    }
    free(file.bytes);
}

/* A point follows only an earlier one whose id and cursor it continues. A merged point skips
 * numbers. */
static void test_follows(void **state)
{
    const struct point previous = {.id = 76, .number = 3, .to = HEADER.from};
    (void)state;
    assert_true(point_follows(&HEADER, &previous));
    assert_false(point_follows(&HEADER, &(struct point){.id = 1, .number = 3, .to = HEADER.from}));
    assert_true(point_follows(&HEADER, &(struct point){.id = 76, .number = 2, .to = HEADER.from}));
    assert_false(point_follows(&HEADER, &(struct point){.id = 76, .number = 4, .to = HEADER.from}));
    assert_false(point_follows(&HEADER, &(struct point){.id = 76, .number = 3}));
}

/* The writer reports a full disk. */
static void test_full_disk(void **state)
{
    struct point_writer writer;
    FILE *out = fopen("/dev/full", "we");
    (void)state;
    assert_int_equal(point_writer_init(&writer, out, &HEADER, &MAP), 0);
    assert_int_equal(point_writer_add(&writer, &SMALL[0]), 0);
    assert_int_equal(point_writer_end(&writer), -ENOSPC);
    point_writer_fini(&writer);
    fclose(out);
}

/* A version dates its state, unless the point ended before the time. */
static void test_states_before_a_time(void **state)
{
    const uint64_t at_ms = HEADER.ended_ms;
    (void)state;
    g_block.records[0].version.counter = (at_ms + 3600000) << 20;
    g_block.records[1].version.counter = at_ms << 20;
    g_block.records[2].version.counter = (at_ms << 20) - 1;
    g_block.count = 3;
    point_block_keep_before(&g_block, &HEADER, 0);
    point_block_keep_before(&g_block, &HEADER, at_ms + 1);
    assert_int_equal(g_block.count, 3);
    point_block_keep_before(&g_block, &HEADER, at_ms);
    assert_int_equal(g_block.count, 1);
    assert_int_equal(g_block.records[0].version.counter, (at_ms << 20) - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_header),       cmocka_unit_test(test_states_before_a_time),
        cmocka_unit_test(test_round_trip),   cmocka_unit_test(test_largest_record),
        cmocka_unit_test(test_damage),       cmocka_unit_test(test_misplaced_block),
        cmocka_unit_test(test_other_format), cmocka_unit_test(test_follows),
        cmocka_unit_test(test_full_disk),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    point_block_fini(&g_block);
    return failed;
}
