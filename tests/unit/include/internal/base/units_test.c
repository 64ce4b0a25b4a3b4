/* units_test.c: tests that sizes and durations are parsed in every documented form, including the
 * form that is printed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <internal/base/units.h>

static uint64_t parsed(bool (*parse)(const char *, uint64_t *), const char *text)
{
    uint64_t value = 0;
    assert_true(parse(text, &value));
    return value;
}

/* Sizes are parsed with binary units, and a printed size parses to the same value. */
static void sizes(void **state)
{
    char text[UNITS_TEXT_SIZE];
    (void)state;
    assert_int_equal(parsed(units_parse_size, "18446744073709551615"), UINT64_MAX);
    assert_int_equal(parsed(units_parse_size, "64k"), 64 << 10);
    assert_int_equal(parsed(units_parse_size, "256MiB"), 256 << 20);
    assert_string_equal(units_format_size(3 << 29, text), "1.5 GiB");
    for (uint64_t bytes = 3; bytes < UINT64_MAX / 2; bytes *= 2)
        assert_int_equal(parsed(units_parse_size, units_format_size(bytes, text)), bytes);
}

/* Durations are parsed with one or more units, and a printed duration parses to the same value. */
static void durations(void **state)
{
    static const uint64_t printed_ms[] = {500, 42000, 61000, 3720000, 273600000};
    char text[UNITS_TEXT_SIZE];
    (void)state;
    assert_int_equal(parsed(units_parse_duration, "500ms"), 500);
    assert_int_equal(parsed(units_parse_duration, "1h30m"), 5400000);
    assert_int_equal(parsed(units_parse_duration, "14d"), 14 * 86400000);
    assert_int_equal(parsed(units_parse_duration, "0.125s"), 125);
    assert_int_equal(parsed(units_parse_duration, "1.25s"), 1250);
    for (size_t i = 0; i < sizeof printed_ms / sizeof printed_ms[0]; i++) {
        units_format_duration((double)printed_ms[i] / 1000, text);
        assert_int_equal(parsed(units_parse_duration, text), printed_ms[i]);
    }
    /* A node can report any number. */
    assert_string_equal(units_format_duration((double)UINT64_MAX, text), "11574074074074 d 01 h");
}

/* Malformed and overflowing numbers are refused, and the output is unchanged. */
static void malformed(void **state)
{
    static const char *const texts[] = {"",
                                        "-1",
                                        " 1",
                                        "1 ",
                                        "1.",
                                        ".5K",
                                        "1.5",
                                        "1.825d",
                                        "1.024M",
                                        "12Q",
                                        "1K2",
                                        "1s ",
                                        "1h30",
                                        "16384P",
                                        "18446744073709551616",
                                        "999999999999999d"};
    uint64_t value = 7;
    (void)state;
    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        assert_false(units_parse_count(texts[i], &value));
        assert_false(units_parse_size(texts[i], &value));
        assert_false(units_parse_duration(texts[i], &value));
    }
    assert_false(units_parse_duration("30", &value));
    assert_int_equal(value, 7);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(sizes), cmocka_unit_test(durations),
                                       cmocka_unit_test(malformed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
