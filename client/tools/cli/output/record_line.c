/* record_line.c: see record_line.h. A line is assembled in a buffer that fits its longest form.
 * Each add_ function writes at `to`, and returns the end of what it has written. */
#include "client/tools/cli/output/record_line.h"

#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/lib/object/store.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/ops/format/format.h"

/* The names, the numbers and the hash of a line take fewer bytes than this. */
enum { FIXED_BYTES_MAX = 320 };

static inline char *add_text(char *to, const char *text)
{
    return mempcpy(to, text, strlen(text));
}

static char *add_number(char *to, uint64_t number)
{
    char digits[sizeof "18446744073709551615"], *end = digits + sizeof digits, *first = end;
    do {
        *--first = (char)('0' + number % 10);
        number /= 10;
    } while (number > 0);
    return mempcpy(to, first, (size_t)(end - first));
}

static char *add_hex(char *to, const uint8_t *bytes, size_t len)
{
    hex_encode(bytes, len, to);
    return to + 2 * len;
}

/* What follows the backslash of an escaped byte, or 0. */
static const char ESCAPES[UINT8_MAX + 1] = {
    ['"'] = '"', ['\\'] = '\\', ['\n'] = 'n', ['\r'] = 'r', ['\t'] = 't'};
static const uint64_t ONES = UINT64_MAX / 0xFF; /* has a 1 in each byte */

/* Returns the top bit of each byte of `word` that is below `limit`, which is at most 0x80. Setting
 * those bits first keeps the subtraction from borrowing across bytes. */
static uint64_t bytes_below(uint64_t word, uint8_t limit)
{
    return ~(((word | ONES << 7) - limit * ONES) | word) & ONES << 7;
}

/* Like add_escaped() for the first 8 of at least 16 bytes. It may write 8 bytes beyond the end. */
static char *add_escaped_word(char *to, const uint8_t *bytes)
{
    uint64_t word = kho_load64(bytes);
    uint64_t special = bytes_below(word, 0x20) | bytes_below(word ^ '"' * ONES, 1) |
                       bytes_below(word ^ '\\' * ONES, 1);
    memcpy(to, bytes, 8);

    /* Each backslash moves the remaining bytes back by one place. */
    for (; special != 0; special &= special - 1, to++) {
        size_t i = (size_t)__builtin_ctzll(special) / 8;
        if (ESCAPES[bytes[i]] == 0)
            return NULL;
        to[i] = '\\';
        to[i + 1] = ESCAPES[bytes[i]];
        memcpy(to + i + 2, bytes + i + 1, 8);
    }
    return to + 8;
}

/* Adds the content of a JSON string, in at most 2 * len bytes. Returns NULL if the bytes have a
 * control character other than a tab or a line break. */
static char *add_escaped(char *to, const uint8_t *bytes, size_t len)
{
    size_t at = 0;
    for (; len - at >= 16; at += 8)
        if ((to = add_escaped_word(to, bytes + at)) == NULL)
            return NULL;

    for (; at < len; at++) {
        char escape = ESCAPES[bytes[at]];
        if (escape != 0)
            *to++ = '\\';
        else if (bytes[at] < 0x20)
            return NULL;
        *to++ = escape != 0 ? escape : (char)bytes[at];
    }
    return to;
}

static char *add_version(char *to, struct kho_version version)
{
    const uint8_t writer[] = {(uint8_t)(version.writer >> 24), (uint8_t)(version.writer >> 16),
                              (uint8_t)(version.writer >> 8), (uint8_t)version.writer};
    to = add_number(add_text(to, ",\"version\":\""), version.counter);
    to = add_hex(add_text(to, "-"), writer, sizeof writer);
    return add_number(add_text(to, "\",\"written_ms\":"), object_version_ms(version));
}

static char *add_value(char *to, const uint8_t *value, size_t len)
{
    bool is_utf8 = value != NULL && detect_utf8_prefix(value, len) == len;
    char *end = is_utf8 ? add_escaped(add_text(to, ",\"value\":\""), value, len) : NULL;
    if (end == NULL)
        end = add_hex(add_text(to, ",\"value_hex\":\""), value, len);
    return add_text(end, "\"");
}

void record_line_print(const struct kho_result *result, enum record_line_form form)
{
    KHO_ASSERT(result->status == 0 && result->detail == NULL);
    bool deleted = form == RECORD_LINE_CHANGE && result->deleted;
    bool with_value = form == RECORD_LINE_CHANGE && !deleted;
    struct key_text key;
    size_t key_len = strlen(key_escape(result->key, result->key_len, &key));
    char *line = abort_if_null(
        malloc(FIXED_BYTES_MAX + 2 * key_len + (with_value ? 2 * result->value_len : 0)));

    char *to = add_text(line, "{\"code\":\"OK\",\"key\":\"");
    to = add_escaped(to, (const uint8_t *)key.text, key_len);
    KHO_ASSERT(to != NULL); /* key_escape() leaves no control character. */
    to = add_text(to, "\"");

    if (result->version.counter != 0)
        to = add_version(to, result->version);
    if (result->version.counter != 0 && !deleted) {
        to = add_number(add_text(to, ",\"length\":"), result->value_len);
        to = add_hex(add_text(to, ",\"hash\":\""), result->hash, sizeof result->hash);
        to = add_text(to, "\"");
    }
    if (result->expires_s != 0)
        to = add_number(add_text(to, ",\"expires_at_ms\":"), result->expires_s * UINT64_C(1000));

    if (form == RECORD_LINE_CHANGE)
        to = add_text(to, deleted ? ",\"deleted\":true" : ",\"deleted\":false");
    if (with_value)
        to = add_value(to, result->value, result->value_len);
    to = add_text(to, "}\n");

    print_bytes(line, (size_t)(to - line));
    free(line);
}
