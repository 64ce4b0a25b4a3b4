/* format_test.c: tests plain lines and what all formats share: the limits of keys and values, the
 * check of an exported value, and file suffixes. */
#include "tests/unit/client/tools/ops/format/transcript.h"

#include <internal/base/base.h>

/* Each line is one record, with any kind of line ending. */
static void test_lines(void **state)
{
    (void)state;
    expect(&format_lines, NULL, "", "");
    expect(&format_lines, NULL, "one\ntwo\n", "f:1@1=one|f:2@2=two|");
    expect(&format_lines, NULL, "one\r\n\r\nthree", "f:1@1=one|f:2@2=|f:3@3=three|");
    expect(&format_lines, NULL, "\n\n", "f:1@1=|f:2@2=|");
    expect(&format_lines, NULL, "a\rb\r", "f:1@1=a|f:2@2=b|");
    expect(&format_lines, NULL, "a\r\rb\r\nc\n\rd",
           "f:1@1=a|f:2@2=|f:3@3=b|f:4@4=c|f:5@5=|f:6@6=d|");
    expect(&format_lines, NULL, "\xEF\xBB\xBFone\n", "f:1@1=one|");
}

/* A record over the size limit is reported with its first line, and ends the reading. The test uses
 * a limit of a few bytes. */
static void test_overlong(void **state)
{
    (void)state;
    static const struct {
        const struct format *format;
        const char *good, *close;
    } cases[] = {{&format_lines, "x\n", "\n"},
                 {&format_deb822, "Package: x\n\n", "\n\n"},
                 {&format_jsonl, "{\"id\":\"x\"}\n", "\n"},
                 {&format_csv, "x,1\n", "\n"}};
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct splitter_options options = {.format = cases[i].format,
                                           .source = "f",
                                           .no_header = true,
                                           .value_max = 20,
                                           .csv.delimiter = ","};
        for (size_t size = 12; size < 60; size++) {
            char file[256] = "", dots[64] = "";
            memset(dots, '.', size);
            strcat(strcat(file, cases[i].good), "P:");
            strcat(strcat(strcat(file, dots), cases[i].close), cases[i].good);
            static struct transcript whole, transcript;
            split(&options, file, strlen(file), strlen(file), 1, &whole);
            bool over = strstr(whole.text, "exceeds the value size limit of 20 bytes") != NULL;
            assert_int_equal(over, size + 2 > 20);
            for (size_t read_size = 1; read_size < 40; read_size++) {
                split(&options, file, strlen(file), 0, read_size, &transcript);
                assert_string_equal(transcript.text, whole.text);
            }
        }
    }
}

/* An oversized record is reported at the end of a file too, and its remainder is never read as
 * another record. */
static void test_overlong_ends(void **state)
{
    (void)state;
    static struct transcript transcript;
    static const struct format *const all[] = {&format_lines, &format_deb822, &format_jsonl,
                                               &format_csv};
    for (size_t i = 0; i < 4; i++) {
        struct splitter_options options = {.format = all[i],
                                           .source = "f",
                                           .no_header = true,
                                           .value_max = 8,
                                           .csv.delimiter = ","};
        for (size_t read_size = 1; read_size < 50; read_size++) {
            const char *file = "P:.........................................";
            split(&options, file, strlen(file), 0, read_size, &transcript);
            assert_string_equal(transcript.text,
                                "!f:1: the record that begins here exceeds the value size limit of "
                                "8 bytes, so the rest of the file is skipped; check its quotes, "
                                "split it, or store only a reference to its data|");
        }
    }
    struct splitter_options options = {.format = &format_deb822, .source = "f", .value_max = 24};
    const char *file =
        "Long: ...................                                  \nPackage: no\n\n"
        "Package: yes\n";
    for (size_t read_size = 1; read_size < 100; read_size++) {
        split(&options, file, strlen(file), 0, read_size, &transcript);
        assert_null(strstr(transcript.text, "no@"));
        assert_null(strstr(transcript.text, "yes@"));
    }
}

