/* header_text.c: see header_text.h. Nothing here fails, whatever a client has sent or stored. */
#include "client/tools/s3/protocol/header_text.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include <openssl/evp.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/protocol/xml.h"

#define BLANKS " \t"

/* An encoded word has at most 75 characters, which hold this many bytes with either charset. */
enum { WORD_SIZE = 76, WORD_BYTES = 42, CHARACTER_BYTES_MAX = 4 };

static bool is_ascii(const char *text, size_t len)
{
    for (size_t i = 0; i < len; i++)
        if ((uint8_t)text[i] >= 0x80)
            return false;
    return true;
}

/* --- Encoded words ---------------------------------------------------------------------------- */

const char *header_words_encode(struct s3_request *request, const char *text)
{
    size_t len = strlen(text);
    if (is_ascii(text, len))
        return text;

    bool utf8 = xml_is_utf8(text, len);
    char *words = s3_allocate(request, (len / (WORD_BYTES - CHARACTER_BYTES_MAX) + 1) * WORD_SIZE);
    for (char *to = words; *text != '\0'; text += len) {
        len = strnlen(text, WORD_BYTES);
        while (utf8 && ((uint8_t)text[len] & 0xC0) == 0x80)
            len--; /* a word must not end within a character */
        to = stpcpy(to, utf8 ? "=?UTF-8?B?" : "=?ISO-8859-1?B?");
        to += EVP_EncodeBlock((uint8_t *)to, (const uint8_t *)text, (int)len);
        to = stpcpy(to, text[len] != '\0' ? "?= " : "?=");
    }
    return words;
}

/* Decodes the word of `len` bytes at `word`. Returns the end of its output, or NULL. */
static char *word_decode(const char *word, size_t len, char *to)
{
    const size_t prefix_len = strlen("=?UTF-8?B?");
    bool base64 = strncasecmp(word, "=?UTF-8?B?", prefix_len) == 0;
    if (!base64 && strncasecmp(word, "=?UTF-8?Q?", prefix_len) != 0)
        return NULL;
    const char *at = word + prefix_len, *end = word + len - strlen("?=");

    /* The first '?' after the prefix must begin the closing "?=". That also rejects a word so short
     * that the two overlap. */
    if (strchr(at, '?') != end || end[1] != '=')
        return NULL;

    if (base64) {
        /* OpenSSL counts a byte for each '=' of the padding. */
        int padded_len = EVP_DecodeBlock((uint8_t *)to, (const uint8_t *)at, (int)(end - at));
        return padded_len > 0 ? to + padded_len - (end[-1] == '=') - (end[-2] == '=') : NULL;
    }

    /* In the Q encoding of RFC 2047, '_' is a space and "=XX" is any byte. */
    for (; at < end; at += *at == '=' ? 3 : 1) {
        uint8_t byte = *at == '_' ? ' ' : (uint8_t)*at;
        if (*at == '=' && !hex_decode((const char[]){at[1], at[2], '\0'}, &byte, 1))
            return NULL;
        *to++ = (char)byte;
    }
    return to;
}

const char *header_words_decode(struct s3_request *request, const char *value)
{
    char *text = s3_allocate(request, strlen(value) + 1), *to = text;
    bool after_word = false;
    for (const char *at = value; *at != '\0';) {
        size_t gap = strspn(at, BLANKS), len = strcspn(at + gap, BLANKS);
        bool is_word = strncmp(at + gap, "=?", 2) == 0;
        /* The blanks between two encoded words are not part of the text. */
        to = mempcpy(to, at, is_word && after_word ? 0 : gap);
        to = is_word ? word_decode(at + gap, len, to) : mempcpy(to, at + gap, len);
        if (to == NULL)
            return value;
        after_word = is_word;
        at += gap + len;
    }
    *to = '\0';

    /* A text that could not be sent back as the same text stays encoded (see header_text.h). */
    for (const char *at = text; at < to; at++)
        if (iscntrl((uint8_t)*at) && *at != '\t')
            return value;
    return xml_is_utf8(text, strlen(text)) && !is_ascii(text, strlen(text)) ? text : value;
}

/* --- Parameters ------------------------------------------------------------------------------- */

/* Returns the end of the part that begins at `at`: the next semicolon outside of quotes. */
static const char *part_end(const char *at)
{
    bool quoted = false;
    for (at++; *at != '\0' && (quoted || *at != ';'); at++) {
        quoted ^= *at == '"';
        at += quoted && at[0] == '\\' && at[1] != '\0';
    }
    return at;
}

/* Returns true if one of the parameters in `value` begins with `start`, in any case. */
static bool has_parameter(const char *value, const char *start)
{
    for (const char *at = value; *at != '\0'; at = part_end(at))
        if (strncasecmp(at + strspn(at, ";" BLANKS), start, strlen(start)) == 0)
            return true;
    return false;
}

const char *header_parameters_encode(struct s3_request *request, const char *value)
{
    if (is_ascii(value, strlen(value)))
        return value;

    /* The parameter that grows most has 3 bytes, and gets 18. */
    char *text = s3_allocate(request, 6 * strlen(value) + 1), *to = text;
    for (const char *at = value; *at != '\0';) {
        const char *end = part_end(at);
        size_t len = (size_t)(end - at), name_len = strcspn(at, "=*");

        /* Only ";NAME=VALUE" gets the form of RFC 8187, and only if VALUE alone is not ASCII. */
        bool extended = *at == ';' && name_len < len && at[name_len] == '=' &&
                        is_ascii(at, name_len) && !is_ascii(at, len);

        if (extended) {
            char *name = to;
            to = stpcpy(mempcpy(to, at, name_len), "*=");
            /* If the header has that form already, it must not get it twice. */
            extended = !has_parameter(value, name + strspn(name, ";" BLANKS));
            to = extended ? stpcpy(to, xml_is_utf8(at, len) ? "UTF-8''" : "ISO-8859-1''") : name;
            at += extended ? name_len + 1 : 0;
        }

        /* The extended form has no quoted strings, so it loses the quotes and their escapes. */
        for (; at < end; at++) {
            if (extended && *at == '"')
                continue;
            at += extended && *at == '\\' && at + 1 < end;
            uint8_t byte = (uint8_t)*at;
            bool plain = byte < 0x80 && (!extended || isalnum(byte) || strchr("-._", byte) != NULL);
            to += snprintf(to, sizeof "%XX", plain ? "%c" : "%%%02X", byte);
        }
    }
    return text;
}
