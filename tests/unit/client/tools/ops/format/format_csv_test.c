/* format_csv_test.c: tests how the header of a CSV file is found, which rows are records, and the
 * marks of formulas. */
#include "tests/unit/client/tools/ops/format/transcript.h"

#define NO_ID(keys)                                                                                \
    "!f:1: the file has no column \"id\"; name the key's column (" keys "), or give --no-header "  \
    "if the file has no header"
#define RAGGED(line, found, wanted)                                                                \
    "!f:" line ": the row has " found " instead of " wanted "; correct or delete it, or give "     \
    "--accept-ragged|"
#define JOINED(line)                                                                               \
    "!f:" line ": quotes join several complete rows into the one that begins here; give "          \
    "--no-quotes if they are ordinary characters, or --accept-multiline if a field has several "   \
    "lines|"
#define NO_RECORD(key)                                                                             \
    "!f:3: the row with the key \"" key "\" may be a footer or another header, so the import "     \
    "ends here; delete a footer, import concatenated files one by one, or give --header if all "   \
    "further rows are records|"
#define SECOND_ROW                                                                                 \
    "!f:2: this row has a label above a column of codes, so it may be a second row of the "        \
    "header; delete it, or give --header if it is a record|"

static void expect_csv(struct splitter_options options, const char *file, const char *expected)
{
    options.format = &format_csv;
    options.source = "f";
    expect_with(&options, file, strlen(file), expected);
}

/* Each row is one record, and the key's column is chosen by name or by number. */
static void test_rows(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "", "");
    expect(&format_csv, NULL, "id,name\n", "");
    expect(&format_csv, NULL, "id,name\n1,x\n\n, \n\"\",\"\"\n2,y\n\x1A", "1@2=1,x|2@6=2,y|");
    expect(&format_csv, NULL, "id,name\r\n1,\"x\r\ny\"\r\n2,\"\"\"q\"\",\"\r\n",
           "1@2=1,\"x\r\ny\"|2@4=2,\"\"\"q\"\",\"|");
    expect(&format_csv, NULL, "b,id\r\nx,1\x1A", "1@2=x,1|");
    expect(&format_csv, NULL, "id,b\r1,\"x\ry\nz\"\r2,y\r", "1@2=1,\"x\ry\nz\"|2@5=2,y|");
    expect(&format_csv, "na\"me", "id,\"na\"\"me\"\n1,\"a,\"\"b\"\"\"\n",
           "a,\"b\"@2=1,\"a,\"\"b\"\"\"|");
    expect(&format_csv, NULL, "id\nplain \"quotes\"\n", "plain \"quotes\"@2=plain \"quotes\"|");
    expect(&format_csv, "name", "id, name, city\n1, Bob, Hue\n2, \"Al\" , Hue\n",
           "Bob@2=1, Bob, Hue|Al@3=2, \"Al\" , Hue|");
    expect(&format_tsv, "b", "a\tb\n1\t\"x\" y\n", "\"x\" y@2=1\t\"x\" y|");

    expect_csv((struct splitter_options){.key_field = "2", .force_header = true}, "id,name\n1,x\n",
               "x@2=1,x|");
    expect_csv((struct splitter_options){.key_field = "2", .no_header = true}, "1,x\n2,y\n",
               "x@1=1,x|y@2=2,y|");
    expect_csv((struct splitter_options){.no_header = true},
               "k,x\n" FORMAT_BOM "l,y\n" FORMAT_BOM "\"m\",z\n", "k@1=k,x|l@2=l,y|m@3=\"m\",z|");
}

/* The row that names the key's column is the header, in any letter case, and shows the delimiter.
 */
