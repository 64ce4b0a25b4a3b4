/* format_records.c: the format "records". It stores keys and values, which may contain any bytes.
 *
 *      kho records 2 <data set> <16 hex digits>\n
 *      <key length> <value length> [<expiry> ][born <birth> ][after <erasure> ]<32 hex digits>\n
 *      <key><value>\n
 *      end <number of records>\n
 *
 * The first line has the format's number, the data set of the exported collection in 16 hex digits,
 * and the XXH3-64 of the text before its last word. Format 1 has neither that line nor any birth.
 * The second line is a record's header, and the fourth is the last line of the file. The numbers
 * are decimal, without leading zeros. A key has 1 to 1,024 bytes, and a value 0 to 16 MiB. The
 * expiry and the birth are in seconds since 1970, and each is omitted if it is 0. The erasure is
 * `after_erasure` in 24 hex digits, 16 for the counter and 8 for the writer, and is omitted if that
 * is zero. The last hex digits are XXH3_128bits_withSeed(value, XXH3_64bits(key) + expiry + counter
 * + (writer + birth) * 2^32), high half first. All hex digits are lowercase. The file contains
 * nothing else.
 *
 * The current record's header is parsed again whenever more bytes arrive. Once the record is
 * complete, its hash is verified, and the key and value are returned without copying.
 *
 * Failure: only a header tells where the next record starts, so an invalid record ends the import.
 * A file that was truncated between two records is recognised by its missing last line. */
#include "client/tools/ops/format/format.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

enum {
    HASH_DIGITS = 32,
    ERASURE_LEN = 6 + 16 + 8 + 1, /* with its prefix and its space */
    /* "1024 16777216 4294967295 born 4294967295 after …\n" */
    HEADER_MAX = 4 + 1 + 8 + 1 + 10 + 1 + 5 + 10 + 1 + ERASURE_LEN + HASH_DIGITS + 1
};
static_assert(HEADER_MAX + KHO_KEY_MAX <= FORMAT_PREFIX_MAX, "a header and its key must fit");

#define FIRST_PREFIX "kho records "
#define FIRST_WORDS  FIRST_PREFIX "2 "

static const char TRAILER_PREFIX[] = "end ", BIRTH_PREFIX[] = "born ", ERASURE_PREFIX[] = "after ",
                  DIGITS[] = "0123456789abcdef";

/* A parsed header. Offsets are relative to the record's first byte. */
struct record_offsets {
    size_t key, value, end; /* `end` is the end of the value, where a newline follows */
    size_t expires_s, born_s;
    struct kho_version after_erasure;
    /* If `last` is set, the line is not a header but the file's final "end" line. `key` is then the
     * offset of its end, and `records` is the count that it states. */
    bool last;
    size_t records;
    const char *problem; /* why the header is invalid, or NULL */
};

static void hash_text(const struct format_record *record, char to[HASH_DIGITS])
{
    uint64_t seed = XXH3_64bits(record->key, record->key_len) + record->expires_s +
                    record->after_erasure.counter +
                    (((uint64_t)record->after_erasure.writer + record->born_s) << 32);
    XXH128_hash_t hash = XXH3_128bits_withSeed(record->value, record->value_len, seed);
    for (int i = 0; i < HASH_DIGITS / 2; i++) {
        to[i] = DIGITS[hash.high64 >> (60 - 4 * i) & 15];
        to[HASH_DIGITS / 2 + i] = DIGITS[hash.low64 >> (60 - 4 * i) & 15];
    }
}

/* Writes a number and a space, and returns their end. printf is avoided, because formatting a
 * header with it takes as long as scanning the record. */
static uint8_t *write_number(uint8_t *to, size_t number)
{
    size_t len = 1;
    for (size_t rest = number; rest >= 10; rest /= 10)
        len++;
    for (size_t i = len; i > 0; i--, number /= 10)
        to[i - 1] = (uint8_t)('0' + number % 10);
    to[len] = ' ';
    return to + len + 1;
}

/* Parses a number and the following space in a line that ends with a newline. Returns the position
 * after them, or NULL if they are invalid. */
static const uint8_t *parse_number(const uint8_t *at, size_t *ret_number)
{
    const uint8_t *first = at;
    size_t number = 0;
    for (; *at >= '0' && *at <= '9'; at++)
        number = number * 10 + (size_t)(*at - '0'); /* may overflow, but then `valid` is false */
    bool valid = at > first && at - first <= 10 && (*first != '0' || at - first == 1);
    *ret_number = number;
    return valid && *at == ' ' ? at + 1 : NULL;
}

/* Works like parse_number() for a time, which is never 0. */
static const uint8_t *parse_time(const uint8_t *at, size_t *ret_s)
{
    at = parse_number(at, ret_s);
    return *ret_s != 0 && *ret_s <= UINT32_MAX ? at : NULL;
}