/* A key over 1,024 bytes is refused, whether or not it is quoted. */
static void test_long_keys(void **state)
{
    (void)state;
    static struct transcript transcript;
    char file[4096];
    for (int quoted = 0; quoted < 2; quoted++) {
        for (size_t len = 1023; len < 1027; len++) {
            size_t at = (size_t)sprintf(file, "id,i\n%s", quoted ? "\"" : "");
            memset(file + at, 'k', len);
            at += len;
            at += (size_t)sprintf(file + at, "%s,1\n2,2\n", quoted ? "\"" : "");
            struct splitter_options options = {.format = &format_csv, .source = "f"};
            split(&options, file, at, at, 1, &transcript);
            assert_int_equal(strstr(transcript.text, "but the limit is 1024") != NULL, len > 1024);
            assert_non_null(strstr(transcript.text, "2@3=2,2|"));
        }
    }
}

/* In every format, a key is trimmed, and one that a spreadsheet has altered is refused. */
static void test_altered_keys(void **state)
{
    static const char *const refused[][2] = {
        {"'001090012345", "apostrophe"}, {"\u2019C1234567", "apostrophe"},
        {"1.00109E+11", "rounded"},      {"1,00109E+11", "rounded"},
        {"1.00109e11", "rounded"},       {"1E+11", "rounded"},
        {"1090012345.0", "rounded"},     {"1,090,012,345", "rounded"},
        {"1.090.012.345", "rounded"},    {"Nguye\u0302\u0303n", "NFC"},
        {"#N/A", "instead of a value"},  {"########", "instead of a value"}};
    static const char *const kept[] = {"'s-Hertogenbosch",
                                       "1e5",
                                       "#12",
                                       "C#",
                                       "12E45",
                                       "1.0",
                                       "1.234",
                                       "10.100.200.250",
                                       "1.2.3",
                                       "+84901234567",
                                       "Nguy\u1EC5n V\u0103n",
                                       "\u0394\u03AC"};
    static struct transcript transcript;
    struct splitter_options options = {.format = &format_jsonl, .source = "f"};
    char file[100], expected[200];
    (void)state;

    for (size_t i = 0; i < KHO_COUNT_OF(refused) + KHO_COUNT_OF(kept); i++) {
        const bool is_refused = i < KHO_COUNT_OF(refused);
        const char *key = is_refused ? refused[i][0] : kept[i - KHO_COUNT_OF(refused)];
        size_t len = (size_t)snprintf(file, sizeof file, "{\"id\":\"%s\"}", key);
        snprintf(expected, sizeof expected, "%s@1=%s|", key, file);

        options.literal = false;
        split(&options, file, len, len, 1, &transcript);
        assert_int_equal(transcript.text[0] == '!', is_refused);
        assert_non_null(strstr(transcript.text, is_refused ? refused[i][1] : expected));
        options.literal = true;
        expect_with(&options, file, len, expected);
    }

    expect(&format_jsonl, NULL, "{\"id\":\"\u00A0 7\u200B\\t\"}",
           "7@1={\"id\":\"\u00A0 7\u200B\\t\"}|");
    expect(&format_jsonl, NULL, "{\"id\":\" \"}",
           "!f:1: the record's key is empty; choose another field with --key|");
}

