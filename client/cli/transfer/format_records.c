/* format_records.c: whole records, key and value, any bytes: what a backup is made of.
 *
 *     <bytes of the key> <bytes of the value> <32 hex digits>\n     the head
 *     the key's bytes, the value's bytes, \n
 *     end <number of records>\n                                    the last line
 *
 * The numbers are decimal, without leading zeros: a key has 1 to 1,024 bytes, a value 0 to 16 MiB.
 * The digits, lowercase, are XXH3_128bits_withSeed(value, XXH3_64bits(key)), the higher half first.
 * Nothing else stands in the file.
 *
 * The happy path: the record under way is looked at from its head on whenever bytes have come; once
 * all of it is there, its hash is checked and key and value are lent where they lie.
 *
 * Only a head says where the next one is. So a record that breaks a rule ends the file: nothing
 * behind it is read. A file that was cut between two records lacks the last line. */
#include "client/cli/transfer/format.h"

#include <assert.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <base/base.h>
#include <base/hash.h>

enum {
    HASH_DIGITS = 32,
    HEAD_MAX = 4 + 1 + 8 + 1 + HASH_DIGITS + 1 /* "1024 16777216 …\n" */
};
static_assert(HEAD_MAX + FORMAT_KEY_MAX <= FORMAT_LEAD_MAX, "a head and its key fit");

static const char LAST[] = "end ";

/* What is held of a record: offsets from its first byte. */
struct layout {
    size_t key, value, end; /* of the value; its newline follows */
    bool last;              /* it is the last line, which ends at `key` and names */
    size_t records;
    const char *broken; /* the rule that its head breaks, or NULL */
};

static void hash_text(const uint8_t *key, size_t key_len, const uint8_t *value, size_t value_len,
                      char to[HASH_DIGITS])
{
    XXH128_hash_t hash = XXH3_128bits_withSeed(value, value_len, XXH3_64bits(key, key_len));
    static const char digits[] = "0123456789abcdef";
    for (int i = 0; i < HASH_DIGITS / 2; i++) {
        to[i] = digits[hash.high64 >> (60 - 4 * i) & 15];
        to[HASH_DIGITS / 2 + i] = digits[hash.low64 >> (60 - 4 * i) & 15];
    }
}

/* Writes a number and a space, and returns their end. printf takes as long for a head as a scan
 * for the record. */
static uint8_t *put_number(uint8_t *to, size_t number)
{
    size_t len = 1;
    for (size_t rest = number; rest >= 10; rest /= 10)
        len++;
    for (size_t i = len; i > 0; i--, number /= 10)
        to[i - 1] = (uint8_t)('0' + number % 10);
    to[len] = ' ';
    return to + len + 1;
}

/* Takes a number and the space behind it from a line with its newline. NULL: there is none. */
static const uint8_t *take_number(const uint8_t *at, size_t *ret_number)
{
    const uint8_t *first = at;
    size_t number = 0;
    for (; *at >= '0' && *at <= '9'; at++)
        number = number * 10 + (size_t)(*at - '0'); /* may wrap: with over 8 digits it's none */
    bool fits = at > first && at - first <= 8 && (*first != '0' || at - first == 1);
    *ret_number = number;
    return fits && *at == ' ' ? at + 1 : NULL;
}

/* The last line: "end ", a number, a newline. */
static bool read_last(const uint8_t *line, const uint8_t *newline, size_t *ret_records)
{
    const uint8_t *at = line + sizeof LAST - 1;
    size_t records = 0;
    if (newline <= at || memcmp(line, LAST, sizeof LAST - 1) != 0 || newline - at > 18)
        return false;
    for (; at < newline && *at >= '0' && *at <= '9'; at++)
        records = records * 10 + (size_t)(*at - '0');
    *ret_records = records;
    return at == newline;
}

