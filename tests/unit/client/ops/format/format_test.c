/* format_test.c: tests the record formats of import and export. A file must yield the same records
 * however its bytes are divided between reads. Unreadable input is reported with its line number
 * and is never stored. */
#include "tests/lib/unit.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <kho/error.h>

#include "client/ops/format/format.h"
#include "client/ops/format/format_json_text.h"

/* The output of a splitter as text: "key@line=value|" for each record and "!message|" for each
 * error. A NUL byte appears as "~". */
struct transcript {
    char text[8192];
    size_t len;
};

static void append_text(struct transcript *transcript, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static void append_text(struct transcript *transcript, const char *format, ...)
{
    va_list list;
    va_start(list, format);
    int len = vsnprintf(transcript->text + transcript->len,
                        sizeof transcript->text - transcript->len, format, list);
    va_end(list);
    assert_true(len >= 0 && (size_t)len < sizeof transcript->text - transcript->len);
    transcript->len += (size_t)len;
}

static void append_bytes(struct transcript *transcript, const uint8_t *bytes, size_t len)
{
    assert_true(len < sizeof transcript->text - transcript->len);
    for (size_t i = 0; i < len; i++)
        transcript->text[transcript->len++] = bytes[i] != 0 ? (char)bytes[i] : '~';
    transcript->text[transcript->len] = '\0';
}

static void take_all(struct splitter *s, struct transcript *transcript)
{
    struct format_record record;
    int rc;
    while ((rc = splitter_next(s, &record)) != 0) {
        if (rc == 1) {
            append_bytes(transcript, record.key, record.key_len);
            append_text(transcript, "@%llu=", (unsigned long long)record.line);
            append_bytes(transcript, record.value, record.value_len);
            append_text(transcript, "|");
        } else {
            append_text(transcript, "!%s|", s->message);
        }
        if (rc == -EINVAL)
            break;
    }
}

static void feed(struct splitter *s, struct transcript *transcript, const char *bytes, size_t len)
{
    while (len > 0) {
        size_t capacity;
        uint8_t *to = splitter_reserve(s, &capacity);
        assert_non_null(to);
        size_t part = len < capacity ? len : capacity;
        memcpy(to, bytes, part);
        splitter_filled(s, part);
        take_all(s, transcript);
        bytes += part;
        len -= part;
    }
}

static void split(const struct splitter_options *options, const char *file, size_t len,
                  size_t first, size_t read_size, struct transcript *transcript)
{
    struct splitter s;
    *transcript = (struct transcript){.len = 0};
    splitter_init(&s, options);
    feed(&s, transcript, file, first);
    for (size_t at = first; at < len; at += read_size)
        feed(&s, transcript, file + at, len - at < read_size ? len - at : read_size);
    splitter_end(&s);
    take_all(&s, transcript);
    take_all(&s, transcript); /* reading past the end yields nothing more */
    splitter_fini(&s);
}

/* Checks the output for a file that is split in two at every offset, and that is fed byte by
 * byte. */
static void expect_with(const struct splitter_options *options, const char *file, size_t len,
                        const char *expected)
{
    static struct transcript transcript;
    for (size_t cut = 0; cut <= len; cut++) {
        split(options, file, len, cut, len + 1, &transcript);
        assert_string_equal(transcript.text, expected);
    }
    split(options, file, len, 0, 1, &transcript);
    assert_string_equal(transcript.text, expected);
}

static void expect(const struct format *format, const char *key, const char *file,
                   const char *expected)
{
    struct splitter_options options = {.format = format, .source = "f", .key_field = key};
    expect_with(&options, file, strlen(file), expected);
}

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

/* Each deb822 stanza is one record, whose key is the value of one field. */
static void test_deb822(void **state)
{
    (void)state;
    expect(&format_deb822, NULL, "", "");
    expect(&format_deb822, NULL, "\n\n \t\n", "");
    expect(&format_deb822, NULL,
           "Package: a\nDescription: one\n two\n .\n three\n\nPackage: b\nVersion: 1\n",
           "a@1=Package: a\nDescription: one\n two\n .\n three|b@7=Package: b\nVersion: 1|");
    expect(&format_deb822, NULL, "\n\nVersion: 1\npackage:\tx y \n\n\n\nPackage:z",
           "x y@3=Version: 1\npackage:\tx y |z@8=Package:z|");
    expect(&format_deb822, NULL, "Package: a\r\nTag: x,\r\n y\r\n\r\nPackage: b\r\n",
           "a@1=Package: a\r\nTag: x,\r\n y|b@5=Package: b|");
    expect(&format_deb822, NULL, "V: 1\rPackage: a\r\rPackage: b\r",
           "a@1=V: 1\rPackage: a|b@4=Package: b|");
    expect(&format_deb822, "Version", "Package: a\nVersion: 1.2-3\n",
           "1.2-3@1=Package: a\nVersion: 1.2-3|");
    expect(&format_deb822, NULL, "\xEF\xBB\xBFPackage: a\n", "a@1=Package: a|");
}

/* An invalid stanza is reported, and the next stanza is still read. */
static void test_deb822_refusals(void **state)
{
    (void)state;
    expect(&format_deb822, NULL, "Version: 1\n\nPackage: b\n",
           "!f:1: the stanza that begins here has no field Package; name the key field with --key|"
           "b@3=Package: b|");
    expect(&format_deb822, NULL, "Package: a\nnonsense\n\nPackage: b\n",
           "!f:2: the line is neither a field (\"Name: text\") nor a continuation (a space, then "
           "text); check --format|b@4=Package: b|");
    expect(&format_deb822, NULL, "Package: a\nPackage: b\n",
           "!f:2: the field Package appears twice in this stanza; separate stanzas with an empty "
           "line|");
    expect(&format_deb822, NULL, "Package:\n a\n\nPackage: b\n",
           "!f:1: the key field Package has no text on its first line; choose "
           "another field with --key|b@4=Package: b|");
}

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
           "!f:1: the member \"id\" is neither a string nor a number; name another with --key|"
           "!f:2: the record has no member \"id\"; name the key with --key|"
           "!f:3: the record has no member \"id\"; name the key with --key|"
           "!f:4: the record's key is empty; choose another field with --key|"
           "1@5={\"id\":1}|");
    expect(&format_jsonl, NULL, "{\"id\":\"\\ud800\"}",
           "!f:1: the member \"id\" contains an unpaired surrogate, which has no UTF-8 form; name "
           "another with --key|");
    expect(
        &format_json, NULL, "{\"all\": [{\"id\":1}]}",
        "!f:1: the record has no member \"id\"; name the key with --key. If this object wraps the "
        "array of records, extract the array first, for example with jq|");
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
        "!f:1: the record has no member \"id\"; name the key with --key|1@2={\"id\":1}|"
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

