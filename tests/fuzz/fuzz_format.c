/* fuzz_format.c: tests the file formats and decoders of `kho import`. The records and errors must
 * not depend on how the input is split, nor on gzip or UTF-16 encoding. A record that was read can
 * be written and read again, and the JSON check agrees with jansson. The first two bytes of the
 * input select the format, the options and the read size. */
#include "tests/fuzz/lib/fuzz.h"

#include <errno.h>

#include <jansson.h>

#include "client/tools/ops/format/format_json_text.h"
#include "client/tools/ops/format/format_reader.h"

static const struct format *const formats[2][4] = {
    {&format_deb822, &format_jsonl, &format_csv, &format_lines},
    {&format_deb822, &format_json, &format_tsv, &format_lines}};

/* A hash of all records and errors that a splitter returned. */
struct digest {
    uint64_t sum;
    bool utf8; /* the file was read as uncompressed UTF-8 */
};

static void add(struct digest *digest, const uint8_t *bytes, size_t len)
{
    for (size_t i = 0; i < len; i++)
        digest->sum = (digest->sum ^ bytes[i]) * 0x100000001B3u;
    digest->sum = (digest->sum ^ len) * 0x100000001B3u;
}

/* Checks that an export could write the record, and that an import would read it back. */
static void check_fit(const struct splitter *s, const struct format_record *record)
{
    struct splitter judge;
    struct splitter_options options = s->options;
    char key[KEY_TEMPLATE_SIZE];

    /* The check sees no header row, so it needs the numbers of the key's columns. */
    if (format_is_csv(options.format) && key_template_by_columns(&s->key_template, s->columns, key))
        options.key_field = key;
    options.checks_export = true;
    if (options.format == &format_json)
        options.format = &format_jsonl;
    options.no_header = true;
    options.value_max = 0;
    options.csv = s->csv;
    splitter_init(&judge, &options);

    /* An export puts a value into an envelope if its member has only a name like "id". */
    KHO_ASSERT(format_fit(&judge, record) == FORMAT_FITS ||
               strstr(judge.message, "has no member \"id\"") != NULL);
    splitter_fini(&judge);
}

/* A file that arrives in parts, with -EAGAIN before each part. */
struct source {
    struct fuzz_input rest;
    size_t part_len;
    bool paused;
};

static ssize_t read_cb(void *arg, uint8_t *to, size_t capacity)
{
    struct source *source = arg;
    size_t len;
    source->paused = !source->paused;
    if (source->paused)
        return -EAGAIN;
    const uint8_t *from = fuzz_take_bytes(&source->rest, kho_min(capacity, source->part_len), &len);
    memcpy(to, from, len);
    return (ssize_t)len;
}

static struct digest read_all(const struct splitter_options *options, const char *encoding,
                              struct fuzz_input file, size_t part_len, bool check)
{
    static struct format_reader reader;
    struct source source = {.rest = file, .part_len = part_len};
    struct digest digest = {.sum = 1};
    struct format_record record;
    int rc;
    format_reader_init(&reader, options, encoding, read_cb, &source);
    while ((rc = format_reader_next(&reader, &record)) != 0) {
        if (rc == -EAGAIN)
            continue;
        digest.sum = (digest.sum ^ (uint64_t)rc) * 0x100000001B3u;
        if (rc < 0) {
            add(&digest, (uint8_t *)reader.splitter.message, strlen(reader.splitter.message));
            continue;
        }
        add(&digest, record.key, record.key_len);
        add(&digest, record.value, record.value_len);
        add(&digest, (const uint8_t *)&record.line, sizeof record.line);
        KHO_ASSERT(record.key_len >= 1 && record.key_len <= KHO_KEY_MAX);
        if (encoding == NULL && options->format != &format_records)
            KHO_ASSERT(detect_utf8_prefix(record.value, record.value_len) == record.value_len);
        if (check)
            check_fit(&reader.splitter, &record);
    }
    digest.utf8 = reader.decoding == READER_UTF8 && reader.compression == READER_UNCOMPRESSED;
    format_reader_fini(&reader);
    return digest;
}

