/* format_csv_test.c: tests the detection of CSV dialects and headers, and the refusal of unclear
 * files. */
#include "tests/unit/client/ops/format/transcript.h"

#include <internal/base/base.h>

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
           "--accept-ragged|3@3=3|4@4=4,z|");
    expect(&format_tsv, NULL, "a\tb\n1\t\"x\n2\ty\"\n",
           "!f:2: quotes join several complete rows into the one that begins here; give "
           "--no-quotes, or --accept-ragged if it really is one row|");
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

/* Returns the number of lines that the splitter finds joined by quotes. */
static uint64_t joined_lines(const char *file, struct splitter_options options)
{
    static struct transcript transcript;
    struct splitter s;
    memset(&transcript, 0, sizeof transcript);
    options.format = &format_csv;
    splitter_init(&s, &options);
    feed(&s, &transcript, file, strlen(file));
    uint64_t lines = s.joined_lines;
    splitter_fini(&s);
    return lines;
}

/* Joined rows are noticed whatever their shape, and an ordinary field with line breaks is not. */
static void test_csv_joined_rows(void **state)
{
    const struct splitter_options plain = {.source = "f"};
    const struct splitter_options ragged = {.source = "f", .csv.allow_ragged = true};
    const struct splitter_options headless = {.no_header = true, .csv.delimiter = ','};
    const struct splitter_options single = {.csv.delimiter = CSV_NO_DELIMITER};
    const struct splitter_options commas = {.csv.delimiter = ','};
    (void)state;

    assert_int_equal(joined_lines("a,b,c\n1,\"x,1\nl\nm,y,1\nn,z\",1\n", plain), 4);
    assert_int_equal(joined_lines("a,b,c\n1,\"x\nl,y\nm,z\"\n", plain), 3);
    assert_int_equal(joined_lines("a,b,c,d\n1,\"x,1,1\nl,y\nm,y,1\nn,z\",1,1\n", plain), 4);
    assert_int_equal(joined_lines("a,b\n1,\"x,\nl,y,,\nm,z\",\n", ragged), 3);
    assert_int_equal(joined_lines("1,\"x\nl,y\nm,z\"\n", headless), 3);
    assert_int_equal(joined_lines("a\n\"k\nl\nm\"\n", single), 3);

    assert_int_equal(joined_lines("a,b,c\nk,\"12 Le Loi\nHue\",1\n", plain), 0);
    assert_int_equal(joined_lines("a,b,c\nk,1,\"one\ntwo\nthree\"\n", plain), 0);

    /* Wrapped titles make a valid header. If they could be two rows, they only get a note. */
    expect(&format_csv, NULL, "\"a\nb\",\"c\nd\",\"e\nf\",\"g\nh\"\nk,x,y,z\n", "k@6=k,x,y,z|");
    expect(&format_tsv, NULL, "a\tb\tc\td\n\"k\nl\"\t\"c\nd\"\t\"e\nf\"\t\"g\nh\"\n",
           "k\nl@2=\"k\nl\"\t\"c\nd\"\t\"e\nf\"\t\"g\nh\"|");
    expect(&format_csv, NULL, "\"Full\nname\"\nk\n", "k@3=k|");
    expect(&format_csv, NULL, "id,\"Name\n(last, first)\"\nk,x\n", "k@3=k,x|");
    assert_int_equal(joined_lines("id,\"Name\n(last, first)\"\nk,x\n", commas), 2);

    expect(&format_csv, NULL, "a,\"b\nk,x\nl,y\"\nm,z\n",
           "!f:1: quotes join several rows into the header; give --no-quotes, or --header if it "
           "really is one row|");
}

/* Lines with the table's columns and with similar keys are refused, unless the key is quoted. */
static void test_csv_swallowed_rows(void **state)
{
    static const char *const damaged[] = {
        "a,b,c\nk,\"x,1\nl\nm,y,1\nn,z\",1\n", "a,b,c\nk,\"x\nl,y\nm,z\"\n",
        "a,b,c\r\nk1,\"x,1\r\nk2,y,5\"\r\n",   "a;b\n\"17;x\n18;y\n19;z\"\n",
        "a,b\nk,\"x,\nl,y,,\nm,z\",\n",        "a\tb\tc\n7\t\"x\t1\n8\ty\"\t1\n"};
    static const char *const valid[] = {
        "a,b\n17,\"An\n12, Le Loi\n3, Hue\"\n", "a,b\n17,\"An\nLe Loi,Hue\nHue,Vietnam\"\n",
        "a,b\nk,\"{\n \"\"x\"\": 1,\n \"\"y\"\": 2,\n \"\"z\"\": 3}\"\n",
        "a,b,c\nk,x,\"Street\nWard, District, City\"\n", "a,b\n\"k\",\"x\nl,y\nm,z\"\n"};
    const struct splitter_options options = {
        .format = &format_csv, .force_header = true, .csv.allow_ragged = true};
    static struct transcript transcript;
    (void)state;

    for (size_t i = 0; i < KHO_COUNT_OF(damaged) + KHO_COUNT_OF(valid); i++) {
        bool is_damaged = i < KHO_COUNT_OF(damaged);
        const char *file = is_damaged ? damaged[i] : valid[i - KHO_COUNT_OF(damaged)];
        split(&options, file, strlen(file), 0, 1, &transcript);

        assert_int_equal(transcript.text[0] == '!', is_damaged);
        assert_int_equal(strstr(transcript.text, "rows of their own") != NULL, is_damaged);
    }
}

