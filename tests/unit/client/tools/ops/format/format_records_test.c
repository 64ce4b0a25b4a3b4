/* format_records_test.c: tests that the format "records" holds any bytes, and detects any damage.
 */
#include "tests/unit/client/tools/ops/format/transcript.h"

/* Three records of 5, 2 and 2 lines, and the end line. The hashes were computed directly with
 * libxxhash. */
static const char whole_records[] = "4 5 efe76031f12e662ef04615fb2af7918d\n"
                                    "\n\0 \xFF"
                                    "a\n\0\r\n"
                                    "\n"
                                    "1 0 87580a746de69570d1c8055429538667\n"
                                    "e\n"
                                    "3 5 e84582f5c8fe2c1351ad8f295ea71283\n"
                                    "keyvalue\n"
                                    "end 3\n";
enum {
    WHOLE_RECORDS = sizeof whole_records - 1,
    LAST_LINE = WHOLE_RECORDS - 6,
    SECOND_RECORD = 47,
    THIRD_RECORD = 86
};
static const char first_two[] = "\n~ \xFF@1=a\n~\r\n|e@6=|";
static const char all_three[] = "\n~ \xFF@1=a\n~\r\n|e@6=|key@8=value|";

/* The "records" format preserves binary keys and values. */
static void test_records(void **state)
{
    (void)state;
    struct splitter_options options = {.format = &format_records, .source = "f"};
    expect(&format_records, NULL, "", "");
    expect_with(&options, whole_records, WHOLE_RECORDS, all_three);
    expect(&format_records, NULL, "end 0\n", "");
    uint8_t prefix[FORMAT_PREFIX_MAX];
    struct format_record record = {.key = (const uint8_t *)"key",
                                   .key_len = 3,
                                   .value = (const uint8_t *)"value",
                                   .value_len = 5};
    size_t len = format_records.write_prefix(&record, prefix);
    assert_int_equal(len, LAST_LINE - THIRD_RECORD - 6);
    assert_memory_equal(prefix, whole_records + THIRD_RECORD, len);
}

/* Checks that the records before the damage are read, that one error follows, and that nothing
 * after it is read. */
static void expect_damage(const char *file, size_t len, const char *before, const char *prefix)
{
    static struct transcript whole, transcript;
    struct splitter_options options = {.format = &format_records, .source = "f"};
    split(&options, file, len, len, 1, &whole);
    assert_memory_equal(whole.text, before, strlen(before));
    const char *refusal = whole.text + strlen(before);
    assert_memory_equal(refusal, prefix, strlen(prefix));
    assert_non_null(strstr(refusal, "the file is damaged or truncated here; the rest is skipped, "
                                    "so import another copy|"));
    assert_ptr_equal(strchr(refusal, '|') + 1, whole.text + whole.len);
    for (size_t read_size = 1; read_size < 60; read_size += 7) {
        split(&options, file, len, 0, read_size, &transcript);
        assert_string_equal(transcript.text, whole.text);
    }
}

/* A header with all optional fields is read back, and its hash covers them. */
static void test_records_after_erasure(void **state)
{
    (void)state;
    const struct splitter_options options = {.format = &format_records, .source = "f"};
    const struct format_record record = {.key = (const uint8_t *)"k",
                                         .key_len = 1,
                                         .value = (const uint8_t *)"",
                                         .expires_s = UINT32_MAX,
                                         .born_s = UINT32_MAX,
                                         .after_erasure = {INT64_MAX, UINT32_MAX}};
    char file[FORMAT_PREFIX_MAX];
    size_t header_len = format_records.write_prefix(&record, (uint8_t *)file) - 1;
    size_t len = header_len + 1 + (size_t)sprintf(file + header_len + 1, "\nend 1\n");
    assert_non_null(strstr(file, "1 0 4294967295 born 4294967295 after 7fffffffffffffffffffffff "));
    expect_with(&options, file, len, "k@1=|");

    for (size_t bit = 0; bit < 8 * header_len; bit++) {
        file[bit / 8] = (char)(file[bit / 8] ^ 1 << bit % 8);
        expect_damage(file, len, "", "!f:1: ");
        file[bit / 8] = (char)(file[bit / 8] ^ 1 << bit % 8);
    }
}

