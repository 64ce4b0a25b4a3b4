/* manifest_test.c: tests that a manifest with a correct checksum but invalid fields is refused.
 * Whatever compaction asserts about the segment list must be validated when the list is read. */
#include "tests/lib/unit.h"

#include "node/base/env.h"
#include "node/store/format/manifest.h"

enum { SEGMENTS = 4 };

struct encoded {
    struct shard_env env;
    uint8_t bytes[4096];
    size_t length;
};

/* Encodes a manifest of sealed segments whose last sequence numbers are `lasts`. The log starts
 * after sequence number `base`. */
static void make(struct encoded *encoded, uint64_t base, const uint64_t *lasts)
{
    struct manifest manifest;
    env_init(&encoded->env, 1u << 20, 1);
    manifest_init(&manifest, &encoded->env);
    manifest.shard_count = 1;
    manifest.identity.cluster.bytes[0] = 1;
    manifest.next_segment = SEGMENTS + 1;
    manifest.base = base;
    assert_int_equal(manifest_set_partitions(&manifest, 16), 0);
    for (uint32_t i = 0; i < SEGMENTS; i++) {
        struct segment segment = {.id = i + 1,
                                  .size = 1 << 20,
                                  .alignment = 4096,
                                  .sealed = true,
                                  .end = 8192,
                                  .last_sequence = lasts[i],
                                  .file = -1};
        assert_int_equal(manifest_add_segment(&manifest, &segment), 0);
    }
    encoded->length = manifest_length(&manifest);
    assert_true(encoded->length <= sizeof encoded->bytes);
    manifest_encode(&manifest, encoded->bytes);
    manifest_fini(&manifest);
}

static int decode(struct encoded *encoded)
{
    struct manifest manifest;
    manifest_init(&manifest, &encoded->env);
    int error = manifest_decode(&manifest, encoded->bytes, encoded->length);
    manifest_fini(&manifest);
    assert_int_equal(encoded->env.memory_bytes, 0);
    return error;
}

/* Recomputes the checksum of a modified manifest, over the bytes that manifest.h specifies. */
static void reseal(struct encoded *encoded)
{
    XXH128_canonical_t canonical;
    uint64_t seed = XXH3_64bits(encoded->bytes, 16);
    XXH128_canonicalFromHash(
        &canonical, XXH3_128bits_withSeed(encoded->bytes + 32, encoded->length - 32, seed));
    memcpy(encoded->bytes + 16, canonical.digest, 16);
}

/* The last sequence numbers of segments must not decrease. They may be equal, because a reclaimed
 * segment passes its number to its predecessor. */
static void sequences_never_decrease(void **state)
{
    static struct encoded encoded;
    (void)state;
    make(&encoded, 10, (const uint64_t[]){10, 20, 20, 30});
    assert_int_equal(decode(&encoded), 0);
    make(&encoded, 10, (const uint64_t[]){10, 20, 19, 30});
    assert_int_equal(decode(&encoded), KHO_EMALFORMED);
    make(&encoded, 11, (const uint64_t[]){10, 20, 20, 30});
    assert_int_equal(decode(&encoded), KHO_EMALFORMED);
}

/* A manifest is refused if any of its increasing counters is so high that it could overflow. */
static void nothing_overflows(void **state)
{
    static const size_t at[] = {72, 80, 88, 96, 104, 136, 160};
    static struct encoded encoded;
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(at); i++) {
        make(&encoded, 0, (const uint64_t[]){10, 20, 20, 30});
        assert_int_equal(decode(&encoded), 0);
        kho_store64(encoded.bytes + at[i], UINT64_MAX);
        reseal(&encoded);
        assert_int_equal(decode(&encoded), KHO_EMALFORMED);
    }
    make(&encoded, 0, (const uint64_t[]){10, 20, 20, UINT64_MAX});
    assert_int_equal(decode(&encoded), KHO_EMALFORMED);
}

/* For each segment, the manifest records what percentage of its stored bytes compaction wrote. That
 * percentage survives decoding and encoding for any number of stored bytes. A number that would
 * overflow the arithmetic is refused. */
static void copied_percent_is_stable(void **state)
{
    static const uint64_t sizes[] = {100, 199, 1000064, UINT32_MAX};
    static struct encoded encoded;
    uint8_t *segment = encoded.bytes + MANIFEST_HEADER, again[sizeof encoded.bytes];
    (void)state;
    make(&encoded, 0, (const uint64_t[]){10, 20, 20, 30});
    for (size_t i = 0; i < KHO_COUNT_OF(sizes) * 101; i++) {
        struct manifest manifest;
        segment[21] = (uint8_t)(i % 101);
        kho_store64(segment + 64, sizes[i / 101]);
        reseal(&encoded);
        manifest_init(&manifest, &encoded.env);
        assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
        manifest_encode(&manifest, again);
        manifest_fini(&manifest);
        assert_memory_equal(again, encoded.bytes, encoded.length);
    }
    kho_store64(segment + 64, UINT32_MAX + UINT64_C(1));
    reseal(&encoded);
    assert_int_equal(decode(&encoded), KHO_EMALFORMED);
}