static void test_header(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "no,ID,name\n1,007,An\n", "007@2=1,007,An|");
    expect(&format_csv, NULL, "ID,id\n1,2\n", "2@2=1,2|");
    expect(&format_csv, "mã số", FORMAT_BOM "MÃ SỐ ;tên\n7;An\n", "7@2=7;An|");
    expect(&format_csv, NULL, "id;price, EUR\n1;2,5\n", "1@2=1;2,5|");
    expect(&format_csv, NULL, "\"a,\nb\";\"id\"\n\"x\";\"1\"\n", "1@3=\"x\";\"1\"|");
    expect(&format_csv, "b", "a|b\n1|x\n", "x@2=1|x|");
    expect(&format_csv, NULL, "a,b\tid\n1,2\tx\n", "x@2=1,2\tx|");
    expect(&format_tsv, NULL, "id,b\n1,x\n", "1@2=1,x|");
    expect(&format_csv, NULL, "sep=:\r\nid:c\r\n1,2:x\r\n", "1,2@3=1,2:x|");
    expect(&format_csv, NULL, "List of people,,\n,,\nDate:,2026,\nid,a,b\n1,x,y\n", "1@5=1,x,y|");
    expect(&format_csv, "Code",
           "\"Source\",\"Bank\",\n\n\"Name\",\"Code\",\"1960\",\n\"V\",\"VN\",\"\",\n",
           "VN@4=\"V\",\"VN\",\"\",|");

    expect_csv((struct splitter_options){.csv.delimiter = '#'}, "id#b\n1#x\n", "1@2=1#x|");
    expect_csv((struct splitter_options){.csv.delimiter = CSV_NO_DELIMITER}, "id\n1,x\n",
               "1,x@2=1,x|");
}

/* Each of these files would lose a row, or be stored under wrong keys, if it were accepted. */
static void test_unclear_header(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "Title;;\nSTT;Số CCCD;-x\n1;2;3\n",
           NO_ID("--key STT, --key 'Số CCCD', --key=-x") "|");
    expect(&format_csv, NULL, "C12,An\nB34,Vu\n", NO_ID("--key C12, --key An") "|");
    expect(&format_csv, NULL, "id:n\n1:x\n",
           NO_ID("--key id:n") "; if it has several columns, check --delimiter and --format|");
    expect(&format_csv, NULL, "code,name\nIN,India\nID,Indonesia\nIR,Iran\n",
           "!f:3: this row has a field \"id\", but is below another complete row; delete the lines "
           "above it if it is the header, or else name the key's column (--key code, --key name), "
           "or give --no-header|");
    expect(&format_csv, "2", "a,b\n1,2\n",
           "!f:1: --key is a number, so the first row may be a header or a record; add --header or "
           "--no-header, or name the key's column (--key a, --key b)|");
    expect(&format_csv, NULL, "id,name,id\n1,An,7\n",
           "!f:1: 2 columns are named \"id\"; choose one by its number, as in --header --key 3|");
    expect(&format_csv, "{a}/{c}", "a,b\n1,2\n",
           "!f:1: the header has no column \"c\"; use its names (--key a, --key b)|");

    const struct splitter_options headless = {.no_header = true};
    expect_csv(headless, "1;2,5\n",
               "!f:1: the first row has two delimiters; give --delimiter ',' or --delimiter ';'|");
    expect_csv(headless, "1:x\n",
               "!f:1: the row may have several columns; give --delimiter ':', or --delimiter none "
               "if the file has one column|");
}

/* A row with other columns, invalid quotes or no key is reported with its line. */
static void test_invalid_rows(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,b\n1,x,y\n4,z\n(2 rows)\n",
           RAGGED("2", "3 columns", "2") "4@3=4,z|" RAGGED("4", "1 column", "2"));
    expect_csv(
        (struct splitter_options){.csv.allow_ragged = true}, "b,id,c\n1\nx,2\ny,3,z,z",
        "!f:2: the row ends after column 1, before the key; check --key|2@3=x,2|3@4=y,3,z,z|");
    expect(&format_csv, NULL, "id,i\n\"x\"y,1\n,1\n3,1\n",
           "!f:2: text follows a closing quote in the row that begins here; write a quote inside a "
           "quoted field twice, or give --no-quotes|"
           "!f:3: the record's key is empty; choose another field with --key|3@4=3,1|");
    expect(&format_csv, NULL, "id\n\"never closed\n3,1\n",
           "!f:2: a quote in the row that begins here is never closed, so the rest of the file is "
           "skipped; close it, or give --no-quotes|");
}

