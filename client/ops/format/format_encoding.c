/* format_file_type.c: see format_file_type.h. In case of doubt, a file is accepted, because it is
 * still checked byte by byte by the reader and record by record by its format. */
#include "client/ops/format/format_encoding.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "client/ops/format/format.h"

enum { SAMPLE_MAX = 1024 };

#define DECOMPRESS(name, tool)                                                                     \
    "compressed with " name "; pipe it through '" tool " -dc' and give - as the file"
#define CONVERT "; convert it to CSV or JSON"

size_t detect_utf8_prefix(const uint8_t *bytes, size_t len)
{
    size_t at = 0;
    while (at < len) {
        uint8_t first = bytes[at];
        if (first >= 1 && first < 0x80) {
            at++;
            continue;
        }
        size_t size = first >= 0xF0 ? 4 : first >= 0xE0 ? 3 : 2;
        if (first < 0xC2 || first > 0xF4 || len - at < size)
            return at;
        /* The range of the second byte excludes overlong forms and surrogates (RFC 3629). */
        uint8_t low = first == 0xE0 ? 0xA0 : first == 0xF0 ? 0x90 : 0x80;
        uint8_t high = first == 0xED ? 0x9F : first == 0xF4 ? 0x8F : 0xBF;
        for (size_t i = 1; i < size; i++, low = 0x80, high = 0xBF)
            if (bytes[at + i] < low || bytes[at + i] > high)
                return at;
        at += size;
    }
    return at;
}

static bool is_one_of(unsigned c, const char *characters)
{
    return c > 0 && c < 0x80 && strchr(characters, (int)c) != NULL;
}

/* Returns true for control characters that are neither white space, delimiters nor escapes. */
static bool is_unusual_control(unsigned c)
{
    return c < 0x20 && !is_one_of(c, "\t\n\v\f\r\x01\x1A\x1B\x1F");
}

static bool has_unusual_control(const uint8_t *bytes, size_t len)
{
    for (size_t i = 0; i < len; i++)
        if (is_unusual_control(bytes[i]))
            return true;
    return false;
}

static bool is_plain_text(const uint8_t *bytes, size_t len)
{
    return detect_utf8_prefix(bytes, len) == len && !has_unusual_control(bytes, len);
}

bool detect_sample(const uint8_t *bytes, size_t len, bool ended, size_t *ret_len)
{
    *ret_len = len < SAMPLE_MAX ? len : SAMPLE_MAX;
    const uint8_t *lf = len > 1 ? memchr(bytes + 1, '\n', *ret_len - 1) : NULL;
    if (lf != NULL && is_plain_text(bytes, (size_t)(lf - bytes))) {
        *ret_len = (size_t)(lf - bytes);
        return true;
    }
    return ended || len >= SAMPLE_MAX;
}

const char *detect_signature(const uint8_t *sample, size_t len)
{
    static const struct {
        size_t offset;
        const char *magic;
        bool even_in_text; /* the magic counts even if the sample is plain text */
        const char *description;
    } signatures[] = {
        {0, "PK\x03\x04", true,
         "a ZIP archive, or a spreadsheet (.xlsx, .ods); unzip it, or save the sheet as CSV"},
        {0, "PK\x05\x06", true, "an empty ZIP archive"},
        {0, "\xD0\xCF\x11\xE0", true, "an Excel (.xls) or other Office file; save it as CSV"},
        {0, "\xFD\x37zXZ", true, DECOMPRESS("xz", "xz")},
        {0, "\x28\xB5\x2F\xFD", true, DECOMPRESS("zstd", "zstd")},
        {0, "\x04\x22\x4D\x18", true, DECOMPRESS("LZ4", "lz4")},
        {0, "\x1F\x8B", true, DECOMPRESS("gzip twice", "gzip")},
        {0, "BZh", false, DECOMPRESS("bzip2", "bzip2")},
        {4, "1AY&SY", true, DECOMPRESS("bzip2", "bzip2")},
        {0, "7z\xBC\xAF", true, "a 7-Zip archive; extract it first"},
        {0, "Rar!\x1A", true, "a RAR archive; extract it first"},
        {257, "ustar", false, "a tar archive; extract it first"},
        {0, "khoE\x01", true, "encrypted; give its master key with --key-file"},
        {0, "%PDF-", true, "a PDF document" CONVERT},
        {0, "PAR1", false, "a Parquet file" CONVERT},
        {0, "ARROW1", false, "an Arrow file" CONVERT},
        {0, "Obj\x01", true, "an Avro file" CONVERT},
        {0, "SQLite format 3", false, "an SQLite database" CONVERT},
        {0, "\x89PNG", true, "a PNG image; 'kho put' stores a file as one record"},
        {0, "\xFF\xD8\xFF", true, "a JPEG image; 'kho put' stores a file as one record"},
    };
    bool text = is_plain_text(sample, len);
    for (size_t i = 0; i < sizeof signatures / sizeof signatures[0]; i++) {
        size_t offset = signatures[i].offset, size = strlen(signatures[i].magic);
        if (len >= offset + size && memcmp(sample + offset, signatures[i].magic, size) == 0 &&
            (signatures[i].even_in_text || !text))
            return signatures[i].description;
    }
    return NULL;
}