/* The CSV delimiter is detected, and options override the detection. */
static void test_csv_dialects(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id;name\n1;a, b\n", "1@2=1;a, b|");
    expect(&format_csv, NULL, "id;price, EUR\n1;2,5\n2;3\n", "1@2=1;2,5|2@3=2;3|");
    expect(&format_csv, NULL, "\"a,b\";\"c\"\n\"1\";\"x\"\n", "1@2=\"1\";\"x\"|");
    expect(&format_csv, "b", "a|b\n1|x\n", "x@2=1|x|");
    expect(&format_csv, NULL, "a:b\n1:x\n", "1@2=1:x|");
    expect(&format_csv, NULL, "a,b\tc\n1,2\tx\n", "1,2@2=1,2\tx|");
    expect(&format_csv, NULL, "sep=;\r\na,b;c\r\n1,2;x\r\n", "1,2@3=1,2;x|");
    expect(&format_csv, NULL, "a,b\r1,\"x\ry\nz\"\r2,y\r", "1@2=1,\"x\ry\nz\"|2@5=2,y|");
    expect(&format_csv, NULL, "<ID>,<DAY>\n1,2\n", "1@2=1,2|");
    expect(&format_tsv, NULL, "a\tb\n\"1\"\t\"x\ny\"\n", "1@2=\"1\"\t\"x\ny\"|");
    expect(&format_tsv, NULL, "a\tb\n1\t\"x\n2\ty\n", "1@2=1\t\"x|2@3=2\ty|");
    expect(&format_tsv, "b", "a\tb\n1\t\"x\" y\n", "\"x\" y@2=1\t\"x\" y|");
    expect(&format_tsv, NULL, "a,b\n1,x\n", "1@2=1,x|");

    struct splitter_options options = {.format = &format_csv, .source = "f", .csv.delimiter = '#'};
    expect_with(&options, "a#b\n1#x\n", 8, "1@2=1#x|");
    options.csv = (struct csv_dialect){.delimiter = CSV_NO_DELIMITER};
    expect_with(&options, "a;b\n1,x\n", 8, "1,x@2=1,x|");
    options.csv = (struct csv_dialect){.allow_ragged = true};
    expect_with(&options, "a,b\n1\n2,x,y", 11, "1@2=1|2@3=2,x,y|");
    options.force_header = true;
    expect_with(&options, "0,1\n2,x\n", 8, "2@2=2,x|");
}