/* A row fails if several of its lines are complete rows, unless its key is quoted too. */
static void test_joined_rows(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,b,c\n1,An,\"x\n2,Vu,5\"\n3,Le,y\n", JOINED("2") "3@4=3,Le,y|");
    expect(&format_tsv, NULL, "id\tb\n1\t\"x\n2\ty\"\n", JOINED("2"));
    expect(&format_csv, NULL, "id\n\"k\nl\"\n", JOINED("2"));
    expect(&format_csv, NULL, "id,\"b\nk,x\"\nm,z\n", JOINED("1"));
    expect(&format_csv, NULL, "id,b\r\n1,\"x\r\n2,y\"\r\n", JOINED("2"));

    expect(&format_csv, NULL, "id,b\r\n1,\"x\n2,y\"\r\n", "1@2=1,\"x\n2,y\"|");
    expect(&format_csv, NULL, "id,b\n\"1\",\"x\n2,y\"\n", "1@2=\"1\",\"x\n2,y\"|");
    expect(&format_csv, NULL, "id,b\n1,\"12, Le Loi\nHue, VN\"\n",
           "1@2=1,\"12, Le Loi\nHue, VN\"|");
    expect_csv((struct splitter_options){.allow_multiline = true}, "id,b\n1,\"x\n2,y\"\n",
               "1@2=1,\"x\n2,y\"|");
    expect_csv((struct splitter_options){.csv.no_quotes = true}, "id,b\n1,\"x\n2,y\"\n",
               "1@2=1,\"x|2@3=2,y\"|");
}

/* The same header again is skipped. Another header or a footer ends the reading. */
static void test_further_headers(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,name\na,An\nsep=,\n" FORMAT_BOM "\"ID\",\"name\"\nb,Vu\n",
           "a@2=a,An|b@5=b,Vu|");
    expect(&format_csv, NULL, "id,name\na,An\nname,id\nVu,b\n", "a@2=a,An|" NO_RECORD("name"));
    expect(&format_csv, NULL, "id,name\na,An\nid,town\nb,Hue\n", "a@2=a,An|" NO_RECORD("id"));
    expect(&format_csv, NULL, "id,name\n001,An\nsố,tên\n002,Vu\n", "001@2=001,An|" NO_RECORD("số"));
    expect(&format_csv, NULL, "id,sum\nC123,5\nTotal,5\n", "C123@2=C123,5|" NO_RECORD("Total"));
    expect(&format_csv, NULL, "id,sum\n1,5\n(1 row),\n", "1@2=1,5|" NO_RECORD("(1 row)"));
    expect(&format_csv, NULL, "id,a\n1,x\nNgười lập,\n", "1@2=1,x|" NO_RECORD("Người lập"));
    expect(&format_csv, NULL, "id,a\n1,x\nMÃ NV,b\n", "1@2=1,x|" NO_RECORD("MÃ NV"));
    expect(&format_csv, NULL, "id,name\nsố,tên\n001,An\n", "số@2=số,tên|" SECOND_ROW);
    expect(&format_csv, NULL, "id,name\n--,----\n001,An\n", "--@2=--,----|" SECOND_ROW);
    expect(&format_csv, NULL, "id,name\n(1),(2)\n001,An\n", "(1)@2=(1),(2)|" SECOND_ROW);

    expect(&format_csv, NULL, "id,country\n1,VN\n2,ID\n", "1@2=1,VN|2@3=2,ID|");
    expect(&format_csv, NULL, "id,v\n001,a\n001/tax 2,b\n", "001@2=001,a|001/tax 2@3=001/tax 2,b|");
    expect(&format_csv, NULL, "id,age\nlan1,30\nminh,40\n", "lan1@2=lan1,30|minh@3=minh,40|");
    expect(&format_csv, NULL, "id,name\n1,An\nadmin,Root\n", "1@2=1,An|admin@3=admin,Root|");
    expect(&format_csv, NULL, "id,name\nHà Nội,x\n1,An\n", "Hà Nội@2=Hà Nội,x|1@3=1,An|");
    expect(&format_csv, NULL, "id,v\nsum,x\nage,y\n3,z\n", "sum@2=sum,x|age@3=age,y|3@4=3,z|");
    expect_csv((struct splitter_options){.force_header = true}, "id,sum\n1,5\ntotal,5\n",
               "1@2=1,5|total@3=total,5|");
}

/* Only the apostrophe before a formula is a mark, and only one is removed. */
static void test_marks(void **state)
{
    (void)state;
    expect(&format_csv, "@id", "'@id,a,b\n'=k,\"'+A1\nx\",''-B2\n7,'+84 90,'tis\n",
           "=k@2==k,\"+A1\nx\",'-B2|7@4=7,'+84 90,'tis|");
    expect_csv((struct splitter_options){.literal = true}, "id,a\n 1,'=A1\n", " 1@2= 1,'=A1|");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rows),           cmocka_unit_test(test_header),
        cmocka_unit_test(test_unclear_header), cmocka_unit_test(test_invalid_rows),
        cmocka_unit_test(test_joined_rows),    cmocka_unit_test(test_further_headers),
        cmocka_unit_test(test_marks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
