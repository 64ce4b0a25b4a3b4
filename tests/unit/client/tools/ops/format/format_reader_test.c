/* format_reader_test.c: tests that the import reader decodes gzip, UTF-16 and named encodings,
 * whatever the sizes of the reads. It refuses all other bytes, and
 * never returns a truncated record. */
#include "tests/lib/unit.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/format/format_reader.h"

struct file {
    const uint8_t *bytes;
    size_t len;
    size_t read_size;
    bool stays_open; /* like a pipe whose writer has paused */
};

#define LITERAL(text) ((struct file){.bytes = (const uint8_t *)(text), .len = sizeof(text) - 1})

static struct format_reader reader;

static ssize_t read_cb(void *arg, uint8_t *to, size_t capacity)
{
    struct file *file = arg;
    size_t len = file->len < file->read_size ? file->len : file->read_size;
    len = len < capacity ? len : capacity;
    if (len == 0 && file->stays_open)
        return -EAGAIN;
    memcpy(to, file->bytes, len);
    file->bytes += len;
    file->len -= len;
    return (ssize_t)len;
}

/* Reads a CSV file. Returns "key=value|" for each record and "!message|" for each error. */
static const char *read_csv(struct file file, const char *encoding, size_t read_size)
{
    static char text[1024];
    struct format_record record;
    int rc, len = 0;
    file.read_size = read_size;
    text[0] = '\0';
    format_reader_init(&reader, &(struct splitter_options){.format = &format_csv, .source = "f"},
                       encoding, read_cb, &file);
    while ((rc = format_reader_next(&reader, &record)) != 0 && rc != -EAGAIN) {
        size_t capacity = sizeof text - (size_t)len;
        len += rc < 0 ? snprintf(text + len, capacity, "!%s|", reader.splitter.message)
                      : snprintf(text + len, capacity, "%.*s=%.*s|", (int)record.key_len,
                                 record.key, (int)record.value_len, record.value);
        assert_true((size_t)len < sizeof text);
    }
    format_reader_fini(&reader);
    return text;
}

static void expect(struct file file, const char *encoding, const char *expected)
{
    for (size_t read_size = 1; read_size <= file.len; read_size++)
        assert_string_equal(read_csv(file, encoding, read_size), expected);
}

/* Converts UTF-8 text. The result is valid until the next call. */
static struct file encode(const char *text, const char *encoding)
{
    static char bytes[256];
    char *in = (char *)text, *out = bytes;
    size_t in_left = strlen(text), out_left = sizeof bytes;
    iconv_t converter = iconv_open(encoding, "UTF-8");
    assert_int_equal(iconv(converter, &in, &in_left, &out, &out_left), 0);
    iconv_close(converter);
    return (struct file){.bytes = (uint8_t *)bytes, .len = sizeof bytes - out_left};
}

/* Writes one gzip member and returns its length. */
static size_t gzip(struct file file, uint8_t to[128])
{
    z_stream z = {.next_in = (uint8_t *)file.bytes, .avail_in = (uInt)file.len, .avail_out = 128};
    z.next_out = to;
    assert_int_equal(deflateInit2(&z, 6, Z_DEFLATED, 16 + MAX_WBITS, 8, Z_DEFAULT_STRATEGY), Z_OK);
    assert_int_equal(deflate(&z, Z_FINISH), Z_STREAM_END);
    deflateEnd(&z);
    return z.total_out;
}

/* A byte order mark selects the encoding, even if another one is named. */
static void test_unicode(void **state)
{
    (void)state;
    static const char *const encodings[] = {"UTF-8", "UTF-16LE", "UTF-16BE", "UTF-32LE",
                                            "UTF-32BE"};
    for (size_t i = 0; i < 5; i++) {
        expect(encode("id,name\r\nHuế,😀\r\n", encodings[i]), encodings[i], "Huế=Huế,😀|");
        expect(encode("\uFEFFid;name\rHuế;😀", encodings[i]), NULL, "Huế=Huế;😀|");
        expect(encode("\uFEFFid,最开\n上海,一一一\n", encodings[i]), "WINDOWS-1258",
               "上海=上海,一一一|");
    }
}