/* Each of these files would lose a row, or be stored under wrong keys, if it were accepted. */
static void test_csv_unclear(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "a,b;c\n1,2;3\n",
           "!f:1: both ';' and ',' could be the delimiter; choose with --delimiter|");
    expect(
        &format_csv, NULL, "Report\na;b\n1;x\n",
        "!f:1: the first row has one column, but most rows contain the delimiter ';'; remove the "
        "lines above the header, or give --delimiter none if the file has one column|");
    expect(&format_csv, NULL, "a b\n1 x\n",
           "!f:1: the columns appear to be separated by ' '; give --delimiter ' ', or --delimiter "
           "none if the file has one column|");
    expect(&format_csv, NULL, "001,x\n002,y\n",
           "!f:1: the first row looks like a record, because its key column holds \"001\"; give "
           "--no-header to store it, or --header to skip it|");
    expect(&format_csv, NULL, "a,b\n1,x2,y\n3\n4,z\n",
           "!f:2: the row has 3 columns instead of 2; check its quotes and delimiters, or give "
           "--allow-ragged|3@3=3|4@4=4,z|");
    expect(&format_tsv, NULL, "a\tb\n1\t\"x\n2\ty\"\n",
           "!f:2: quotes join several complete rows into the one that begins here; give "
           "--no-quotes, or --allow-ragged if it really is one row|");
    struct splitter_options options = {.format = &format_csv, .source = "f", .csv.delimiter = ';'};
    expect_with(&options, "a,b\n1,x\n", 8,
                "!f:1: the first row does not contain the delimiter ';', but it contains ','; give "
                "that as --delimiter, or none if the file has one column|");
}

/* A file is refused if its first row looks like a record instead of a header, because it has
 * numbers, dates or addresses where the second row has them. Years and ascending numbers are still
 * accepted as column names. */
static void test_csv_missing_header(void **state)
{
    static const char *const records[] = {"bob@x.com,12,3.5\nal@x.com,14,4.5\n",
                                          "bob,12\nal,14\n",
                                          "bob,12,14\nal,,3\n",
                                          "bob,1985\nal,1990\n",
                                          "bob;3,5\nal;4\n",
                                          "bob,2020-01-31\nal,2021-02-01\n",
                                          "bob@x.com\nal@x.com\n"};
    static const char *const headers[][2] = {{"country,2020,2021", "a,1,2"},
                                             {"country,2021,2020", "a,1999,2000"},
                                             {"country,2020", "a,5"},
                                             {"country,1990,2000", "a,,7"},
                                             {"id,0,1", "a,5,6"},
                                             {"call,50,90,99", "a,1,2,3"},
                                             {"name,age,7", "a,30,1"},
                                             {",0", "a,5"},
                                             {"place,1/22/20,1/23/20", "a,0,1"},
                                             {"id,T1,E2", "a,1,2"}};
    char file[64], expected[64];
    (void)state;
    for (size_t i = 0; i < sizeof records / sizeof records[0]; i++)
        expect(
            &format_csv, NULL, records[i],
            "!f:1: the first row looks like a record, because it has numbers, dates or addresses "
            "where the next row has them; give --no-header to store it, or --header to skip it|");
    for (size_t i = 0; i < sizeof headers / sizeof headers[0]; i++) {
        snprintf(file, sizeof file, "%s\n%s\n", headers[i][0], headers[i][1]);
        snprintf(expected, sizeof expected, "a@2=%s|", headers[i][1]);
        expect(&format_csv, NULL, file, expected);
    }
    expect(&format_csv, "size", "size,10\na,5\n", "a@2=a,5|");
    struct splitter_options options = {.format = &format_csv, .source = "f", .force_header = true};
    expect_with(&options, "size,10\na,5\n", 12, "a@2=a,5|");
}

/* A file with an unusual delimiter is refused, because each whole row would otherwise become a key.
 * A file that really has one column is accepted. */
