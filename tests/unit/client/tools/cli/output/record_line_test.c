/* record_line_test.c: a record's line has the bytes that Jansson prints for the same record. */
#include "tests/lib/unit.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/limits.h>

#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/record_json.h"
#include "client/tools/cli/output/record_line.h"

static void print_with_jansson(const struct kho_result *result, enum record_line_form form)
{
    json_t *json = result_json(result, false);
    if (form == RECORD_LINE_CHANGE)
        json_object_set_new(json, "deleted", json_boolean(result->deleted));
    if (form == RECORD_LINE_CHANGE && result->deleted) {
        json_object_del(json, "length");
        json_object_del(json, "hash");
    } else if (form == RECORD_LINE_CHANGE) {
        result_json_add_value(json, result);
    }
    print_json_line(json);
}

/* Returns what `print` writes to stdout, for the caller to free. */
static char *output_of(void (*print)(const struct kho_result *, enum record_line_form),
                       const struct kho_result *result, enum record_line_form form)
{
    char *text = NULL;
    size_t len;
    FILE *real = stdout;
    stdout = abort_if_null(open_memstream(&text, &len));
    print(result, form);
    fclose(stdout);
    stdout = real;
    return text;
}

static void assert_same_lines(const struct kho_result *result)
{
    for (enum record_line_form form = RECORD_LINE_LISTED; form <= RECORD_LINE_CHANGE; form++) {
        char *line = output_of(record_line_print, result, form);
        char *expected = output_of(print_with_jansson, result, form);
        assert_string_equal(line, expected);
        free(line);
        free(expected);
    }
}

static void assert_same_for_bytes(const void *bytes, size_t len)
{
    assert_same_lines(&(struct kho_result){
        .version = {1, 2}, .key = bytes, .key_len = len, .value = bytes, .value_len = len});
}

static void test_every_byte_at_every_position(void **state)
{
    (void)state;
    uint8_t bytes[19];
    for (unsigned c = 0; c <= UINT8_MAX; c++) {
        for (size_t at = 0; at < sizeof bytes; at++) {
            memset(bytes, 'a', sizeof bytes);
            bytes[at] = (uint8_t)c;
            assert_same_for_bytes(bytes, sizeof bytes);
        }
    }
}

/* Several escapes within eight bytes move each other, and a byte can affect its neighbour. */
static void test_mixtures_of_special_bytes(void **state)
{
    (void)state;
    static const char *const pieces[] = {"\"", "\\", "\n",   "\t", " ", "!",
                                         "#",  "]",  "\x7F", "ệ",  "Đ"};
    for (uint64_t seed = 0; seed < 2000; seed++) {
        char text[40 * sizeof "ệ"], *end = text;
        for (uint64_t i = 0; i <= seed % 40; i++)
            end = stpcpy(end,
                         pieces[XXH3_64bits_withSeed(&i, sizeof i, seed) % KHO_COUNT_OF(pieces)]);
        assert_same_for_bytes(text, strlen(text));
    }
}

static void test_valid_and_invalid_utf8(void **state)
{
    (void)state;
    static const char *const texts[] = {"{\"tên\": \"Nguyễn\\Lan\"}\r\n",
                                        "\xC2\x80",
                                        "\xC1\xBF",
                                        "\xE0\x9F\xBF",
                                        "\xE2\x80\xA8",
                                        "\xED\x9F\xBF",
                                        "\xED\xA0\x80",
                                        "\xEF\xBB\xBF",
                                        "\xEF\xBF\xBF",
                                        "\xF0\x8F\xBF\xBF",
                                        "\xF4\x8F\xBF\xBF",
                                        "\xF4\x90\x80\x80",
                                        "\xFF is a UUID key",
                                        "3f2b8c1e-9a47-0d65-b1c0-5e7a92d4f803"};
    for (size_t i = 0; i < KHO_COUNT_OF(texts); i++)
        for (size_t len = 1; len <= strlen(texts[i]); len++)
            assert_same_for_bytes(texts[i], len);
}

static void test_the_longest_and_the_shortest_lines(void **state)
{
    (void)state;
    uint8_t bytes[KHO_KEY_MAX];
    struct kho_result result = {.version = {INT64_MAX, UINT32_MAX - 0xF1234567},
                                .key = bytes,
                                .key_len = sizeof bytes,
                                .value = bytes,
                                .value_len = sizeof bytes,
                                .hash = {0x01, 0xEF, [15] = 0xA0},
                                .expires_s = UINT32_MAX};
    for (const char *fill = "\"%\xFF"; *fill != '\0'; fill++) {
        memset(bytes, *fill, sizeof bytes);
        assert_same_lines(&result);
    }
    result.deleted = 1;
    assert_same_lines(&result);

    assert_same_lines(&(struct kho_result){.key = "k", .key_len = 1, .value = ""});
    assert_same_lines(&(struct kho_result){.key = "k", .key_len = 1, .version = {1, 0}});
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_byte_at_every_position),
        cmocka_unit_test(test_mixtures_of_special_bytes),
        cmocka_unit_test(test_valid_and_invalid_utf8),
        cmocka_unit_test(test_the_longest_and_the_shortest_lines),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
