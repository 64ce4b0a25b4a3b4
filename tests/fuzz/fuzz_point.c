/* fuzz_point.c: checks that the reader of backup points accepts or rejects any file safely, and
 * that a file which it accepts can be written again with the same records.
 *
 * Input: flags (1 byte), and the file. Flag 1 corrects the file's size and its checksums, so that
 * the parsers behind them are reached. */
#include "tests/fuzz/lib/fuzz.h"

#include <internal/base/hash.h>

#include "client/tools/ops/backup/repository/point.h"

static struct point_block g_block;

static void fix_checksums(uint8_t *file, size_t len)
{
    if (len < POINT_HEADER)
        return;
    kho_store64(file + 144, len);
    kho_store64(file + POINT_HEADER - 8, XXH3_64bits(file, POINT_HEADER - 8));
    for (size_t at = POINT_HEADER, block_len; len - at >= POINT_BLOCK_HEADER; at += block_len) {
        block_len = POINT_BLOCK_HEADER + (size_t)kho_load32(file + at + 8);
        if (block_len > len - at)
            return;
        kho_store64(file + at,
                    XXH3_64bits_withSeed(file + at + 8, block_len - 8, kho_load64(file + 8) + at));
    }
}

static uint64_t record_hash(const struct kho_result *record, uint64_t seed)
{
    seed += record->version.counter + record->version.writer + record->expires_s;
    seed = XXH3_64bits_withSeed(record->key, record->key_len, seed + (uint64_t)record->deleted);
    return XXH3_64bits_withSeed(record->value, record->value_len, seed);
}

/* Reads a file, and writes its records to `out` unless that is NULL. Returns the reader's status,
 * and a hash of the records. */
static int read_point(FILE *in, FILE *out, uint64_t *ret_hash)
{
    struct point_reader reader;
    struct point_writer writer = {.out = NULL};
    KHO_ASSERT(fseeko(in, 0, SEEK_END) == 0);
    uint64_t size = (uint64_t)ftello(in);
    KHO_ASSERT(fseeko(in, 0, SEEK_SET) == 0);
    int rc = point_reader_init(&reader, in, size);
    if (rc == 0 && out != NULL)
        KHO_ASSERT(point_writer_init(&writer, out, &reader.point, &reader.map) == 0);
    *ret_hash = 0;
    while (rc == 0 && (rc = point_reader_next(&reader, &g_block)) > 0) {
        for (size_t i = 0; i < g_block.count; i++) {
            *ret_hash = record_hash(&g_block.records[i], *ret_hash);
            KHO_ASSERT(out == NULL || point_writer_add(&writer, &g_block.records[i]) == 0);
        }
        rc = 0;
    }
    KHO_ASSERT(rc == 0 || ((rc == KHO_ECHECKSUM || rc == KHO_EVERSION) && reader.problem != NULL));
    KHO_ASSERT(rc != 0 || out == NULL || point_writer_end(&writer) == 0);
    point_writer_fini(&writer);
    point_reader_fini(&reader);
    return rc;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    if (len < 2)
        return 0;
    uint8_t *file = fuzz_copy(bytes + 1, len - 1);
    uint64_t first, second;
    if ((bytes[0] & 1) != 0)
        fix_checksums(file, len - 1);
    FILE *in = fmemopen(file, len - 1, "r"), *out = tmpfile();
    KHO_ASSERT(in != NULL && out != NULL);
    if (read_point(in, out, &first) == 0) {
        rewind(out);
        KHO_ASSERT(read_point(out, NULL, &second) == 0 && first == second);
    }
    fclose(in);
    fclose(out);
    free(file);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const struct kho_result records[] = {
        {.key = "a", .key_len = 1, .value = "value value value value", .value_len = 23},
        {.key = "gone", .key_len = 4, .deleted = 1, .version = {.counter = 9, .writer = 1}},
        {.key = "empty", .key_len = 5, .expires_s = 7, .version = {.counter = 8}}};
    const struct point point = {.id = 5, .parent = n, .number = n + 1, .collection = "people"};
    const struct point_buffer map = {.bytes = (uint8_t[]){'m', 'a', 'p'}, .len = 3};
    struct point_writer writer;
    if (n > KHO_COUNT_OF(records) || max < 1024)
        return 0;
    FILE *out = tmpfile();
    KHO_ASSERT(out != NULL && point_writer_init(&writer, out, &point, &map) == 0);
    for (unsigned i = 0; i < n; i++)
        KHO_ASSERT(point_writer_add(&writer, &records[i]) == 0);
    KHO_ASSERT(point_writer_end(&writer) == 0);
    point_writer_fini(&writer);
    rewind(out);
    to[0] = 1;
    size_t len = 1 + fread(to + 1, 1, max - 1, out);
    fclose(out);
    return len;
}