static void test_csv_unknown_delimiter(void **state)
{
    static const char *const cases[][2] = {{"id  name  age\n1   Bob   30\n22  Al    4\n", "  "},
                                           {"id  n\n1  x\n", "  "},
                                           {"id§n\n1§x\n", "§"},
                                           {"id；n\n1；x\n", "；"}};
    char expected[256];
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        snprintf(
            expected, sizeof expected,
            "!f:1: the columns appear to be separated by '%s', which is not one ASCII character; "
            "replace it with a tab, or give --delimiter none if the file has one column|",
            cases[i][1]);
        expect(&format_csv, NULL, cases[i][0], expected);
    }
    expect(&format_csv, NULL, "id#n\n1#x\n",
           "!f:1: the columns appear to be separated by '#'; give --delimiter '#', or --delimiter "
           "none if the file has one column|");
    expect(&format_csv, NULL, "name\nAn Le\nBo  Vu\n", "An Le@2=An Le|Bo  Vu@3=Bo  Vu|");
    expect(&format_csv, NULL, "tên\nLê\n", "Lê@2=Lê|");
    expect(&format_csv, NULL, "order#\nA#1\n", "A#1@2=A#1|");
    expect(&format_csv, NULL, "owner/name\na/b\n", "a/b@2=a/b|");
}

/* If a stray quote may have joined two rows into one record, that record is kept. A repeated header
 * row is skipped. The splitter counts both cases. */
static void test_csv_notes(void **state)
{
    static const char file[] = "id,d\nz,\"x, y\nw\"\na,\"5 disk\nb,4 disk\"\nid,d\n\xEF\xBB\xBF"
                               "id,d\nid,x\n";
    static struct transcript transcript;
    struct splitter s;
    (void)state;
    splitter_init(&s, &(struct splitter_options){.format = &format_csv});
    feed(&s, &transcript, file, strlen(file));
    assert_string_equal(transcript.text, "z@2=z,\"x, y\nw\"|a@4=a,\"5 disk\nb,4 disk\"|id@8=id,x|");
    assert_int_equal(s.joined_rows, 1);
    assert_int_equal(s.first_joined_line, 4);
    assert_int_equal(s.repeated_headers, 2);
    splitter_fini(&s);
    expect(&format_csv, NULL, "word\nword\n", "word@2=word|");
}

/* If the key column's name matches the header only after surrounding spaces are removed, the spaces
 * around the keys are removed too. */
static void test_csv_padded_names(void **state)
{
    (void)state;
    expect(&format_csv, "name", "id, name, city\n1, Bob, Hue\n2, \"Al\" , Hue\n",
           "Bob@2=1, Bob, Hue|Al@3=2, \"Al\" , Hue|");
    expect(&format_csv, "name", "id, name,name\n1, x, y\n", " y@2=1, x, y|");
}

static bool wraps_array(const char *text)
{
    const uint8_t *begin = (const uint8_t *)text;
    return json_text_wraps_array((struct json_text){begin, begin + strlen(text)});
}

/* A JSON object is recognised as a wrapper if any of its members is an array of objects. Brackets
 * inside a string do not count. */
static void test_json_wrapper(void **state)
{
    (void)state;
    assert_true(wraps_array("{\"id\":\"r\",\"data\":[{},{}]}"));
    assert_true(wraps_array(" {\"data\": [ {} ], \"id\": 1}"));
    assert_false(wraps_array("{\"id\":\"\\\"[{\",\"tags\":[1]}"));
    assert_false(wraps_array("[[{}]]"));
}

/* A text file of another format is refused with a hint about its format. */
static void test_other_text(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "\n<!DOCTYPE html>\n<p>\n",
           "!f:1: the file is not csv: it appears to be XML or HTML; convert it to CSV or JSON|");
    expect(&format_json, NULL, "---\n- id: 1\n",
           "!f:1: the file is not json: it appears to be YAML; convert it to CSV or JSON|");
    expect(&format_csv, NULL, "{\"id\":1,\"a\":2}\n{\"id\":2,\"a\":2}\n",
           "!f:1: the file is not csv: it appears to be JSON; give --format json|");
    expect(&format_jsonl, NULL, "id,name\n1,x\n",
           "!f:1: the file is not jsonl: it appears to be CSV or TSV; give --format csv|");
}

