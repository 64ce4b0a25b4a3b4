/* format_csv_test.c: tests how the header of a CSV file is found, which rows are records, and the
 * marks of formulas. */
#include "tests/unit/client/tools/ops/format/transcript.h"

#define NO_ID(keys)                                                                                \
    "!f:1: the file has no column \"id\"; name the key's column (" keys "), or give --no-header "  \
    "if the file has no header"
#define RAGGED(line, found, wanted)                                                                \
    "!f:" line ": the row has " found " instead of " wanted "; correct or delete it, or give "     \
    "--accept-ragged unless it is a footer or a part of a cut row|"
#define JOINED(line)                                                                               \
    "!f:" line ": quotes join several complete rows into the one that begins here; give "          \
    "--no-quotes if they are ordinary characters, or --accept-multiline if a field has several "   \
    "lines|"
#define UNLIKE(line, key, what)                                                                    \
    "!f:" line ": the row with the key \"" key "\" is unlike the records, so it may be " what      \
    "; delete it, or give --header if it is a record|"
#define FOOTER(line, key) UNLIKE(line, key, "a footer")
#define SECOND_ROW(key)   UNLIKE("2", key, "a second row of the header")
#define OTHER_TABLE                                                                                \
    "!f:3: the row has names of the header, so it may begin another table; import concatenated "   \
    "files one by one, or give --header if all further rows are records|"
#define SAME_SHAPE(line, remedy)                                                                   \
    "!f:" line ": this row has a field \"id\", but a row above it has its shape; " remedy          \
    " if it is the header, or else name the key's column (--key code, --key name), or give "       \
    "--no-header|"
#define DELIMITER_IN_KEY(byte)                                                                     \
    "!f:1: the first field has the byte " byte                                                     \
    ", which may be a part of the delimiter; give the whole delimiter, as in --delimiter ';', or " \
    "--delimiter none if the file has one column|"
#define BACKSLASH(line)                                                                            \
    "!f:" line ": the row has a backslash in its key or at the end of a field; give "              \
    "--backslash-escapes if it begins an escape, as in the exports of MySQL, --unmark "            \
    "if kho 0.6.0 has exported the file, or else --literal|"
#define MAY_BE_ESCAPED(line)                                                                       \
    "!f:" line ": the row that begins here is malformed, and it or the row above has a "           \
    "backslash; give --backslash-escapes if that begins an escape, as in the exports "             \
    "of MySQL, or else correct the row|"

static void expect_csv(struct splitter_options options, const char *file, const char *expected)
{
    options.format = &format_csv;
    options.source = "f";
    options.name_delimiter = ',';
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
    expect(&format_csv, "Số định danh", "\"SO\u0302\u0301 \nĐỊNH\u00A0DANH\",b\n7,x\n", "7@3=7,x|");
    expect(&format_csv, NULL, "id;price, EUR\n1;2,5\n", "1@2=1;2,5|");
    expect(&format_csv, NULL, "\"a,\nb\";\"id\"\n\"x\";\"1\"\n", "1@3=\"x\";\"1\"|");
    expect(&format_csv, "b", "a|b\n1|x\n", "x@2=1|x|");
    expect(&format_csv, NULL, "a,b\tid\n1,2\tx\n", "x@2=1,2\tx|");
    expect(&format_tsv, NULL, "id,b\n1,x\n", "1@2=1,x|");
    expect(&format_csv, NULL, "sep=:\r\nid:c\r\n1,2:x\r\n", "1,2@3=1,2:x|");
    expect(&format_csv, NULL, "List of people,,\n,,\nDate:,2026,,\nid,a,b,c\n1,x,y,z\n",
           "1@5=1,x,y,z|");
    expect(&format_csv, "Code",
           "\"Source\",\"Bank\",\n\n\"Name\",\"Code\",\"1960\",\n\"V\",\"VN\",\"\",\n",
           "VN@4=\"V\",\"VN\",\"\",|");

    expect_csv((struct splitter_options){.csv.delimiter = "#"}, "id#b\n1#x\n", "1@2=1#x|");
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
           SAME_SHAPE("3", "delete the lines above it"));
    expect(&format_csv, NULL, ",code,name\n0,ID,Indonesia\n1,IR,Iran\n",
           SAME_SHAPE("2", "give --header"));
    expect_csv((struct splitter_options){.force_header = true}, "Date:,2026,\nid,a,b\n1,x,y\n",
               "1@3=1,x,y|");
    expect(&format_csv, "2", "a,b\n1,2\n",
           "!f:1: --key is a number, so the first row may be a header or a record; add --header or "
           "--no-header, or name the key's column (--key a, --key b)|");
    expect(&format_csv, NULL, "id,name,id\n1,An,7\n",
           "!f:1: 2 columns are named \"id\"; choose one by its number, as in --header --key 3|");
    expect(&format_csv, "{a}/{c}", "a,b\n1,2\n",
           "!f:1: the header has no column \"c\"; use its names (--key a, --key b)|");
}

