/* format_json_test.c: tests JSON lines and arrays, their keys, and the recovery from invalid
 * records. */
#include "tests/unit/client/tools/ops/format/transcript.h"

#include "client/tools/ops/format/format_json_text.h"

/* Each JSON line is one record, whose key is the value of one member. */
static void test_jsonl(void **state)
{
    (void)state;
    expect(&format_jsonl, NULL, "", "");
    expect(&format_jsonl, NULL, "{\"id\":\"a\",\"v\":[1, 2]}\n\n {\"v\":2, \"id\":17}\r\n",
           "a@1={\"id\":\"a\",\"v\":[1, 2]}|17@3= {\"v\":2, \"id\":17}|");
    expect(&format_jsonl, "s\xC3\xB4", "{\"s\xC3\xB4\":\"H\\u00e0 N\xE1\xBB\x99i\"}",
           "H\xC3\xA0 N\xE1\xBB\x99i@1={\"s\xC3\xB4\":\"H\\u00e0 N\xE1\xBB\x99i\"}|");
    expect(&format_jsonl, NULL, "\xEF\xBB\xBF{\"id\":\"a\"}\n", "a@1={\"id\":\"a\"}|");
}

/* A JSON record without a usable key is reported. */
static void test_jsonl_refusals(void **state)
{
    (void)state;
    expect(&format_jsonl, NULL, "{\"id\":null}\n[1]\n{\"x\":1}\n{\"id\":\"\"}\n{\"id\":1}\n",
           "!f:1: the record has no string or number in \"id\"; name the key's member (--key NAME)|"
           "!f:2: the record has no member \"id\"; name the key's member (--key NAME)|"
           "!f:3: the record has no member \"id\"; name the key's member (--key x)|"
           "!f:4: the record's key is empty; choose another field with --key|"
           "1@5={\"id\":1}|");
    expect(&format_jsonl, NULL, "{\"id\":\"\\ud800\"}",
           "!f:1: the member \"id\" contains an unpaired surrogate, which has no UTF-8 form; name "
           "another with --key|");
    expect(&format_json, NULL, "{\"all\": [{\"id\":1}]}",
           "!f:1: the record has no member \"id\"; name the key's member (--key NAME), or extract "
           "the array with the records, for example with jq|");
}

/* A name matches as a column's does, and a refusal lists the paths that work. */
static void test_json_names(void **state)
{
    (void)state;
    static const char mongo[] = "{\"n\":1,\"_id\":{\"$oid\":\"a\"},\"ok\":true}";
    expect(&format_jsonl, NULL, mongo,
           "!f:1: the record has no member \"id\"; name the key's member (--key n, --key "
           "'_id.$oid')|");
    expect(&format_jsonl, "_id", mongo,
           "!f:1: the record has no string or number in \"_id\"; name the key's member (--key "
           "'_id.$oid')|");
    expect(&format_jsonl, "doc.mã số", "{\"Doc\":{\" MA\\u0303 SỐ\":7}}",
           "7@1={\"Doc\":{\" MA\\u0303 SỐ\":7}}|");
    expect(&format_jsonl, NULL, "{\"id\":1,\"ID\":2}\n{\"Id\":1,\"ID\":2}",
           "1@1={\"id\":1,\"ID\":2}|!f:2: the record has no member \"id\"; name the key's member "
           "(--key Id, --key ID)|");
}

/* Wherever a JSON line is truncated, only that line is lost. */
static void test_jsonl_recovery(void **state)
{
    (void)state;
    static const char line[] = "{\"id\":\"a\\n\",\"n\":[1,{\"m\":true}]}";
    static struct transcript transcript;
    struct splitter_options options = {.format = &format_jsonl, .source = "f"};
    for (int len = 1; len < (int)strlen(line); len++) {
        char file[128];
        size_t size = (size_t)sprintf(file, "%.*s\n{\"id\":2}\n{\"id\":3}\n", len, line);
        split(&options, file, size, 0, 1, &transcript);
        assert_memory_equal(transcript.text, "!f:1: invalid JSON", 18);
        assert_string_equal(strchr(transcript.text, '|'), "|2@2={\"id\":2}|3@3={\"id\":3}|");
    }
}