/* Scores how much a sample looks like UTF-16 whose high bytes are at offset `high` (0 or 1) of each
 * code unit. Even Chinese data has ASCII delimiters and line ends, so those count most. */
static size_t utf16_score(const uint8_t *sample, size_t len, size_t high)
{
    size_t score = 0;
    bool has_lf = false;
    for (size_t at = 0; at + 1 < len; at += 2) {
        unsigned unit = (unsigned)sample[at + high] << 8 | sample[at + 1 - high];
        if (is_unusual_control(unit))
            return 0;
        has_lf |= unit == '\n';
        score += is_one_of(unit, "\t\n\r,;|\" ") ? 8 : unit < 0x80;
    }
    /* If there are LF bytes but no UTF-16 LF, and the score is low, the sample is more likely 8-bit
     * text that contains a NUL. */
    if (!has_lf && score < len / 4 && memchr(sample, '\n', len) != NULL)
        return 0;
    return score > len / 16 ? score : 0;
}

static bool has_utf32_mark(const uint8_t *sample, size_t len)
{
    return len >= 4 &&
           (memcmp(sample, "\xFF\xFE\0\0", 4) == 0 || memcmp(sample, "\0\0\xFE\xFF", 4) == 0);
}

const char *detect_utf16(const uint8_t *sample, size_t len)
{
    if (len < 2 || has_utf32_mark(sample, len))
        return NULL;
    if (memcmp(sample, "\xFF\xFE", 2) == 0)
        return "UTF-16LE";
    if (memcmp(sample, "\xFE\xFF", 2) == 0)
        return "UTF-16BE";
    size_t big = utf16_score(sample, len, 0), little = utf16_score(sample, len, 1);
    return little > big ? "UTF-16LE" : big > little ? "UTF-16BE" : NULL;
}

const char *detect_binary(const uint8_t *sample, size_t len)
{
    if (has_utf32_mark(sample, len))
        return "UTF-32 text; give --encoding UTF-32";
    /* The last three bytes of the sample may be part of a character. */
    bool utf8 = detect_utf8_prefix(sample, len) + 3 >= len;
    if (!utf8 && has_unusual_control(sample, len))
        return "binary data, not text; 'kho put' stores a file as one record, and --encoding "
               "binary reads the bytes unchecked";
    return NULL;
}

static bool starts_with(const uint8_t *line, size_t len, const char *prefix)
{
    return len >= strlen(prefix) && strncasecmp((const char *)line, prefix, strlen(prefix)) == 0;
}

static bool contains_one_of(const uint8_t *line, size_t len, const char *characters)
{
    for (size_t i = 0; i < len; i++)
        if (is_one_of(line[i], characters))
            return true;
    return false;
}

/* Returns true if the line starts like XML or HTML. A CSV header such as "<TICKER>,<DATE>" does not
 * count. */
static bool is_markup(const uint8_t *line, size_t len)
{
    if (len < 2 || line[0] != '<' || !(isalpha(line[1]) || is_one_of(line[1], "?!")))
        return false;
    const uint8_t *close = memchr(line, '>', len);
    return close == NULL || close + 1 == line + len || !is_one_of(close[1], ",;|\t");
}

/* Returns true if the line starts like JSON. A CSV header such as "[id],[name]" does not count. */
static bool is_json(const uint8_t *line, size_t len)
{
    size_t next = 1;
    if (len == 0 || !is_one_of(line[0], "{["))
        return false;
    while (next < len && is_one_of(line[next], " \t"))
        next++;
    return next == len || is_one_of(line[next], "\"{}[]");
}

const char *detect_other_text(const struct format *expected, const uint8_t *line, size_t len)
{
    if (format_is_blank(line, line + len))
        return NULL;
    if (is_markup(line, len))
        return "XML or HTML" CONVERT;
    if (starts_with(line, len, "{\\rtf"))
        return "an RTF document" CONVERT;
    if (starts_with(line, len, "%YAML") || (len == 3 && starts_with(line, len, "---")) ||
        (starts_with(line, len, "- ") && contains_one_of(line, len, ":")))
        return "YAML" CONVERT;
    if (starts_with(line, len, "CREATE TABLE ") || starts_with(line, len, "INSERT INTO ") ||
        starts_with(line, len, "-- ") || (len == 2 && starts_with(line, len, "--")))
        return "an SQL dump" CONVERT;
    if (is_json(line, len))
        return format_is_json(expected) ? NULL : "JSON; give --format json";
    if (starts_with(line, len, "Package: "))
        return expected == &format_deb822 ? NULL : "a Debian control file; give --format deb822";
    if (contains_one_of(line, len, ",;|\t") && !contains_one_of(line, len, ":[{}"))
        return format_is_csv(expected) ? NULL : "CSV or TSV; give --format csv";
    return NULL;
}