/* Compresses a file as two gzip members. The result is valid until the next call. */
static struct fuzz_input to_gzip(struct fuzz_input file)
{
    static uint8_t compressed[3 * FUZZ_INPUT_MAX];
    z_stream z = {
        .next_in = (uint8_t *)file.bytes, .next_out = compressed, .avail_out = sizeof compressed};
    KHO_ASSERT(deflateInit2(&z, 1, Z_DEFLATED, 16 + 9, 1, Z_DEFAULT_STRATEGY) == Z_OK);
    for (size_t member = 0; member < 2; member++) {
        z.avail_in = (uInt)((file.len + member) / 2);
        KHO_ASSERT(deflate(&z, Z_FINISH) == Z_STREAM_END && deflateReset(&z) == Z_OK);
    }
    deflateEnd(&z);
    return (struct fuzz_input){compressed, sizeof compressed - z.avail_out};
}

/* Converts valid UTF-8 to UTF-16 with a byte order mark. The result is valid until the next call.
 */
static struct fuzz_input to_utf16(struct fuzz_input file, bool big_endian)
{
    static uint8_t wide[2 + 2 * FUZZ_INPUT_MAX];
    bool marked = file.len >= 3 && memcmp(file.bytes, "\xEF\xBB\xBF", 3) == 0;
    char *in = (char *)file.bytes + (marked ? 3 : 0), *out = (char *)wide + 2;
    size_t in_left = file.len - (marked ? 3 : 0), out_left = sizeof wide - 2;
    iconv_t converter = iconv_open(big_endian ? "UTF-16BE" : "UTF-16LE", "UTF-8");
    wide[big_endian] = 0xFF;
    wide[!big_endian] = 0xFE;
    KHO_ASSERT(iconv(converter, &in, &in_left, &out, &out_left) == 0);
    iconv_close(converter);
    return (struct fuzz_input){wide, sizeof wide - out_left};
}

/* Checks that json_text_check() and jansson agree. jansson may reject valid JSON only for its known
 * limits: large numbers, deep nesting, a NUL in a member name, and unpaired surrogates. */
