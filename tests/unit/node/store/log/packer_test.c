/* packer_test.c: tests that blocks which do not compress cost few attempts, and that compressible
 * ones soon get their compression again. */
#include "node/store/log/packer.h"
#include "tests/lib/unit.h"

enum { RUN = 10 * COMPRESSION_SAMPLE_INTERVAL };

/* Packs a block with one record of `len` bytes, and returns true if it was compressed. */
static bool is_compressed(struct packer *packer, uint32_t collection, uint32_t len, bool is_text)
{
    static uint8_t value[BLOCK_RAW_MAX], raw[BLOCK_RAW_MAX], packed[BLOCK_RAW_MAX];
    uint64_t seed = collection;
    for (uint32_t i = 0; i < len; i++)
        value[i] = is_text ? 'a' : (uint8_t)kho_splitmix(&seed);
    struct record record = {.collection = collection,
                            .version = {.counter = 1},
                            .key = value,
                            .key_len = 1,
                            .value = value,
                            .raw_len = len,
                            .stored_len = len};
    uint32_t size = (uint32_t)record_size(&record);
    record_encode(&record, raw);

    uint8_t codec;
    uint32_t stored = packer_pack(packer, collection, raw, size, packed, &codec);
    if (codec == KHO_CODEC_NONE) {
        assert_int_equal(stored, size);
        assert_memory_equal(packed, raw, size);
    }
    return codec != KHO_CODEC_NONE;
}

static void pack_noise(struct packer *packer, uint32_t collection, uint32_t blocks)
{
    for (uint32_t i = 0; i < blocks; i++)
        assert_false(is_compressed(packer, collection, 8000, false));
}

/* After a run of any length, fewer than an interval of compressible blocks stay raw. After a short
 * run, none does. */
static void compression_resumes(void **state)
{
    uint32_t most_missed = 0;
    (void)state;
    for (uint32_t run = 0; run < RUN; run++) {
        struct packer packer = {0};
        uint32_t missed = 0;
        pack_noise(&packer, 1, run);
        while (!is_compressed(&packer, 1, 8000, true))
            assert_in_range(++missed, 1,
                            run < COMPRESSION_SAMPLE_INTERVAL ? 0 : COMPRESSION_SAMPLE_INTERVAL);
        assert_true(is_compressed(&packer, 1, 8000, true));
        most_missed = (uint32_t)kho_max(most_missed, missed);
    }
    assert_int_equal(most_missed, COMPRESSION_SAMPLE_INTERVAL - 1);
}

/* A run does not affect other collections, or small blocks. */
static void others_are_unaffected(void **state)
{
    (void)state;
    for (uint32_t other = 2; other < 3 * COMPRESSION_COLLECTIONS; other++) {
        struct packer packer = {0};
        pack_noise(&packer, 1, COMPRESSION_SAMPLE_INTERVAL + 1);
        assert_true(is_compressed(&packer, 1, 1000, true));
        assert_true(is_compressed(&packer, other, 8000, true));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(compression_resumes),
        cmocka_unit_test(others_are_unaffected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