/* Without a header, the delimiter is given, or else the first field must not contradict the name.
 */
static void test_delimiters(void **state)
{
    (void)state;
    const struct splitter_options named = {.no_header = true};
    expect_csv(named, "1;2,5\n", DELIMITER_IN_KEY("0x3B (';')"));
    expect_csv(named, "1:x\n", DELIMITER_IN_KEY("0x3A (':')"));
    expect_csv(named, "1+|An&|\n", DELIMITER_IN_KEY("0x7C ('|')"));
    expect_csv(named, "1\001Tổ 5, Huế\n", DELIMITER_IN_KEY("0x01 ('?')"));
    expect_csv(named, "\"1\";\"2,5\"\n", DELIMITER_IN_KEY("0x3B (';')"));
    expect_csv(named, "\"a;b\",c;d\n", "a;b@1=\"a;b\",c;d|");
    expect_csv(named, "sep=;\n1;2,5\n", "1@2=1;2,5|");
    expect_with(&(struct splitter_options){.format = &format_csv, .source = "f", .no_header = true},
                "1,x\n", 4,
                "!f:1: without a header, nothing shows the delimiter; give it, as in --delimiter "
                "',' or --delimiter tab|");

    expect_csv(
        (struct splitter_options){.no_header = true, .key_field = "2", .csv.delimiter = "||~"},
        "a|||~\"b\n||~\"||~c\n||~||~\n|||~~|||~\n", "b\n||~@1=a|||~\"b\n||~\"||~c|~|@4=|||~~|||~|");
    expect_csv((struct splitter_options){.csv.delimiter = "¦"}, "n¦id\nà¦1\n", "1@2=à¦1|");
}

/* MySQL's escapes are refused without their option, and only the key is decoded with it. */
static void test_backslashes(void **state)
{
    (void)state;
    struct splitter_options options = {.no_header = true};
    expect_csv(options, "1,a\\\nb\n", BACKSLASH("1"));
    expect_csv(options, "a\\\\b,c\n", BACKSLASH("1"));
    expect_csv((struct splitter_options){.no_header = true, .key_field = "2"}, "Tổ 5\\, Huế,1\n",
               BACKSLASH("1"));
    expect(&format_tsv, NULL, "id\ta\nHN\\\\an\tx\n", BACKSLASH("2"));
    expect(&format_tsv, NULL, "id\ta\nHN\\an\t\\\\\n", "HN\\an@2=HN\\an\t\\\\|");
    expect_csv((struct splitter_options){.no_header = true, .bare_marks = true}, "a\\b,'=A1\n",
               "a\\b@1=a\\b,=A1|");
    expect_csv(options, "1,\"a \\\"b\\\" c\"\n", MAY_BE_ESCAPED("1"));
    expect(&format_csv, NULL, "id,a\n1,a\\\nb\n", "1@2=1,a\\|" MAY_BE_ESCAPED("3"));
    expect_csv((struct splitter_options){.no_header = true, .literal = true}, "a\\b,C:\\\n",
               "a\\b@1=a\\b,C:\\|");

    options.csv.backslashes = true;
    expect_csv(options, "a\\,b,c\n", "a,b@1=a\\,b,c|");
    expect_csv(options, "1,a\r\\\nb\\,c\\\\\n\"\\\"2\\\"\",\"\\\\\"\r\na\\tb\\\\c,\\N\n",
               "1@1=1,a\r\\\nb\\,c\\\\|\"2\"@4=\"\\\"2\\\"\",\"\\\\\"|a\tb\\c@5=a\\tb\\\\c,\\N|");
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
    expect_csv((struct splitter_options){.csv.allow_ragged = true}, "id,b\n1,\"x,\n2,y,\n3,5\",\n",
               JOINED("2"));

    expect(&format_csv, NULL, "id,b\r\n1,\"x\n2,y\"\r\n", "1@2=1,\"x\n2,y\"|");
    expect(&format_csv, NULL, "id,b\n\"1\",\"x\n2,y\"\n", "1@2=\"1\",\"x\n2,y\"|");
    expect(&format_csv, NULL, "id,b\n1,\"12, Le Loi\nHue, VN\"\n",
           "1@2=1,\"12, Le Loi\nHue, VN\"|");
    expect_csv((struct splitter_options){.allow_multiline = true}, "id,b\n1,\"x\n2,y\"\n",
               "1@2=1,\"x\n2,y\"|");
    expect_csv((struct splitter_options){.csv.no_quotes = true}, "id,b\n1,\"x\n2,y\"\n",
               "1@2=1,\"x|2@3=2,y\"|");
}