/* Export detects in advance whether import would read a record back unchanged. */
static void test_fit(void **state)
{
    (void)state;
    static const struct {
        const struct format *format;
        const char *key, *value;
        enum format_fit fit;
    } cases[] = {
        {&format_lines, "any", "a line", FORMAT_FITS},
        {&format_lines, "any", "", FORMAT_FITS},
        {&format_lines, "any", "two\nlines", FORMAT_INVALID},
        {&format_lines, "any", "tail\r", FORMAT_INVALID},
        {&format_deb822, "a", "Package: a\nX: y\n z", FORMAT_FITS},
        {&format_deb822, "b", "Package: a", FORMAT_OTHER_KEY},
        {&format_deb822, "a", "Package: a\n\nPackage: b", FORMAT_INVALID},
        {&format_deb822, "a", "Package: a\n", FORMAT_INVALID},
        {&format_deb822, "a", "", FORMAT_INVALID},
        {&format_jsonl, "1", "{\"id\":1}", FORMAT_FITS},
        {&format_jsonl, "2", "{\"id\":1}", FORMAT_OTHER_KEY},
        {&format_jsonl, "1", "{\"id\":\n1}", FORMAT_FITS},
        {&format_jsonl, "1", "{\"id\":1}\n{\"id\":2}", FORMAT_INVALID},
        {&format_jsonl, "1", "plain", FORMAT_INVALID},
        {&format_csv, "1", "1,\"x\ny\"", FORMAT_FITS},
        {&format_csv, "1", "1,\"x", FORMAT_INVALID},
        {&format_csv, "1", "1,x\ny", FORMAT_INVALID},
        {&format_csv, "x", "1,x", FORMAT_OTHER_KEY},
        {&format_records, "any", "1,\"x\n\r", FORMAT_FITS},
        {&format_records, "\n", "", FORMAT_FITS},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct splitter judge;
        struct splitter_options options = {
            .format = cases[i].format, .no_header = true, .csv.delimiter = ","};
        struct format_record record = {.key = (const uint8_t *)cases[i].key,
                                       .key_len = strlen(cases[i].key),
                                       .value = (const uint8_t *)cases[i].value,
                                       .value_len = strlen(cases[i].value)};
        splitter_init(&judge, &options);
        for (int again = 0; again < 2; again++)
            assert_int_equal(format_fit(&judge, &record), cases[i].fit);
        splitter_fini(&judge);
    }
}

/* The format is inferred from the file name. */
static void test_guess(void **state)
{
    (void)state;
    assert_ptr_equal(format_guess("a/b.csv"), &format_csv);
    assert_ptr_equal(format_guess("x.CSV"), &format_csv);
    assert_ptr_equal(format_guess("events.ndjson"), &format_jsonl);
    assert_ptr_equal(format_guess("notes.txt"), &format_lines);
    assert_ptr_equal(format_guess("/var/lib/apt/lists/deb.debian.org_main_binary-amd64_Packages"),
                     &format_deb822);
    assert_ptr_equal(format_guess("x.tsv"), &format_tsv);
    assert_ptr_equal(format_guess("x.json"), &format_json);
    assert_null(format_guess("dir.csv/file"));
    assert_null(format_guess("-"));
    assert_null(format_find("xml"));
    assert_ptr_equal(format_find("deb822"), &format_deb822);
    assert_ptr_equal(format_guess("people.kho"), &format_records);
    assert_ptr_equal(format_find("records"), &format_records);
}

/* A file of maximum-size values needs only the memory for one of them. */
static void test_largest(void **state)
{
    (void)state;
    struct splitter_options options = {.format = &format_lines, .source = "f"};
    struct splitter s;
    struct format_record record;
    size_t left = 3 * ((size_t)KHO_VALUE_MAX + 1), at = 0, records = 0;
    splitter_init(&s, &options);
    while (left > 0) {
        size_t capacity;
        uint8_t *to = splitter_reserve(&s, &capacity);
        assert_non_null(to);
        size_t part = left < capacity ? left : capacity;
        for (size_t i = 0; i < part; i++, at++)
            to[i] = at % ((size_t)KHO_VALUE_MAX + 1) == KHO_VALUE_MAX ? '\n' : 'x';
        splitter_filled(&s, part);
        left -= part;
        while (splitter_next(&s, &record) == 1) {
            assert_int_equal(record.value_len, KHO_VALUE_MAX);
            records++;
        }
    }
    assert_int_equal(records, 3);
    assert_true(s.capacity <= (size_t)KHO_VALUE_MAX + 2 * (size_t)FORMAT_CHUNK);
    splitter_fini(&s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lines),         cmocka_unit_test(test_overlong),
        cmocka_unit_test(test_overlong_ends), cmocka_unit_test(test_long_keys),
        cmocka_unit_test(test_fit),           cmocka_unit_test(test_guess),
        cmocka_unit_test(test_largest),       cmocka_unit_test(test_altered_keys),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