#define OTHER_HEADER                                                                               \
    "!f:3: this row looks like a header with other columns than the first, so the rest of the "    \
    "file is skipped; import concatenated files one by one, or give --header if only the first "   \
    "row is a header|"

/* The header of a concatenated file is no record, and must have the columns of the first. */
static void test_csv_further_headers(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,name\na,An\nsep=,\n\"id\",\"name\"\nb,Vu\n",
           "a@2=a,An|b@5=b,Vu|");
    expect(&format_csv, NULL, "id,n,n,\n1,a,b,\n\"ID\",\"n\",\"n\",\n2,c,d,\n",
           "1@2=1,a,b,|2@4=2,c,d,|");
    expect(&format_csv, NULL, "id,name\na,An\nname,id\nVu,b\n", "a@2=a,An|" OTHER_HEADER);

    /* After keys with digits, a few of the names are enough. */
    expect(&format_csv, NULL, "id,name\n1,An\nid,province\n2,Hue\n", "1@2=1,An|" OTHER_HEADER);
    expect(&format_csv, NULL, "id,name\n1,An\ncode,Name\n2,Vu\n", "1@2=1,An|" OTHER_HEADER);
    expect(&format_csv, NULL, "id,name\n1,An\nyear,ID\n1990,2\n", "1@2=1,An|" OTHER_HEADER);

    /* A record may have some of the names. */
    expect(&format_csv, NULL, "state,a,b\na,b,a\nstate,x,y\n", "a@2=a,b,a|state@3=state,x,y|");
    expect(&format_csv, NULL, "word,stem\nant,ant\nword,word\n", "ant@2=ant,ant|word@3=word,word|");
    expect(&format_csv, NULL, "id,name\n1,An\nadmin,Root\n", "1@2=1,An|admin@3=admin,Root|");
}

/* A field with several lines is valid if its first line shows that the others are no rows. */
static void test_csv_wrapped_field(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,note,state\n17,\"Paid\n1,000 USD\",ok\n",
           "17@2=17,\"Paid\n1,000 USD\",ok|");
    expect(&format_csv, NULL, "id,corners\n1,\"10,20\n30,40\n50,60\"\n",
           "1@2=1,\"10,20\n30,40\n50,60\"|");
}

/* A name that several columns have does not choose the key. */
static void test_csv_ambiguous_key(void **state)
{
    (void)state;
    expect(&format_csv, "id", "id,name,id\n1,An,7\n",
           "!f:1: the columns 1 and 3 are both named \"id\"; write one of these numbers in --key "
           "instead of the name|");
    expect(&format_csv, "3", "id,name,id\n1,An,7\n", "7@2=1,An,7|");
    expect(&format_csv, "name", "id,name,id\n1,An,7\n", "An@2=1,An,7|");
}

/* The byte order mark of a concatenated file is no part of the next key. */
static void test_csv_inner_byte_order_mark(void **state)
{
    static const char file[] = "k,x\n\xEF\xBB\xBFl,y\n\xEF\xBB\xBF\"m\nn\",z\n";
    struct splitter_options options = {.format = &format_csv, .source = "f", .no_header = true};
    (void)state;
    expect_with(&options, file, strlen(file), "k@1=k,x|l@2=l,y|m\nn@3=\"m\nn\",z|");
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

/* A document of another format is refused, although its lines would parse as CSV. */
static void test_csv_other_text(void **state)
{
    (void)state;
    static const char *const documents[] = {"\n<!DOCTYPE html>\n<p>\n",
                                            "---\n- id: 1\n",
                                            "- id: 1\n",
                                            "-- dump\nSET x;\n",
                                            "CREATE TABLE t (\nid int\n);\n",
                                            "insert into t values (a, b)\n",
                                            "Package: a\nVersion: 1\n",
                                            "{\\rtf1\nx}\n",
                                            "[\n1\n]\n",
                                            "{\"id\":1,\"a\":2}\n{\"id\":2,\"a\":2}\n"};
    for (size_t i = 0; i < sizeof documents / sizeof documents[0]; i++)
        expect(&format_csv, NULL, documents[i],
               "!f:1: the file does not start like a table; check --format, or give --header if "
               "its first line names the columns|");
    expect(&format_csv, NULL, "Package,Version\na,1\n", "a@2=a,1|");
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_csv_dialects),
        cmocka_unit_test(test_csv_unclear),
        cmocka_unit_test(test_csv_missing_header),
        cmocka_unit_test(test_csv_unknown_delimiter),
        cmocka_unit_test(test_csv_notes),
        cmocka_unit_test(test_csv_padded_names),
        cmocka_unit_test(test_csv_other_text),
        cmocka_unit_test(test_csv),
        cmocka_unit_test(test_csv_refusals),
        cmocka_unit_test(test_csv_joined_rows),
        cmocka_unit_test(test_csv_swallowed_rows),
        cmocka_unit_test(test_csv_further_headers),
        cmocka_unit_test(test_csv_wrapped_field),
        cmocka_unit_test(test_csv_ambiguous_key),
        cmocka_unit_test(test_csv_inner_byte_order_mark),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