/* Arrays, concatenated objects and indented objects are all split into records. */
static void test_json_layouts(void **state)
{
    (void)state;
    expect(&format_json, NULL, " [ ]\n", "");
    expect(&format_json, NULL, "[{\"id\":1},{\"id\":\"],\\\"\"}]",
           "1@1={\"id\":1}|],\"@1={\"id\":\"],\\\"\"}|");
    expect(&format_jsonl, NULL,
           "[\r\n {\r\n  \"id\": 1\r\n } ,\r\n {\"id\": 2}\r\n]\r\n[{\"id\":3}]",
           "1@2={\r\n  \"id\": 1\r\n }|2@5={\"id\": 2}|3@7={\"id\":3}|");
    expect(&format_jsonl, NULL, "{\"id\":1} \r{\"id\":2}{\"id\":3}\r",
           "1@1={\"id\":1} |2@2={\"id\":2}|3@2={\"id\":3}|");
    expect(&format_json, NULL, "{\n\"id\": 1,\n\"a\": [\n{\"id\": 9}\n]\n}\n{\"id\":2}",
           "1@1={\n\"id\": 1,\n\"a\": [\n{\"id\": 9}\n]\n}|2@7={\"id\":2}|");
}

/* A truncated or malformed JSON array is reported. */
static void test_json_array_refusals(void **state)
{
    (void)state;
    expect(
        &format_json, NULL, "[7,\n{\"id\":1},\n{\"id\":2}",
        "!f:1: the record has no member \"id\"; name the key's member (--key NAME)|1@2={\"id\":1}|"
        "!f:3: the file ends before the JSON array is closed; it is truncated, or a bracket or a "
        "quote is missing|");
    expect(&format_json, NULL, "[{\"id\":1} {\"id\":2},{\"id\":3}]",
           "!f:1: invalid JSON at byte 10 of the array element that begins here: text follows the "
           "value; the rest of the file is skipped|");
    expect(&format_json, NULL, "[{\"id\":1},]",
           "1@1={\"id\":1}|!f:1: invalid JSON at byte 1 of the array element that begins here: "
           "expected a value; the rest of the file is skipped|");
}

static void expect_json_key(const char *path, const char *record, const char *key)
{
    char expected[256];
    snprintf(expected, sizeof expected, "%s@1=%s|", key, record);
    expect(&format_jsonl, path, record, expected);
}

/* Key paths select nested members, numbers keep their text, and escapes are decoded. */
static void test_json_keys(void **state)
{
    (void)state;
    expect_json_key(NULL, "{\"id\":123456789012345678901234567890}",
                    "123456789012345678901234567890");
    expect_json_key(NULL, "{\"x\":-1E+999,\"id\":1.50}", "1.50");
    expect_json_key(NULL, "{\"\\u0000\":\"\\ud800\",\"\\u0069d\":\"a\\u0000\\ud83d\\ude00\"}",
                    "a~\xF0\x9F\x98\x80");
    expect_json_key(NULL, "{\"x\":{\"id\":1},\"id\":2,\"y\":[{\"id\":3}],\"idx\":4}", "2");
    expect_json_key("doc.code", "{\"code\":1, \"doc\" : { \"code\" : \"a\" }}", "a");
    expect_json_key("doc.code", "{\"doc.code\":\"b\",\"doc\":{\"code\":\"a\"}}", "b");
    expect_json_key("a.1.b", "{\"a\":[{\"b\":1},{\"b\":2}]}", "2");
    expect_json_key("1", "[\"a\",\"b\"]", "b");
}