/* A named encoding is converted to UTF-8, and "binary" leaves the bytes unchanged. */
static void test_named_encodings(void **state)
{
    (void)state;
    expect(LITERAL("id,name\nZo\xEB,x\n"), "WINDOWS-1252", "Zoë=Zoë,x|");
    expect(LITERAL("id,name\nZo\xEB,x\n"), "binary", "Zo\xEB=Zo\xEB,x|");
    /* iconv holds back the last letter of this encoding until it is flushed. */
    expect(LITERAL("id,name\n1,Hue"), "WINDOWS-1258", "1=1,Hue|");
    assert_true(format_reader_knows_encoding("latin1"));
    assert_false(format_reader_knows_encoding("no-such-encoding"));
    assert_false(format_reader_knows_encoding("UTF-8//IGNORE"));
}

/* Invalid text gives an error that names the cause, after the records that precede it. */
static void test_invalid_text(void **state)
{
    (void)state;
    expect(LITERAL("id,name\n1,a\n2,Zo\xEB\n"), NULL,
           "1=1,a|!f:3: byte 0xEB at offset 16 is not valid UTF-8; save a spreadsheet or a "
           "workbook as \"CSV UTF-8\", or name the encoding, such as --encoding WINDOWS-1258 for "
           "Vietnamese, or --encoding WINDOWS-1252 for Western European text|");
    expect(LITERAL("id,name\n1,a\n2,\0\n"), NULL,
           "1=1,a|!f:3: the file has a zero byte, so it is binary data, or UTF-16 without a byte "
           "order mark; save a spreadsheet or a workbook as \"CSV UTF-8\", unpack an archive, or "
           "give --encoding UTF-16LE or --encoding binary|");
    expect(LITERAL("\xFF\xFEi\0d\0\n\0\0\0"), NULL,
           "!f:2: the text has a zero character, which bcp writes for an empty string; check "
           "--encoding, or convert the file with: iconv -f UTF-16LE -t UTF-8 | tr -d '\\0'|");
    struct file cut = encode("\uFEFFid,name\n1,a\n2,b", "UTF-16LE");
    cut.len--;
    expect(cut, NULL,
           "1=1,a|!f:3: the bytes at offset 30 are not valid UTF-16LE; the file is truncated or "
           "damaged, or needs another --encoding|");
}

/* Concatenated gzip members are decoded, and truncated or corrupt data is reported. */
static void test_gzip(void **state)
{
    (void)state;
    uint8_t bytes[300] = {0};
    struct file file = {.bytes = bytes};
    size_t first = gzip(LITERAL("id,name\n1,a\n2,"), bytes);
    size_t len = first + gzip(LITERAL("b"), bytes + first);
    for (file.len = len; file.len < len + 3; file.len++) /* with padding */
        expect(file, NULL, "1=1,a|2=2,b|");
    for (file.len = first + 1; file.len < len; file.len++)
        expect(file, NULL,
               "1=1,a|!f:3: the gzip data is truncated; get a complete copy of the file|");
    memcpy(bytes + len, "junk", 4);
    file.len = len + 4;
    expect(file, NULL,
           "1=1,a|!f:3: the gzip data is corrupt (incorrect header check); get another copy of the "
           "file|");
    bytes[len - 8] ^= 1;
    expect(file, NULL,
           "1=1,a|!f:3: the gzip data is corrupt (incorrect data check); get another copy of the "
           "file|");
    file.len = gzip(encode("\uFEFFid\tname\n1\tà\n", "UTF-16BE"), bytes);
    expect(file, NULL, "1=1\tà|");
}