static void compare_with_jansson(struct fuzz_input file)
{
    json_error_t error;
    size_t offset;
    json_t *json =
        json_loadb((const char *)file.bytes, file.len, JSON_DECODE_ANY | JSON_ALLOW_NUL, &error);
    bool valid =
        json_text_check((struct json_text){file.bytes, file.bytes + file.len}, &offset) == NULL;
    /* jansson ignores a NUL after a number or a literal. */
    KHO_ASSERT(json == NULL || valid || memchr(file.bytes, 0, file.len) != NULL);
    if (json == NULL && valid)
        KHO_ASSERT(json_error_code(&error) == json_error_numeric_overflow ||
                   json_error_code(&error) == json_error_stack_overflow ||
                   json_error_code(&error) == json_error_null_byte_in_key ||
                   strstr(error.text, "invalid Unicode") != NULL);
    json_decref(json);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static const char *const keys[] = {"{Package}/{Tag}", "a.0.b", "2", NULL};
    static const char *const encodings[] = {NULL, NULL, "binary", "WINDOWS-1258"};
    if (len < 2 || len > FUZZ_INPUT_MAX)
        return 0;
    bool variant = (bytes[0] & 64) != 0;
    struct splitter_options options = {
        .format = (bytes[0] & 32) != 0 ? &format_records : formats[variant][bytes[0] & 3],
        .source = "fuzz",
        .no_header = (bytes[0] & 4) != 0,
        .value_max = (bytes[0] & 8) != 0 ? 16 : 0,
        .key_field = (bytes[0] & 16) != 0 ? keys[bytes[0] & 3] : NULL,
        .csv.allow_ragged = (bytes[0] & 128) != 0,
        .csv.backslashes = bytes[1] % 64 >= 48,
        .bare_marks = bytes[1] % 2 == 1,
        .name_delimiter = variant ? '\t' : ',',
    };
    if (bytes[1] % 16 >= 14)
        strcpy(options.csv.delimiter, "||~");
    const char *encoding = encodings[bytes[1] >> 6];
    struct fuzz_input file = {bytes + 2, len - 2};
    size_t part_len = 1 + bytes[1] % 37;
    struct digest whole = read_all(&options, encoding, file, len, true);
    KHO_ASSERT(whole.sum == read_all(&options, encoding, file, part_len, false).sum);
    if (whole.utf8 && detect_utf8_prefix(file.bytes, file.len) == file.len) {
        KHO_ASSERT(whole.sum == read_all(&options, NULL, to_gzip(file), part_len, false).sum);
        struct fuzz_input wide = to_utf16(file, variant);
        KHO_ASSERT(whole.sum == read_all(&options, NULL, wide, part_len, false).sum);
    }
    compare_with_jansson(file);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "\x04\x07Package: a\nTag: x,\n y\n\nPackage: b\r\nVersion: 1\r\n\r\n",
        "\x05\x03{\"id\":\"a\",\"n\":[1,2.5]}\n\n{\"id\":17}\r\n",
        "\x06\x02id,\"na\"\"me\"\n1,\"x\ny\"\n2,plain\r\n",
        "\x16\x05id,name\n1,\"x\ny\"\n2,plain\r\n",
        "\x07\x01one\r\n\ntwo",
        "\x0C\x04Package: a\nLong: ....................\n\nPackage: b\n",
        "\x0E\x04h\n1,............................\n2,b\n",
        "\x0F\x04............................\nx\n",
        ("\x20\0063 3 764141ecb18d4e2378d4a832269887b5\nk\n1v\r\n\n"
         "1 0 87580a746de69570d1c8055429538667\ne\nend 2\n"),
        "\x28\0053 5 e84582f5c8fe2c1351ad8f295ea71283\nkeyvalue\n1 17 ",
        "\x55\x02[\n {\"a\": [{\"b\": \"\\u00e0\"}]},\n {\"a.0.b\": -1e999, \"c\": [true, "
        "null]}\n]\n",
        "\x01\x01{\"id\":1,\"a\":[\n{\"id\":2}\r{\n \"id\": 3\n}{\"id\":4}",
        "\x02\x03\xEF\xBB\xBFsep=;\rid;name\r1;\"H\xC3\xA0,\rx\"\r",
        "\x02\x03id;price, EUR\n1;2,5\n2;3\n",
        "\x42\x06id\tname\n1\t\"x\n2\t\"y\" z\n",
        "\x02\x01Title,,\n,,\nn,ID,x\n'=1,7,\"''@\"\nSum,,7\n",
        "\x06\x30k,a\r\\\nb\n\"l\",\"\\\"\\\\\"\r\n",
        "\x02\x0Eid||~n\n(1)||~(2)\n1|||~\"" CSV_MARK "=\n\"\nSum||~\n",
        "\x02\xC1id,name\n1,Vi\xEA\xF2t",
    };
    /* Each seed is generated in three forms: unchanged, compressed with gzip, and in UTF-16. */
    size_t kind = n / KHO_COUNT_OF(seeds);
    const char *seed = seeds[n % KHO_COUNT_OF(seeds)];
    struct fuzz_input file = {(const uint8_t *)seed + 2, strlen(seed) - 2};
    if (kind == 1) {
        file = to_gzip(file);
    } else if (kind == 2) {
        file.len = detect_utf8_prefix(file.bytes, file.len);
        file = to_utf16(file, n % 2 == 0);
    }
    if (kind > 2 || 2 + file.len > max)
        return 0;
    memcpy(to, seed, 2);
    memcpy(to + 2, file.bytes, file.len);
    return 2 + file.len;
}