/* Each CSV row is one record, and the key column is chosen by name or by number. */
static void test_csv(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "", "");
    expect(&format_csv, NULL, "id,name\n", "");
    expect(&format_csv, NULL, "id,name\n1,x\n\n2,y", "1@2=1,x|2@4=2,y|");
    expect(&format_csv, NULL, "id,name\r\n1,\"x\r\ny\"\r\n2,\"\"\"q\"\",\"\r\n",
           "1@2=1,\"x\r\ny\"|2@4=2,\"\"\"q\"\",\"|");
    expect(&format_csv, "na\"me", "id,\"na\"\"me\"\n1,\"a,\"\"b\"\"\"\n",
           "a,\"b\"@2=1,\"a,\"\"b\"\"\"|");
    expect(&format_csv, "2", "id,name\n1,x\n", "x@2=1,x|");
    expect(&format_csv, "name", "\xEF\xBB\xBFname,id\nx,1\n", "x@2=x,1|");
    expect(&format_csv, NULL, "h\n\"\n\n\"\n", "\n\n@2=\"\n\n\"|");
    expect(&format_csv, NULL, "h\nplain \"quotes\" inside\n",
           "plain \"quotes\" inside@2=plain \"quotes\" inside|");

    struct splitter_options options = {.format = &format_csv, .source = "f", .no_header = true};
    expect_with(&options, "1,x\n2,y\n", 8, "1@1=1,x|2@2=2,y|");
    options.key_field = "2";
    expect_with(&options, "1,x\n2,y\n", 8, "x@1=1,x|y@2=2,y|");
}

/* Invalid quotes and missing keys are reported with their line. */
static void test_csv_refusals(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "h,i\n\"x\"y,1\n,1\n3,1\n",
           "!f:2: text follows a closing quote in the row that begins here; write a quote inside a "
           "quoted field twice, or give --no-quotes|"
           "!f:3: the record's key is empty; choose another field with --key|3@4=3,1|");
    expect(&format_csv, NULL, "h,i\n\"5\" tall\",x\n2,y\n",
           "!f:2: text follows a closing quote in the row that begins here; write a quote inside a "
           "quoted field twice, or give --no-quotes|2@3=2,y|");
    expect(&format_csv, NULL, "h\n\"never closed\n3,1\n",
           "!f:2: a quote in the row that begins here is never closed, so the rest of the file is "
           "skipped; close it, or give --no-quotes|");
    expect(&format_csv, "b", "a,b\n1\n1,2\n",
           "!f:2: the row has 1 column, but the key is in column 2|2@3=1,2|");
    expect(&format_csv, "c", "a,b\n1,2\n",
           "!f:1: the header row has no column \"c\"; give --key a column name or number, or "
           "--no-header if the file has no header|");
}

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
    assert_non_null(strstr(refusal, "the file is damaged or truncated here; the earlier records "
                                    "were stored; import the rest from another copy|"));
    assert_ptr_equal(strchr(refusal, '|') + 1, whole.text + whole.len);
    for (size_t read_size = 1; read_size < 60; read_size += 7) {
        split(&options, file, len, 0, read_size, &transcript);
        assert_string_equal(transcript.text, whole.text);
    }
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

/* A record over the size limit is reported once with its first line, and the next record is read
 * normally. The test uses a limit of a few bytes. */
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
        struct splitter_options options = {
            .format = cases[i].format, .source = "f", .no_header = true, .value_max = 20};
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
        struct splitter_options options = {
            .format = all[i], .source = "f", .no_header = true, .value_max = 8};
        for (size_t read_size = 1; read_size < 50; read_size++) {
            const char *file = "P:.........................................";
            split(&options, file, strlen(file), 0, read_size, &transcript);
            assert_string_equal(
                transcript.text,
                "!f:1: the record that begins here exceeds the value size limit of "
                "8 bytes; split it, or store the data elsewhere and keep only a reference to it|");
        }
    }
    struct splitter_options options = {.format = &format_deb822, .source = "f", .value_max = 24};
    const char *file =
        "Long: ...................                                  \nPackage: no\n\n"
        "Package: yes\n";
    for (size_t read_size = 1; read_size < 100; read_size++) {
        split(&options, file, strlen(file), 0, read_size, &transcript);
        assert_null(strstr(transcript.text, "no@"));
        assert_non_null(strstr(transcript.text, "yes@4="));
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
            size_t at = (size_t)sprintf(file, "h,i\n%s", quoted ? "\"" : "");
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
            .format = cases[i].format, .no_header = true, .csv.delimiter = ','};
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
    size_t left = 3 * ((size_t)FORMAT_VALUE_MAX + 1), at = 0, records = 0;
    splitter_init(&s, &options);
    while (left > 0) {
        size_t capacity;
        uint8_t *to = splitter_reserve(&s, &capacity);
        assert_non_null(to);
        size_t part = left < capacity ? left : capacity;
        for (size_t i = 0; i < part; i++, at++)
            to[i] = at % ((size_t)FORMAT_VALUE_MAX + 1) == FORMAT_VALUE_MAX ? '\n' : 'x';
        splitter_filled(&s, part);
        left -= part;
        while (splitter_next(&s, &record) == 1) {
            assert_int_equal(record.value_len, FORMAT_VALUE_MAX);
            records++;
        }
    }
    assert_int_equal(records, 3);
    assert_true(s.capacity <= (size_t)FORMAT_VALUE_MAX + 2 * (size_t)FORMAT_CHUNK);
    splitter_fini(&s);
}