/* The promise mark is stored. Any other format is refused, even if its header is shorter. */
static void promise_mark_and_format(void **state)
{
    static struct encoded encoded;
    (void)state;
    make(&encoded, 0, (const uint64_t[]){10, 20, 20, 30});
    for (uint64_t mark = 0; mark <= 77; mark += 77) {
        struct manifest manifest;
        manifest_init(&manifest, &encoded.env);
        assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
        manifest.promise_mark = mark;
        manifest_encode(&manifest, encoded.bytes);
        manifest_fini(&manifest);
        assert_int_equal(kho_load64(encoded.bytes + 160), mark);
    }
    assert_int_equal(decode(&encoded), 0);
    for (unsigned format = 0; format <= MANIFEST_FORMAT + 1; format++) {
        kho_store16(encoded.bytes + 4, (uint16_t)format);
        reseal(&encoded);
        assert_int_equal(decode(&encoded), format >= 10 && format <= 12 ? 0 : KHO_EVERSION);
    }
    encoded.length = 192;
    kho_store64(encoded.bytes + 8, encoded.length);
    reseal(&encoded);
    assert_int_equal(decode(&encoded), KHO_EVERSION);
}

/* The state of erasures survives a round trip, and is validated. */
static void erasure_state(void **state)
{
    static struct encoded encoded;
    const struct manifest_erasure erasure = {2, SEGMENTS + 1, 4, 5, 6, 7, true, true, 0};
    struct manifest manifest;
    (void)state;
    make(&encoded, 0, (const uint64_t[]){10, 20, 20, 30});
    manifest_init(&manifest, &encoded.env);
    assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
    manifest.recompact_below = 3;
    manifest.erasure = erasure;
    encoded.length = manifest_length(&manifest);
    manifest_encode(&manifest, encoded.bytes);
    manifest_fini(&manifest);
    manifest_init(&manifest, &encoded.env);
    assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
    assert_int_equal(manifest.recompact_below, 3);
    assert_int_equal(manifest.listed, SEGMENTS);
    assert_memory_equal(&manifest.erasure, &erasure, offsetof(struct manifest_erasure, undone));
    assert_true(manifest.erasure.undone && manifest.erasure.repeating &&
                manifest.erasure.raised_in == 0);
    manifest_fini(&manifest);
    kho_store64(encoded.bytes + 208, SEGMENTS + 2);
    reseal(&encoded);
    assert_int_equal(decode(&encoded), KHO_EMALFORMED);
}

/* A sealed segment keeps its summary, its flags and its mark. An unsealed one counts as recovered.
 * A mark must lie between the segment's id and the highest boundary. */
static void summaries_and_marks(void **state)
{
    static struct encoded encoded;
    struct manifest manifest;
    (void)state;
    make(&encoded, 0, (const uint64_t[]){10, 20, 20, 30});
    manifest_init(&manifest, &encoded.env);
    assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
    manifest.erasure = (struct manifest_erasure){.generation = 1, .boundary = 4};
    for (uint32_t id = 101; id < 140; id++)
        summary_add(&manifest_segment(&manifest, 0)->summary, id);
    manifest_segment(&manifest, 0)->separated = true;
    manifest_segment(&manifest, 1)->erase_by = 3;
    manifest_segment(&manifest, 2)->recovered = true;
    manifest_segment(&manifest, 3)->sealed = false;
    manifest_encode(&manifest, encoded.bytes);
    manifest_fini(&manifest);
    manifest_init(&manifest, &encoded.env);
    assert_int_equal(manifest_decode(&manifest, encoded.bytes, encoded.length), 0);
    for (uint32_t i = 0; i < SEGMENTS; i++) {
        const struct segment *s = manifest_segment(&manifest, i);
        assert_int_equal(s->summary.count, i == 0 ? SUMMARY_ENTRIES : 0);
        assert_int_equal(s->separated, i == 0);
        assert_int_equal(s->erase_by, i == 1 ? 3 : 0);
        assert_int_equal(s->recovered, i >= 2);
    }
    for (uint32_t i = 0; i < SUMMARY_ENTRIES; i++)
        assert_int_equal(manifest_segment(&manifest, 0)->summary.entries[i].collection,
                         i < SUMMARY_ENTRIES - 1 ? 101 + i : KHO_ALL);
    manifest_fini(&manifest);
    for (uint64_t mark = 1; mark <= 5; mark++) {
        kho_store64(encoded.bytes + MANIFEST_HEADER + MANIFEST_SEGMENT + 88, mark);
        reseal(&encoded);
        assert_int_equal(decode(&encoded), mark == 3 || mark == 4 ? 0 : KHO_EMALFORMED);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sequences_never_decrease),
        cmocka_unit_test(nothing_overflows),
        cmocka_unit_test(copied_percent_is_stable),
        cmocka_unit_test(promise_mark_and_format),
        cmocka_unit_test(erasure_state),
        cmocka_unit_test(summaries_and_marks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