/* Archives, documents and databases are refused before any record is returned. */
static void test_other_files(void **state)
{
    (void)state;
    const struct {
        struct file file;
        const char *cause;
    } cases[] = {
        {LITERAL("PK\3\4\x14\0\6\0\x08\0\0\0"), "a workbook as \"CSV UTF-8\""},
        {LITERAL("\xD0\xCF\x11\xE0\xA1\xB1\x1A\xE1\0\0"), "a workbook as \"CSV UTF-8\""},
        {LITERAL("\xFD\x37zXZ\0\0\4\xE6\xD6\xB4\x46\2\0"), "not valid UTF-8"},
        {LITERAL("\x28\xB5\x2F\xFD\4\x58"), "not valid UTF-8"},
        {LITERAL("BZh91AY&SY\xC1\xC0\x80\xE2\0\0\1"), "not valid UTF-8"},
        {LITERAL("%PDF-1.7\n1 0 obj\n"), "no column \"id\""},
        {LITERAL("PAR1\x15\4\x15\x80\1\x15\x4C"), "Load with Spark"},
        {LITERAL("SQLite format 3\0\x10\0\1\1\0\x40\x20\x20\0\0"), "binary data"},
        {LITERAL("\x7F\x45LF\2\1\1\0\0\0\0\0\0\0"), "binary data"},
        {LITERAL("khoE\1\0\0\0\x9A"), "--key-file"},
        {LITERAL("i\0d\0\n\0"), "--encoding UTF-16LE"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const char *text = read_csv(cases[i].file, NULL, 1);
        if (text[0] != '!' || strstr(text, cases[i].cause) == NULL)
            fail_msg("file %zu: %s", i, text);
    }
    expect(LITERAL("khoE,id\n1,2\n"), NULL, "2=1,2|");
}

/* The search for the header does not hold back the rows of a slow pipe. */
static void test_open_pipe(void **state)
{
    (void)state;
    struct file file = LITERAL("id;name\n1;a\n2;");
    file.stays_open = true;
    expect(file, NULL, "1=1;a|");
}

/* An array needs the memory of one element, which may be nested to any depth. */
static void test_large_array(void **state)
{
    (void)state;
    enum { DEPTH = 100000, ELEMENTS = 20, ELEMENT_LEN = 2 * DEPTH + 13 };
    char *bytes = malloc((size_t)ELEMENTS * (ELEMENT_LEN + 1) + 2), *at = bytes;
    assert_non_null(bytes);
    for (int i = 0; i < ELEMENTS; i++) {
        at += sprintf(at, "%c{\"v\":", i == 0 ? '[' : ',');
        at = (char *)memset(at, '[', DEPTH) + DEPTH;
        at = (char *)memset(at, ']', DEPTH) + DEPTH;
        at += sprintf(at, ",\"id\":%d}", i % 10);
    }
    *at++ = ']';
    struct file file = {
        .bytes = (uint8_t *)bytes, .len = (size_t)(at - bytes), .read_size = SIZE_MAX};
    struct format_record record;
    format_reader_init(&reader, &(struct splitter_options){.format = &format_json}, NULL, read_cb,
                       &file);
    for (size_t i = 0; i < ELEMENTS; i++) {
        assert_int_equal(format_reader_next(&reader, &record), 1);
        assert_int_equal(record.key[0], '0' + i % 10);
        assert_int_equal(record.value_len, ELEMENT_LEN);
        assert_memory_equal(record.value, bytes + 1 + i * (ELEMENT_LEN + 1), ELEMENT_LEN);
    }
    assert_int_equal(format_reader_next(&reader, &record), 0);
    assert_int_equal(reader.splitter.capacity, 2 * FORMAT_CHUNK);
    format_reader_fini(&reader);
    free(bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_unicode),      cmocka_unit_test(test_named_encodings),
        cmocka_unit_test(test_invalid_text), cmocka_unit_test(test_gzip),
        cmocka_unit_test(test_other_files),  cmocka_unit_test(test_open_pipe),
        cmocka_unit_test(test_large_array),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