/* The longest key with the largest value can be written and read back repeatedly. */
static void test_largest_records(void **state)
{
    (void)state;
    struct splitter_options options = {.format = &format_records, .source = "f"};
    struct splitter s;
    uint8_t key[FORMAT_KEY_MAX], prefix[FORMAT_PREFIX_MAX], *value = malloc(FORMAT_VALUE_MAX + 1);
    struct format_record got,
        record = {.key = key, .key_len = sizeof key, .value = value, .value_len = FORMAT_VALUE_MAX};
    assert_non_null(value);
    memset(key, '\n', sizeof key);
    for (size_t i = 0; i <= FORMAT_VALUE_MAX; i++)
        value[i] = i == FORMAT_VALUE_MAX ? '\n' : (uint8_t)(i * 7 >> 3);
    size_t prefix_len = format_records.write_prefix(&record, prefix);
    splitter_init(&s, &options);
    for (int n = 0; n < 3; n++) {
        size_t capacity, records = 0;
        for (size_t at = 0, len = prefix_len + FORMAT_VALUE_MAX + 1; at < len;) {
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
                assert_int_equal(got.value_len, FORMAT_VALUE_MAX);
                assert_int_equal(memcmp(got.value, value, FORMAT_VALUE_MAX), 0);
                records++;
            }
        }
        assert_int_equal(records, 1);
    }
    assert_true(s.capacity <= (size_t)FORMAT_VALUE_MAX + 2 * (size_t)FORMAT_CHUNK);
    splitter_fini(&s);
    splitter_init(&s, &options);
    assert_int_equal(format_fit(&s, &record), FORMAT_FITS);
    splitter_fini(&s);
    free(value);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_lines),
        cmocka_unit_test(test_deb822),
        cmocka_unit_test(test_deb822_refusals),
        cmocka_unit_test(test_jsonl),
        cmocka_unit_test(test_jsonl_refusals),
        cmocka_unit_test(test_csv),
        cmocka_unit_test(test_csv_refusals),
        cmocka_unit_test(test_records),
        cmocka_unit_test(test_records_damage),
        cmocka_unit_test(test_records_expiry),
        cmocka_unit_test(test_records_headers),
        cmocka_unit_test(test_overlong),
        cmocka_unit_test(test_overlong_ends),
        cmocka_unit_test(test_long_keys),
        cmocka_unit_test(test_fit),
        cmocka_unit_test(test_guess),
        cmocka_unit_test(test_largest),
        cmocka_unit_test(test_largest_records),
        cmocka_unit_test(test_jsonl_recovery),
        cmocka_unit_test(test_json_layouts),
        cmocka_unit_test(test_json_array_refusals),
        cmocka_unit_test(test_json_keys),
        cmocka_unit_test(test_json_syntax),
        cmocka_unit_test(test_csv_dialects),
        cmocka_unit_test(test_csv_unclear),
        cmocka_unit_test(test_other_text),
        cmocka_unit_test(test_csv_missing_header),
        cmocka_unit_test(test_csv_unknown_delimiter),
        cmocka_unit_test(test_csv_notes),
        cmocka_unit_test(test_csv_padded_names),
        cmocka_unit_test(test_json_wrapper),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