/* The first line of format 2 is read, and none of its bits can change unnoticed. */
static void test_records_first_line(void **state)
{
    (void)state;
    const struct splitter_options options = {.format = &format_records, .source = "f"};
    char file[FORMAT_PREFIX_MAX];
    const size_t first_len = format_records_first_line(0x0123456789abcdef, (uint8_t *)file);
    assert_memory_equal(file, "kho records 2 0123456789abcdef ", 31);
    memcpy(file + first_len, whole_records + THIRD_RECORD, WHOLE_RECORDS - THIRD_RECORD);
    const size_t len = first_len + WHOLE_RECORDS - THIRD_RECORD;
    file[len - 2] = '1';
    expect_with(&options, file, len, "key@2=value|");

    for (size_t bit = 0; bit < 8 * first_len; bit++) {
        if (file[bit / 8] == '2' && bit / 8 == strlen("kho records "))
            continue; /* a higher number is refused as a later format */
        file[bit / 8] = (char)(file[bit / 8] ^ 1 << bit % 8);
        expect_damage(file, len, "", "!f:1: ");
        file[bit / 8] = (char)(file[bit / 8] ^ 1 << bit % 8);
    }
    expect_damage(file, first_len, "", "!f:2: the file ends ");
}

/* Every flipped bit and every truncation of a "records" file is detected. */
static void test_records_damage(void **state)
{
    (void)state;
    char file[WHOLE_RECORDS];
    for (size_t at = SECOND_RECORD; at < LAST_LINE; at++) {
        for (int bit = 0; bit < 8; bit++) {
            memcpy(file, whole_records, sizeof file);
            file[at] = (char)(file[at] ^ 1 << bit);
            bool third = at >= THIRD_RECORD;
            expect_damage(file, sizeof file, third ? first_two : "\n~ \xFF@1=a\n~\r\n|",
                          third ? "!f:8: " : "!f:6: ");
        }
    }
    for (size_t at = LAST_LINE; at < WHOLE_RECORDS; at++) {
        memcpy(file, whole_records, sizeof file);
        file[at] ^= 1;
        expect_damage(file, sizeof file, all_three, "!f:10: ");
    }
    for (size_t len = THIRD_RECORD + 1; len < LAST_LINE; len++)
        expect_damage(whole_records, len, first_two, "!f:8: the file ends ");
    for (size_t len = LAST_LINE; len < WHOLE_RECORDS; len++)
        expect_damage(whole_records, len, all_three, "!f:10: the file ends ");
    expect_damage("end 0\nend 0\n", 12, "", "!f:2: data follows the last line");
    expect_damage("end 1\n", 6, "", "!f:1: the count in this last line differs from the number");
}

/* The "records" format preserves an expiry time, and its hash covers that time. */
static void test_records_expiry(void **state)
{
    (void)state;
    struct splitter s;
    struct format_record got, record = {.key = (const uint8_t *)"k",
                                        .key_len = 1,
                                        .value = (const uint8_t *)"",
                                        .expires_s = UINT32_MAX};
    char file[FORMAT_PREFIX_MAX + 1];
    size_t space, len = format_records.write_prefix(&record, (uint8_t *)file);
    file[len++] = '\n';
    assert_memory_equal(file, "1 0 4294967295 ", 15);
    splitter_init(&s, &(struct splitter_options){.format = &format_records, .source = "f"});
    uint8_t *to = splitter_reserve(&s, &space);
    assert_non_null(to);
    memcpy(to, file, len);
    splitter_filled(&s, len);
    splitter_end(&s);
    assert_int_equal(splitter_next(&s, &got), 1);
    assert_int_equal(got.expires_s, UINT32_MAX);
    splitter_fini(&s);
    file[13] = '4';
    expect_damage(file, len, "", "!f:1: the record that begins here does not match its hash");
    file[13] = '6';
    expect_damage(file, len, "", "!f:1: this line is not a record header");
}

