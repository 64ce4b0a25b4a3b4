/* value_test.c: tests the values that workloads write. The record number and the revision determine
 * every byte, so any wrong byte is detected. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <lz4.h>
#include <stdlib.h>
#include <string.h>

#include "bench/data/value.h"

enum { LARGE = 5000, SOME = 2000 };

static char value[LARGE], other[LARGE];

/* Two generators with the same seed produce equal values, which pass the check. */
static void known_by_number(void **state)
{
    struct values a, b;
    const uint64_t numbers[] = {0, 1, 99, 123456789, VALUE_NUMBERS - 1};
    (void)state;
    assert_int_equal(values_init(&a, 100, LARGE, true, 3), 0);
    assert_int_equal(values_init(&b, 100, LARGE, true, 3), 0);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
        for (uint32_t revision = 0; revision < VALUE_REVISIONS; revision += 33333333) {
            uint32_t found = 7;
            size_t len = value_generate(&a, numbers[i], revision, value);
            assert_in_range(len, 100, LARGE);
            assert_int_equal(value_generate(&b, numbers[i], revision, other), len);
            assert_memory_equal(value, other, len);
            assert_true(value_check(&b, numbers[i], value, len, &found));
            assert_int_equal(found, revision);
        }
    values_fini(&a);
    values_fini(&b);
}

/* The check detects any changed byte, a wrong length, and the value of another record. */
static void others_refused(void **state)
{
    struct values values;
    uint32_t revision;
    (void)state;
    assert_int_equal(values_init(&values, 300, 300, true, 1), 0);
    size_t len = value_generate(&values, 42, 7, value);
    assert_int_equal(len, 300);
    assert_false(value_check(&values, 43, value, len, &revision));
    assert_false(value_check(&values, 42, value, len - 1, &revision));
    assert_false(value_check(&values, 42, value, 0, &revision));
    for (size_t i = 0; i < len; i++) {
        value[i] ^= 1;
        assert_false(value_check(&values, 42, value, len, &revision));
        value[i] ^= 1;
    }
    assert_true(value_check(&values, 42, value, len, &revision));
    values_fini(&values);
}

/* Value lengths cover the whole configured range. */
static void lengths_drawn(void **state)
{
    struct values values;
    size_t low = LARGE, high = 0;
    double sum = 0;
    (void)state;
    assert_int_equal(values_init(&values, 100, 4096, false, 1), 0);
    for (uint64_t i = 0; i < SOME; i++) {
        size_t len = value_generate(&values, i, 0, value);
        low = len < low ? len : low;
        high = len > high ? len : high;
        sum += (double)len;
    }
    assert_in_range(low, 100, 120);
    assert_in_range(high, 4076, 4096);
    assert_true(sum / SOME > 2000 && sum / SOME < 2200);
    values_fini(&values);
    assert_int_equal(values_init(&values, VALUE_MIN - 1, 100, true, 1), -EINVAL);
    assert_int_equal(values_init(&values, 200, 100, true, 1), -EINVAL);
}

static double ratio_of(size_t len, bool compressible)
{
    enum { BLOCK = 16384 };
    static char block[BLOCK + LARGE], packed[LZ4_COMPRESSBOUND(BLOCK + LARGE)];
    struct values values;
    size_t at = 0;
    assert_int_equal(values_init(&values, len, len, compressible, 1), 0);
    for (uint64_t i = 0; at < BLOCK; i++)
        at += value_generate(&values, i, 0, block + at);
    int packed_len = LZ4_compress_default(block, packed, (int)at, (int)sizeof packed);
    values_fini(&values);
    assert_true(packed_len > 0);
    return (double)at / packed_len;
}

/* Blocks of compressible values compress about as well as citizen records. In incompressible
 * values, only the prefix that identifies the record repeats. */
static void compressible_or_not(void **state)
{
    (void)state;
    for (size_t len = 300; len <= 4800; len *= 4) {
        double json = ratio_of(len, true), noise = ratio_of(len, false);
        assert_true(json > 1.8 && json < 4);
        assert_true(noise < 1.15);
    }
}

/* A pack has the keys and values of consecutive plain records, and its check covers every byte. */
static void packs_of_plain_records(void **state)
{
    enum { EVENTS = 3, EVENT_BYTES = VALUE_KEY + 300, BYTES = EVENTS * EVENT_BYTES };
    struct values packs, plain;
    uint32_t revision;
    (void)state;
    assert_int_equal(values_init_packs(&packs, EVENTS, BYTES + 1, true, 1), -EINVAL);
    assert_int_equal(values_init_packs(&packs, EVENTS, BYTES, true, 1), 0);
    assert_int_equal(values_init(&plain, 300, 300, true, 1), 0);

    for (size_t i = 0; i < EVENTS; i++) {
        value_key(15 + i, other + i * EVENT_BYTES);
        value_generate(&plain, 15 + i, 7, other + i * EVENT_BYTES + VALUE_KEY);
    }
    assert_int_equal(value_generate(&packs, 5, 7, value), BYTES);
    assert_memory_equal(value, other, BYTES);

    for (size_t i = 0; i < BYTES; i++) {
        value[i] ^= 1;
        assert_false(value_check(&packs, 5, value, BYTES, &revision));
        value[i] ^= 1;
    }
    assert_false(value_check(&packs, 5, value, BYTES - EVENT_BYTES, &revision));
    assert_true(value_check(&packs, 5, value, BYTES, &revision));
    assert_int_equal(revision, 7);

    values_fini(&packs);
    values_fini(&plain);
}

/* Keys are padded with zeros, so that they sort by record number. */
static void keys_in_order(void **state)
{
    char a[VALUE_KEY], b[VALUE_KEY];
    (void)state;
    value_key(9, a);
    value_key(10, b);
    assert_memory_equal(a, "rec:000000000009", VALUE_KEY);
    assert_memory_equal(b, "rec:000000000010", VALUE_KEY);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(known_by_number), cmocka_unit_test(others_refused),
        cmocka_unit_test(lengths_drawn),   cmocka_unit_test(compressible_or_not),
        cmocka_unit_test(keys_in_order),   cmocka_unit_test(packs_of_plain_records),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