/* Parses the ERASURE_LEN bytes of an erasure. Returns false if they are something else. */
static bool parse_erasure(const uint8_t *at, struct kho_version *ret_version)
{
    uint64_t numbers[2] = {0};
    if (memcmp(at, ERASURE_PREFIX, sizeof ERASURE_PREFIX - 1) != 0 || at[ERASURE_LEN - 1] != ' ')
        return false;

    at += sizeof ERASURE_PREFIX - 1;
    for (size_t i = 0; i < 16 + 8; i++) {
        const char *digit = memchr(DIGITS, at[i], sizeof DIGITS - 1);
        if (digit == NULL)
            return false;
        numbers[i / 16] = numbers[i / 16] << 4 | (uint64_t)(digit - DIGITS);
    }
    *ret_version = (struct kho_version){numbers[0], (uint32_t)numbers[1]};
    return numbers[0] != 0;
}

/* Parses the last line: "end ", a number and a newline. Returns false for any other line. */
static bool parse_trailer(const uint8_t *line, const uint8_t *newline, size_t *ret_records)
{
    const uint8_t *at = line + sizeof TRAILER_PREFIX - 1;
    size_t records = 0;
    if (newline <= at || memcmp(line, TRAILER_PREFIX, sizeof TRAILER_PREFIX - 1) != 0 ||
        newline - at > 18)
        return false;
    for (; at < newline && *at >= '0' && *at <= '9'; at++)
        records = records * 10 + (size_t)(*at - '0');
    *ret_records = records;
    return at == newline;
}

/* Parses the header of the current record. Returns false if more bytes are needed. */
static bool parse_header(const struct splitter *s, struct record_offsets *ret_offsets)
{
    const uint8_t *header = s->bytes + s->begin, *at = header;
    size_t buffered = s->end - s->begin, key_len = 0, value_len = 0;
    const uint8_t *newline = memchr(header, '\n', buffered < HEADER_MAX ? buffered : HEADER_MAX);
    if (newline == NULL && buffered < HEADER_MAX)
        return false;

    *ret_offsets = (struct record_offsets){.problem = "this line is not a record header"};
    if (newline != NULL && parse_trailer(header, newline, &ret_offsets->records)) {
        ret_offsets->last = true;
        ret_offsets->key = (size_t)(newline + 1 - header);
        ret_offsets->problem =
            ret_offsets->records == s->records
                ? NULL
                : "the count in this last line differs from the number of records read";
        return true;
    }

    /* The header has the lengths of the key and the value, three optional fields, and the hash.
     * Any other line keeps the problem that was set above. */
    if (newline == NULL || (at = parse_number(at, &key_len)) == NULL ||
        (at = parse_number(at, &value_len)) == NULL)
        return true;
    if (newline - at > HASH_DIGITS && *at <= '9' &&
        (at = parse_time(at, &ret_offsets->expires_s)) == NULL)
        return true;
    if (newline - at > HASH_DIGITS && memcmp(at, BIRTH_PREFIX, strlen(BIRTH_PREFIX)) == 0 &&
        (at = parse_time(at + strlen(BIRTH_PREFIX), &ret_offsets->born_s)) == NULL)
        return true;
    if (newline - at == ERASURE_LEN + HASH_DIGITS && parse_erasure(at, &ret_offsets->after_erasure))
        at += ERASURE_LEN;
    if (newline - at != HASH_DIGITS)
        return true;

    ret_offsets->problem = NULL;
    if (key_len == 0 || key_len > KHO_KEY_MAX)
        ret_offsets->problem = "the key length in this header is not between 1 and 1,024";
    else if (value_len > s->options.value_max)
        ret_offsets->problem = "the value length in this header exceeds 16 MiB";
    ret_offsets->key = (size_t)(newline + 1 - header);
    ret_offsets->value = ret_offsets->key + key_len;
    ret_offsets->end = ret_offsets->value + value_len;
    return true;
}

static int fail_damaged(struct splitter *s, uint64_t line, const char *problem)
{
    return splitter_fail(s, line, -EINVAL,
                         "%s: the file is damaged or truncated here; the rest is skipped, so "
                         "import another copy",
                         problem);
}

size_t format_records_first_line(uint64_t dataset, uint8_t to[FORMAT_PREFIX_MAX])
{
    char *text = (char *)to;
    const size_t len = (size_t)snprintf(text, HEADER_MAX, FIRST_WORDS "%016" PRIx64 " ", dataset);
    return len + (size_t)snprintf(text + len, HEADER_MAX, "%016" PRIx64 "\n",
                                  (uint64_t)XXH3_64bits(text, len));
}