/* The same header again is skipped. Another table ends the reading. */
static void test_further_headers(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,name\nk,An\nsep=,\n" FORMAT_BOM "\"ID\",\"name\"\nl,Vu\n",
           "k@2=k,An|l@5=l,Vu|");
    expect(&format_csv, NULL, "id,name\nk,An\nname,id\nVu,l\n", "k@2=k,An|" OTHER_TABLE);
    expect(&format_csv, NULL, "id,name\n1,An\nid,town\n2,Hue\n", "1@2=1,An|" OTHER_TABLE);
    expect(&format_csv, NULL, "id,a,b\nk,x,y\nid,a,c\n", "k@2=k,x,y|" OTHER_TABLE);

    expect(&format_csv, NULL, "id,country\n1,VN\n2,ID\n", "1@2=1,VN|2@3=2,ID|");
    expect(&format_csv, NULL, "id,name\nIN,India\nID,Indonesia\n",
           "IN@2=IN,India|ID@3=ID,Indonesia|");
    expect(&format_csv, NULL, "id,name\nH-1,Pest\nID,Indonesia\n",
           "H-1@2=H-1,Pest|ID@3=ID,Indonesia|");
}

/* Only the row below the header can be a part of it, and only its shape decides. */
static void test_second_header(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,name\nsố,tên\n,\n001,An\n", SECOND_ROW("số") "001@4=001,An|");
    expect(&format_csv, NULL, "id,name\nMã NV,Tên\nNV1,An\n", SECOND_ROW("Mã NV") "NV1@3=NV1,An|");
    expect(&format_csv, NULL, "id,name\n--,----\nk,An\n", SECOND_ROW("--") "k@3=k,An|");
    expect(&format_csv, NULL, "id,name\n#adm1,#name\nk,An\n", SECOND_ROW("#adm1") "k@3=k,An|");
    expect(&format_csv, NULL, "id,n\n(1),(2)\n1,5\n", SECOND_ROW("(1)") "1@3=1,5|");
    expect(&format_csv, NULL, "id,a,b,c\nA,1,2,3=1+2\n1,2,3,5\n", SECOND_ROW("A") "1@3=1,2,3,5|");
    expect(&format_csv, NULL, "id,name\nCode,Name\nNV1,An\n", SECOND_ROW("Code") "NV1@3=NV1,An|");
    expect(&format_csv, NULL, "id,name\nCODE,NAME\nNV1,An\n", SECOND_ROW("CODE") "NV1@3=NV1,An|");
    expect(&format_csv, NULL, "id,name\nMã,Tên\nNV1,An\n", SECOND_ROW("Mã") "NV1@3=NV1,An|");
    expect(&format_csv, NULL, "id,a\n1,x\nid,a\n--,-\n2,y\n",
           "1@2=1,x|" UNLIKE("4", "--", "a second row of the header") "2@5=2,y|");

    expect(&format_csv, NULL, "id,name\nadmin,Root\nu1,An\n", "admin@2=admin,Root|u1@3=u1,An|");
    expect(&format_csv, NULL, "id,a,b\n1,2,3\n4,5,6\n", "1@2=1,2,3|4@3=4,5,6|");
    expect(&format_csv, NULL, "id,name\nNO,Norway\nNO-03,Oslo\n",
           "NO@2=NO,Norway|NO-03@3=NO-03,Oslo|");
    expect(&format_csv, NULL, "id,a\n1,x\nsố,tên\n2,y\n", "1@2=1,x|số@3=số,tên|2@4=2,y|");
    expect_csv((struct splitter_options){.force_header = true}, "id,a\nsố,tên\n1,x\n",
               "số@2=số,tên|1@3=1,x|");
}