/* Reads the head of the record under way. False: it isn't all there yet. */
static bool read_head(const struct splitter *s, struct layout *ret_layout)
{
    const uint8_t *head = s->bytes + s->begin, *at = head;
    size_t held = s->end - s->begin, key_len = 0, value_len = 0;
    const uint8_t *newline = memchr(head, '\n', held < HEAD_MAX ? held : HEAD_MAX);
    if (newline == NULL && held < HEAD_MAX)
        return false;
    *ret_layout = (struct layout){.broken = "this line isn't the head of a record"};
    if (newline != NULL && read_last(head, newline, &ret_layout->records)) {
        ret_layout->last = true;
        ret_layout->key = (size_t)(newline + 1 - head);
        ret_layout->broken = ret_layout->records == s->column
                                 ? NULL
                                 : "this last line names another number of records than came";
        return true;
    }
    if (newline == NULL || (at = take_number(at, &key_len)) == NULL ||
        (at = take_number(at, &value_len)) == NULL || newline - at != HASH_DIGITS)
        return true;
    ret_layout->broken = NULL;
    if (key_len == 0 || key_len > FORMAT_KEY_MAX)
        ret_layout->broken = "a key has 1 to 1,024 bytes, not what this line says";
    else if (value_len > s->options.value_max)
        ret_layout->broken = "a value has at most 16 MiB, not what this line says";
    ret_layout->key = (size_t)(newline + 1 - head);
    ret_layout->value = ret_layout->key + key_len;
    ret_layout->end = ret_layout->value + value_len;
    return true;
}

static bool records_scan(struct splitter *s)
{
    struct layout layout;
    /* A record that is refused has no bytes: so it is never one that is too long. */
    s->value_end = s->scan = s->begin;
    if (s->begin == s->end)
        return s->ended && !s->header_done;
    if (!read_head(s, &layout))
        return s->ended;
    if (layout.broken != NULL || s->header_done)
        return true;
    if (layout.last) {
        s->scan = s->begin + layout.key;
        return true;
    }
    if (s->end - s->begin <= layout.end)
        return s->ended;
    s->value_end = s->begin + layout.end;
    s->scan = s->value_end + 1;
    return true;
}

static int records_key(struct splitter *s, struct format_record *record)
{
    const uint8_t *bytes = s->bytes + s->begin;
    struct layout layout;
    char hash[HASH_DIGITS];
    const char *broken = NULL;
    if (s->begin == s->end) {
        broken = "the file ends without its last line";
    } else if (s->header_done) {
        broken = "something stands behind the last line";
    } else if (!read_head(s, &layout)) {
        broken = "the file ends in this head of a record";
    } else if (layout.broken != NULL) {
        broken = layout.broken;
    } else if (layout.last) {
        s->header_done = true;
        return 0;
    } else if (s->scan == s->begin) {
        broken = "the file ends within the record that begins here";
    } else {
        record->key = bytes + layout.key;
        record->key_len = layout.value - layout.key;
        record->value = bytes + layout.value;
        record->value_len = layout.end - layout.value;
        hash_text(record->key, record->key_len, record->value, record->value_len, hash);
        if (memcmp(bytes + layout.key - 1 - HASH_DIGITS, hash, HASH_DIGITS) != 0 ||
            bytes[layout.end] != '\n')
            broken = "the record that begins here doesn't match its hash";
    }
    if (broken == NULL) {
        s->column++;
        return 1;
    }
    return splitter_fail(s, record->line, -EINVAL,
                         "%s: the file is damaged or cut here; the records before it were stored, "
                         "take the others from another copy",
                         broken);
}

static size_t records_lead(const struct format_record *record, uint8_t to[FORMAT_LEAD_MAX])
{
    KHO_ASSERT(record->key_len <= FORMAT_KEY_MAX);
    KHO_ASSERT(record->value_len <= FORMAT_VALUE_MAX);
    uint8_t *hash = put_number(put_number(to, record->key_len), record->value_len);
    hash_text(record->key, record->key_len, record->value, record->value_len, (char *)hash);
    hash[HASH_DIGITS] = '\n';
    size_t len = (size_t)(hash - to) + HASH_DIGITS + 1;
    memcpy(to + len, record->key, record->key_len);
    return len + record->key_len;
}

const struct format format_records = {
    .name = "records",
    .suffixes = ".kho",
    .separator = "\n",
    .no_fields = "whole records bring their keys along",
    .lead = records_lead,
    .last = LAST,
    .scan = records_scan,
    .key = records_key,
};