/* Reads the first line, unless the file is of format 1, which never begins with that letter. */
static int records_start(struct splitter *s)
{
    char line[HEADER_MAX + 1] = "";
    const size_t buffered = kho_min(s->end - s->begin, HEADER_MAX);
    memcpy(line, s->bytes + s->begin, buffered);
    if (memchr(line, '\n', buffered) == NULL && buffered < HEADER_MAX && !s->ended)
        return 0;
    if (line[0] != FIRST_PREFIX[0])
        return 1;

    uint8_t expected[FORMAT_PREFIX_MAX];
    const uint64_t dataset = strtoull(line + strlen(FIRST_WORDS), NULL, 16);
    const size_t len = format_records_first_line(dataset, expected);
    size_t number = 0;
    if (strncmp(line, FIRST_PREFIX, strlen(FIRST_PREFIX)) == 0 &&
        parse_number((const uint8_t *)line + strlen(FIRST_PREFIX), &number) != NULL && number > 2)
        return splitter_fail(s, s->line, -EINVAL,
                             "the file has a later format; import it with a later kho");
    if (memcmp(line, expected, len) != 0)
        return fail_damaged(s, s->line, "this line is not the first one of an export");

    s->dataset = dataset;
    s->scan = s->begin + len;
    splitter_skip(s, s->scan);
    return 1;
}

static bool records_scan(struct splitter *s)
{
    struct record_offsets offsets;
    /* An invalid record is returned as an empty range, so that records_key() reports the real
     * problem and splitter_next() does not report it as too long. */
    s->value_end = s->scan = s->begin;

    /* `header_done` says that the last line was read. A file that ends without it yields one more
     * empty record, so that the truncation is reported. */
    if (s->begin == s->end)
        return s->ended && !s->header_done;

    if (!parse_header(s, &offsets))
        return s->ended;
    if (offsets.problem != NULL || s->header_done)
        return true;
    if (offsets.last) {
        s->scan = s->begin + offsets.key;
        return true;
    }

    /* Wait for the whole record, including the newline after its value. */
    if (s->end - s->begin <= offsets.end)
        return s->ended;
    s->value_end = s->begin + offsets.end;
    s->scan = s->value_end + 1;
    return true;
}

static int records_key(struct splitter *s, struct format_record *record)
{
    const uint8_t *bytes = s->bytes + s->begin;
    struct record_offsets offsets;
    char hash[HASH_DIGITS];
    const char *problem = NULL;

    if (s->begin == s->end) {
        problem = "the file ends without its last line";
    } else if (s->header_done) {
        problem = "data follows the last line";
    } else if (!parse_header(s, &offsets)) {
        problem = "the file ends within this record header";
    } else if (offsets.problem != NULL) {
        problem = offsets.problem;
    } else if (offsets.last) {
        s->header_done = true;
        return 0;
    } else if (s->scan == s->begin) {
        /* records_scan() has left the range empty, because the record is incomplete. */
        problem = "the file ends within the record that begins here";
    } else {
        record->key = bytes + offsets.key;
        record->key_len = offsets.value - offsets.key;
        record->value = bytes + offsets.value;
        record->value_len = offsets.end - offsets.value;
        record->expires_s = (uint32_t)offsets.expires_s;
        record->born_s = (uint32_t)offsets.born_s;
        record->after_erasure = offsets.after_erasure;
        hash_text(record, hash);

        /* The stored hash ends the header, just before the newline that precedes the key. */
        if (memcmp(bytes + offsets.key - 1 - HASH_DIGITS, hash, HASH_DIGITS) != 0 ||
            bytes[offsets.end] != '\n')
            problem = "the record that begins here does not match its hash";
    }

    if (problem == NULL) {
        s->records++;
        return 1;
    }
    return fail_damaged(s, record->line, problem);
}

static size_t records_write_prefix(const struct format_record *record,
                                   uint8_t to[FORMAT_PREFIX_MAX])
{
    KHO_ASSERT(record->key_len <= KHO_KEY_MAX);
    KHO_ASSERT(record->value_len <= KHO_VALUE_MAX);
    uint8_t *hash = write_number(write_number(to, record->key_len), record->value_len);
    if (record->expires_s != 0)
        hash = write_number(hash, record->expires_s);
    if (record->born_s != 0)
        hash = write_number(mempcpy(hash, BIRTH_PREFIX, strlen(BIRTH_PREFIX)), record->born_s);
    if (record->after_erasure.counter != 0)
        hash +=
            snprintf((char *)hash, ERASURE_LEN + 1, "%s%016" PRIx64 "%08" PRIx32 " ",
                     ERASURE_PREFIX, record->after_erasure.counter, record->after_erasure.writer);
    hash_text(record, (char *)hash);
    hash[HASH_DIGITS] = '\n';
    size_t len = (size_t)(hash - to) + HASH_DIGITS + 1;
    memcpy(to + len, record->key, record->key_len);
    return len + record->key_len;
}

const struct format format_records = {
    .name = "records",
    .suffixes = ".kho",
    .separator = "\n",
    .no_fields_reason = "the records format already contains the keys",
    .write_prefix = records_write_prefix,
    .trailer_prefix = TRAILER_PREFIX,
    .start = records_start,
    .scan = records_scan,
    .key = records_key,
};