/* Only the last row can be a footer, and only its shape decides. */
static void test_footer(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,sum\nC123,5\nSumme,5\n,\n",
           "C123@2=C123,5|" FOOTER("3", "Summe"));
    expect(&format_csv, NULL, "id,sum\n1,5\n(1 row),\n", "1@2=1,5|" FOOTER("3", "(1 row)"));
    expect(&format_csv, NULL, "id,a\n1,x\nCộng,1 người\nNgười lập,",
           "1@2=1,x|Cộng@3=Cộng,1 người|" FOOTER("4", "Người lập"));
    expect(&format_csv, NULL, "id\nan\n\n(1 rows affected)\n",
           "an@2=an|" FOOTER("4", "(1 rows affected)"));
    expect_csv((struct splitter_options){.csv.allow_ragged = true}, "id,a\nan,x\n1 row selected.\n",
               "an@2=an,x|" FOOTER("3", "1 row selected."));
    expect(&format_csv, NULL, "id,a\n1,x\nid,a\nsum,1\n", "1@2=1,x|" FOOTER("4", "sum"));

    expect(&format_csv, NULL, "id\n1 Le Loi\n2 Le Loi\n",
           "1 Le Loi@2=1 Le Loi|2 Le Loi@3=2 Le Loi|");
    expect(&format_csv, NULL, "id,v\n001,5\n001/tax 2,5\n", "001@2=001,5|001/tax 2@3=001/tax 2,5|");
    expect(&format_csv, NULL, "id,name\n1,An\ntotal,Root\n", "1@2=1,An|total@3=total,Root|");
    expect(&format_csv, NULL, "id,v\nk1,5\nsum,5\nk2,5\ntotal,5\n",
           "k1@2=k1,5|sum@3=sum,5|k2@4=k2,5|total@5=total,5|");
    expect_csv((struct splitter_options){.force_header = true}, "id,sum\n1,5\ntotal,5\n",
               "1@2=1,5|total@3=total,5|");
}

/* A mark is removed. An apostrophe alone is text, but before a formula an option must decide. */
static void test_marks(void **state)
{
    (void)state;
    expect(&format_csv, NULL, "id,a\n1,'-' is none\n",
           "!f:2: column 2 has an apostrophe before a formula; give --literal if the apostrophe is "
           "text, or --unmark if an export of kho 0.6.0 has added it|");
    expect_csv((struct splitter_options){.bare_marks = true, .key_field = "@id"},
               "'@id,a,b\n'=k1,\"'+A1\nx\",''-B2\n7,'+84 90,'tis\n",
               "=k1@2==k1,\"+A1\nx\",'-B2|7@4=7,'+84 90,'tis|");
    expect(&format_csv, "@id",
           CSV_MARK "@id,a\n" CSV_MARK "=k,\"x\n" CSV_MARK "+A1;'" CSV_MARK "\u2060\"\nl,'tis;'=\n",
           "=k@2==k,\"x\n+A1;" CSV_MARK "\"|l@4=l,'tis;'=|");
    expect_csv((struct splitter_options){.literal = true}, "id,a\n 1,'=A1" CSV_MARK "\n",
               " 1@2= 1,'=A1" CSV_MARK "|");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rows),           cmocka_unit_test(test_header),
        cmocka_unit_test(test_unclear_header), cmocka_unit_test(test_invalid_rows),
        cmocka_unit_test(test_joined_rows),    cmocka_unit_test(test_further_headers),
        cmocka_unit_test(test_marks),          cmocka_unit_test(test_delimiters),
        cmocka_unit_test(test_backslashes),    cmocka_unit_test(test_second_header),
        cmocka_unit_test(test_footer),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
