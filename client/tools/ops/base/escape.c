/* escape.c: see escape.h. */
#include "client/tools/ops/base/escape.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

/* Returns true for bytes that need neither an escape in a binary key nor quotes in a shell. */
static bool is_unreserved_byte(uint8_t c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' ||
           c == '_' || c == '.';
}

const char *bytes_escape(const void *bytes, size_t len, struct key_text *text)
{
    static const char digits[] = "0123456789ABCDEF";
    const uint8_t *at = bytes, *end = at + len;
    char *to = text->text, *to_end = text->text + sizeof text->text - 3;
    /* A reader of lines would take a byte order mark for no part of the text. */
    bool printable = utf8_is_text(at, end) && (len < 3 || memcmp(at, "\xEF\xBB\xBF", 3) != 0);
    for (; at < end && to < to_end; at++) {
        if (printable ? *at != '%' : is_unreserved_byte(*at) && !(at == bytes && *at == '-')) {
            *to++ = (char)*at;
        } else {
            *to++ = '%';
            *to++ = digits[*at >> 4];
            *to++ = digits[*at & 15];
        }
    }
    *to = '\0';
    return text->text;
}

/* The number of bytes in each group of a UUID. */
static const size_t uuid_groups[] = {4, 2, 2, 2, 6};
enum { UUID_GROUPS = sizeof uuid_groups / sizeof uuid_groups[0] };

const char *uuid_format(const uint8_t *bytes, struct key_text *text)
{
    char *to = text->text;
    for (size_t i = 0; i < UUID_GROUPS; bytes += uuid_groups[i++]) {
        if (i > 0)
            *to++ = '-';
        hex_encode(bytes, uuid_groups[i], to);
        to += 2 * uuid_groups[i];
    }
    return text->text;
}

bool uuid_parse(const char *text, uint8_t *ret_bytes)
{
    char digits[2 * UUID_SIZE + 1] = "", *to = digits;
    uint8_t bytes[UUID_SIZE];
    if (strlen(text) != UUID_TEXT_LEN)
        return false;

    for (size_t i = 0; i < UUID_GROUPS; i++) {
        if (i > 0 && *text++ != '-')
            return false;
        to = mempcpy(to, text, 2 * uuid_groups[i]);
        text += 2 * uuid_groups[i];
    }

    if (!hex_decode(digits, bytes, sizeof bytes))
        return false;
    memcpy(ret_bytes, bytes, sizeof bytes);
    return true;
}

static bool prints_as_uuid(const uint8_t *key, size_t len)
{
    return len == UUID_SIZE && !utf8_is_text(key, key + len);
}

/* Escapes the first hyphen of a text that looks like a UUID. Returns true if it did. */
static bool escape_uuid_lookalike(struct key_text *text)
{
    uint8_t bytes[UUID_SIZE];
    if (!uuid_parse(text->text, bytes))
        return false;
    char *hyphen = text->text + 2 * uuid_groups[0];
    memmove(hyphen + 3, hyphen + 1, strlen(hyphen + 1) + 1);
    hyphen[0] = '%';
    hyphen[1] = '2';
    hyphen[2] = 'D';
    return true;
}

const char *key_escape(const void *key, size_t len, struct key_text *text)
{
    if (prints_as_uuid(key, len))
        return uuid_format(key, text);
    bytes_escape(key, len, text);
    if (len == UUID_TEXT_LEN)
        escape_uuid_lookalike(text);
    return text->text;
}

const char *key_shell_word(const void *key, size_t len, struct key_text *text, bool *ret_escaped)
{
    const uint8_t *at = key, *end = at + len;
    char *to = text->text;
    *ret_escaped = false;
    if (prints_as_uuid(key, len))
        return uuid_format(key, text);

    for (; at < end && to < text->text + sizeof text->text - 3; at++) {
        /* A leading hyphen is escaped, because the word would otherwise look like an option. */
        if (is_unreserved_byte(*at) && !(at == key && *at == '-')) {
            *to++ = (char)*at;
        } else {
            to += sprintf(to, "%%%02X", *at);
            *ret_escaped = true;
        }
    }
    *to = '\0';

    /* A text key that looks like a UUID would otherwise be read back as 16 bytes. */
    *ret_escaped |= escape_uuid_lookalike(text);
    return text->text;
}

struct key_text shell_word(const char *text)
{
    struct key_text word;
    bool plain = *text != '\0';
    for (const char *at = text; *at != '\0'; at++)
        plain &= is_unreserved_byte((uint8_t)*at) || strchr("/:,@+", *at) != NULL;

    const char *quote = plain ? "" : "'";
    char *to = stpcpy(word.text, quote);
    for (; *text != '\0' && to < word.text + sizeof word.text - sizeof "'\\'''"; text++)
        to = *text == '\'' ? stpcpy(to, "'\\''") : mempcpy(to, text, 1);
    memcpy(to, quote, strlen(quote) + 1);
    return word;
}

struct key_text shell_with_options(const char *argument, const char *options)
{
    struct key_text text;
    if (*argument == '-')
        snprintf(text.text, sizeof text.text, "%s -- %s", options, argument);
    else
        snprintf(text.text, sizeof text.text, "%s %s", argument, options);
    return text;
}

struct key_text shell_path(const char *path)
{
    struct key_text text;
    snprintf(text.text, sizeof text.text, "%s%s", *path == '-' ? "./" : "", path);
    return shell_word(text.text);
}

static int hex_digit(char c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    c |= 0x20;
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

int key_unescape(const char *text, uint8_t *to, size_t max)
{
    size_t len = 0;
    if (max >= UUID_SIZE && uuid_parse(text, to))
        return UUID_SIZE;

    for (; *text != '\0'; text++) {
        if (len == max)
            return -E2BIG;
        if (*text != '%') {
            to[len++] = (uint8_t)*text;
            continue;
        }

        int high = hex_digit(text[1]);

        /* If the first digit is the string's terminator, the byte after it must not be read. */
        int low = high >= 0 ? hex_digit(text[2]) : -1;
        if (low < 0)
            return -EINVAL;
        to[len++] = (uint8_t)(high << 4 | low);
        text += 2;
    }
    return (int)len;
}

void hex_encode(const uint8_t *bytes, size_t len, char *to)
{
    static const char digits[] = "0123456789abcdef";
    for (size_t i = 0; i < len; i++) {
        *to++ = digits[bytes[i] >> 4];
        *to++ = digits[bytes[i] & 15];
    }
    *to = '\0';
}

bool hex_decode(const char *text, uint8_t *to, size_t len)
{
    if (strlen(text) != 2 * len)
        return false;
    for (size_t i = 0; i < len; i++) {
        int high = hex_digit(text[2 * i]), low = hex_digit(text[2 * i + 1]);
        if (high < 0 || low < 0)
            return false;
        to[i] = (uint8_t)(high << 4 | low);
    }
    return true;
}