/* A record that contains invalid JSON is never returned. */
static void test_json_syntax(void **state)
{
    (void)state;
    static const char *const invalid[] = {
        "01",      "1.",         ".5",          "-",      "1e",           "+1",   "NaN", "tru",
        "'a'",     "\"\\x\"",    "\"\\u12g4\"", "\"\t\"", "\"\xC0\x80\"", "[1,]", "[1}", "{1:2}",
        "{\"a\"}", "{\"a\":1,}", "1 2",         "",       "1},"};
    static struct transcript transcript;
    struct splitter_options options = {.format = &format_jsonl, .source = "f"};
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
        char file[64];
        size_t len = (size_t)sprintf(file, "{\"id\":1,\"v\":%s}\n", invalid[i]);
        split(&options, file, len, len, 1, &transcript);
        assert_memory_equal(transcript.text, "!f:1: invalid JSON", 18);
        assert_null(strchr(transcript.text, '@'));
    }
}

/* A .json file whose only object has an array of objects is refused. Brackets inside a string do
 * not count. */
static void test_json_wrapper(void **state)
{
    (void)state;
    expect(&format_json, NULL, " {\"data\": [ {} ], \"id\": 1}\n\n",
           "!f:1: the file is one object with an array of objects; extract the array if it has the "
           "records, for example with jq, or give --format jsonl if the object is the record|");
    expect(&format_jsonl, NULL, "{\"id\":1,\"a\":[{}]}", "1@1={\"id\":1,\"a\":[{}]}|");
    expect(&format_json, NULL, "{\"id\":1,\"a\":[{}]}\n\n{\"id\":2}",
           "1@1={\"id\":1,\"a\":[{}]}|2@3={\"id\":2}|");
    expect(&format_json, NULL, "{\"id\":\"[{\",\"a\":[1]}", "[{@1={\"id\":\"[{\",\"a\":[1]}|");
}

/* In every format with fields, a template composes the key. Fields that make it ambiguous fail. */
static void test_key_templates(void **state)
{
    (void)state;
    static const char *const invalid[] = {"{",    "{}",    "}{a}",
                                          "{a}}", "{{a}}", "{1}/{2}/{3}/{4}/{5}/{6}/{7}/{8}/{9}"};
    struct key_template key;
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++)
        assert_false(key_template_parse(&key, invalid[i]));
    expect(&format_jsonl, "c{id}/tax/{in.year}",
           "{\"in\":{\"year\":2026},\"id\":\"\\u0041\"}\n{\"id\":1}\n",
           "cA/tax/2026@1={\"in\":{\"year\":2026},\"id\":\"\\u0041\"}|"
           "!f:2: the record has no member \"in.year\"; name the key's member (--key id)|");
    assert_false(key_template_parse(&key, "{a}{b}"));
    expect(&format_csv, "{a} {b}", "a,b\nLe,Van An\nLe Van,An\n",
           "Le Van An@2=Le,Van An|"
           "!f:3: the key's field \"a\" overlaps the ' ' that ends it in --key; choose another "
           "separator|");
    expect(&format_deb822, "{B}_{A}", "A: 1\nB: 2\n", "2_1@1=A: 1\nB: 2|");
    expect(&format_csv, "{id}/{1}", "kind,id\na/b,\"7\"\n,7\nb,7/a\nb\n",
           "7/a/b@2=a/b,\"7\"|"
           "!f:3: the key's field \"1\" is empty; choose another field with --key|"
           "!f:4: the key's field \"id\" contains '/', which also ends it in --key; correct the "
           "record, or choose another character|"
           "!f:5: the row has 1 column instead of 2; correct or delete it, or give --accept-ragged "
           "unless it is a footer or a part of a cut row|");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_jsonl),
        cmocka_unit_test(test_jsonl_refusals),
        cmocka_unit_test(test_jsonl_recovery),
        cmocka_unit_test(test_json_layouts),
        cmocka_unit_test(test_json_array_refusals),
        cmocka_unit_test(test_json_keys),
        cmocka_unit_test(test_json_names),
        cmocka_unit_test(test_key_templates),
        cmocka_unit_test(test_json_syntax),
        cmocka_unit_test(test_json_wrapper),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