/* A malformed record header is refused with its cause. */
static void test_records_headers(void **state)
{
    (void)state;
    static const struct {
        const char *file, *cause;
    } cases[] = {
        {"1 1 bd1ae2ca08845530ad56a59fe3682db6\nkv\n",
         "!f:1: the record that begins here does not match"},
        {"1 1 BD1AE2CA08845530AD56A59FE3682DB7\nkv\n",
         "!f:1: the record that begins here does not match"},
        {"1 1 bd1ae2ca08845530ad56a59fe3682db7\nkv\r\n",
         "!f:1: the record that begins here does not match"},
        {"01 1 bd1ae2ca08845530ad56a59fe3682db7\nkv\n", "!f:1: this line is not a record header"},
        {"1 01 bd1ae2ca08845530ad56a59fe3682db7\nkv\n", "!f:1: this line is not a record header"},
        {"1  1 bd1ae2ca08845530ad56a59fe3682db7\nkv\n", "!f:1: this line is not a record header"},
        {"+1 1 bd1ae2ca08845530ad56a59fe3682db7\nkv\n", "!f:1: this line is not a record header"},
        {"1 1 bd1ae2ca08845530ad56a59fe3682db7\r\nkv\n", "!f:1: this line is not a record header"},
        {"\n1 1 bd1ae2ca08845530ad56a59fe3682db7\nkv\n", "!f:1: this line is not a record header"},
        {"{\"id\":\"a file of another format, whose lines are long\"}\n",
         "!f:1: this line is not a record header"},
        {"0 1 bd1ae2ca08845530ad56a59fe3682db7\nv\n",
         "!f:1: the key length in this header is not between 1 and 1,024"},
        {"1025 1 bd1ae2ca08845530ad56a59fe3682db7\n",
         "!f:1: the key length in this header is not between 1 and 1,024"},
        {"1024 1 bd1ae2ca08845530ad56a59fe3682db7\n", "!f:1: the file ends within the record"},
        {"1 16777217 bd1ae2ca08845530ad56a59fe3682db7\n",
         "!f:1: the value length in this header exceeds 16 MiB"},
        {"1 16777216 bd1ae2ca08845530ad56a59fe3682db7\n", "!f:1: the file ends within the rec"},
        {"1 18446744073709551617 bd1ae2\nkv\n", "!f:1: this line is not a record header"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        expect_damage(cases[i].file, strlen(cases[i].file), "", cases[i].cause);
}

/* The longest key with the largest value can be written and read back repeatedly. */
static void test_largest_records(void **state)
{
    (void)state;
    struct splitter_options options = {.format = &format_records, .source = "f"};
    struct splitter s;
    uint8_t key[KHO_KEY_MAX], prefix[FORMAT_PREFIX_MAX], *value = malloc(KHO_VALUE_MAX + 1);
    struct format_record got,
        record = {.key = key, .key_len = sizeof key, .value = value, .value_len = KHO_VALUE_MAX};
    assert_non_null(value);
    memset(key, '\n', sizeof key);
    for (size_t i = 0; i <= KHO_VALUE_MAX; i++)
        value[i] = i == KHO_VALUE_MAX ? '\n' : (uint8_t)(i * 7 >> 3);
    size_t prefix_len = format_records.write_prefix(&record, prefix);
    splitter_init(&s, &options);
    for (int n = 0; n < 3; n++) {
        size_t capacity, records = 0;
        for (size_t at = 0, len = prefix_len + KHO_VALUE_MAX + 1; at < len;) {
            uint8_t *to = splitter_reserve(&s, &capacity);
            assert_non_null(to);
            const uint8_t *from = at < prefix_len ? prefix + at : value + at - prefix_len;
            size_t left = (at < prefix_len ? prefix_len : len) - at,
                   part = left < capacity ? left : capacity;
            memcpy(to, from, part);
            splitter_filled(&s, part);
            at += part;
            while (splitter_next(&s, &got) == 1) {
                assert_int_equal(got.key_len, sizeof key);
                assert_memory_equal(got.key, key, sizeof key);
                assert_int_equal(got.value_len, KHO_VALUE_MAX);
                assert_int_equal(memcmp(got.value, value, KHO_VALUE_MAX), 0);
                records++;
            }
        }
        assert_int_equal(records, 1);
    }
    assert_true(s.capacity <= (size_t)KHO_VALUE_MAX + 2 * (size_t)FORMAT_CHUNK);
    splitter_fini(&s);
    splitter_init(&s, &options);
    assert_int_equal(format_fit(&s, &record), FORMAT_FITS);
    splitter_fini(&s);
    free(value);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_records),
        cmocka_unit_test(test_records_after_erasure),
        cmocka_unit_test(test_records_damage),
        cmocka_unit_test(test_records_expiry),
        cmocka_unit_test(test_records_headers),
        cmocka_unit_test(test_largest_records),
        cmocka_unit_test(test_records_first_line),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
