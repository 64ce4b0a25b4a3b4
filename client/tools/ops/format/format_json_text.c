/* format_json_text.c: see format_json_text.h. The skip_ functions advance text->begin over what
 * they are named after. If they return false, text->begin is at the error. */
#include "client/tools/ops/format/format_json_text.h"

#include <ctype.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <utf8proc.h>

#include <internal/base/base.h>

#include "client/tools/ops/format/format.h"

/* Returns the next byte, or 0 at the end. */
static uint8_t peek(const struct json_text *text)
{
    return text->begin < text->end ? *text->begin : 0;
}

static bool skip_byte(struct json_text *text, uint8_t c)
{
    bool found = peek(text) == c;
    text->begin += found;
    return found;
}

static void skip_space(struct json_text *text)
{
    while (json_text_is_space(peek(text)))
        text->begin++;
}

static bool skip_punctuation(struct json_text *text, uint8_t c)
{
    skip_space(text);
    return skip_byte(text, c);
}

static bool skip_digits(struct json_text *text)
{
    const uint8_t *first = text->begin;
    while (isdigit(peek(text)))
        text->begin++;
    return text->begin > first;
}

static bool skip_number(struct json_text *text)
{
    skip_byte(text, '-');
    if (!skip_byte(text, '0') && !skip_digits(text))
        return false;
    if (skip_byte(text, '.') && !skip_digits(text))
        return false;
    if (!skip_byte(text, 'e') && !skip_byte(text, 'E'))
        return true;
    skip_byte(text, peek(text) == '+' ? '+' : '-');
    return skip_digits(text);
}

static bool skip_string(struct json_text *text)
{
    if (!skip_byte(text, '"'))
        return false;
    for (const uint8_t *at = text->begin;; at = text->begin) {
        while (at < text->end && *at != '"' && *at != '\\' && *at >= 0x20)
            at++;
        text->begin = at;
        if (!skip_byte(text, '\\'))
            return skip_byte(text, '"');

        if (peek(text) == 0 || strchr("\"\\/bfnrtu", peek(text)) == NULL)
            return false;
        for (int digits = *text->begin++ == 'u' ? 4 : 0; digits > 0; digits--, text->begin++)
            if (!isxdigit(peek(text)))
                return false;
    }
}

static bool skip_word(struct json_text *text, const char *word)
{
    while (*word != '\0' && skip_byte(text, (uint8_t)*word))
        word++;
    return *word == '\0';
}

static bool skip_scalar(struct json_text *text)
{
    if (peek(text) == '"')
        return skip_string(text);
    if (peek(text) == '-' || isdigit(peek(text)))
        return skip_number(text);
    return skip_word(text, peek(text) == 't' ? "true" : peek(text) == 'f' ? "false" : "null");
}

/* Skips a member's name and its colon. */
static bool skip_name(struct json_text *text, struct json_text *ret_name)
{
    skip_space(text);
    ret_name->begin = text->begin;
    bool valid = skip_string(text);
    ret_name->end = text->begin;
    return valid && skip_punctuation(text, ':');
}

static const char too_deep[] = "too many nested brackets";

/* Works like skip_value(), but may return `too_deep`. `objects` is a stack of `size` bytes, with
 * one bit per open bracket: 1 for an object, 0 for an array. */
static const char *skip_nested(struct json_text *text, uint8_t *objects, size_t size)
{
    size_t depth = 0;
    bool in_object = false;
    for (;;) {
        struct json_text name;
        if (in_object && !skip_name(text, &name))
            return "expected a quoted name and a colon";

        skip_space(text);
        uint8_t first = peek(text);
        if (skip_byte(text, '{') || skip_byte(text, '[')) {
            /* An empty object or array is a complete value. Any other is pushed onto the stack. */
            if (!skip_punctuation(text, first == '{' ? '}' : ']')) {
                if (depth / 8 == size)
                    return too_deep;
                unsigned bit = 1u << depth % 8;
                in_object = first == '{';
                objects[depth / 8] = (uint8_t)((objects[depth / 8] & ~bit) | (in_object ? bit : 0));
                depth++;
                continue;
            }
        } else if (!skip_scalar(text)) {
            return first == '"' ? "invalid or unclosed string" : "expected a value";
        }

        /* A value has ended. Close brackets until a comma announces the next value. */
        for (;; depth--) {
            if (depth == 0)
                return NULL;
            in_object = (objects[(depth - 1) / 8] >> (depth - 1) % 8 & 1) != 0;
            if (skip_punctuation(text, ','))
                break;
            if (!skip_byte(text, in_object ? '}' : ']'))
                return in_object ? "expected ',' or '}'" : "expected ',' or ']'";
        }
    }
}

/* Skips a value of any depth. Returns NULL, or a description of the error. */
static const char *skip_value(struct json_text *text)
{
    /* Deep values are rare, so all threads share one stack for them. The kernel allocates memory
     * only for the part that is used. */
    static uint8_t deep[KHO_VALUE_MAX / 8 + 1];
    static pthread_mutex_t deep_mutex = PTHREAD_MUTEX_INITIALIZER;
    uint8_t shallow[16] = {0};
    const struct json_text whole = *text;
    const char *error = skip_nested(text, shallow, sizeof shallow);
    if (error != too_deep)
        return error;

    *text = whole;
    pthread_mutex_lock(&deep_mutex);
    error = skip_nested(text, deep, sizeof deep);
    pthread_mutex_unlock(&deep_mutex);
    return error;
}

const char *json_text_check(struct json_text text, size_t *ret_offset)
{
    const uint8_t *first = text.begin;
    size_t len = (size_t)(text.end - first);
    const char *error = skip_value(&text);
    skip_space(&text);
    if (error == NULL && text.begin < text.end)
        error = "text follows the value";
    *ret_offset = error != NULL ? (size_t)(text.begin - first) : detect_utf8_prefix(first, len);
    return error == NULL && *ret_offset < len ? "invalid UTF-8" : error;
}

/* Returns the number in a valid escape such as \u00e0. */
static int32_t unit_of(const uint8_t *escape)
{
    return (int32_t)strtol(memcpy((char[5]){""}, escape + 2, 4), NULL, 16);
}

ssize_t json_text_decode(struct json_text string, uint8_t *to, size_t space)
{
    static const char escapes[] = "\"\\/bfnrt", escaped[] = "\"\\/\b\f\n\r\t";
    const size_t plain_len = (size_t)(string.end - string.begin) - 2;
    if (plain_len <= space && memchr(string.begin + 1, '\\', plain_len) == NULL)
        return (uint8_t *)mempcpy(to, string.begin + 1, plain_len) - to;

    size_t len = 0;
    for (const uint8_t *at = string.begin + 1; *at != '"'; at++) {
        uint8_t bytes[4] = {*at};
        size_t size = 1;
        if (*at == '\\' && at[1] == 'u') {
            int32_t c = unit_of(at);
            if (c >> 10 == 0x36 && at[6] == '\\' && at[7] == 'u' && unit_of(at + 6) >> 10 == 0x37)
                c = 0x10000 + ((c & 0x3FF) << 10) + (unit_of(at += 6) & 0x3FF);
            if (!utf8proc_codepoint_valid(c))
                return -EILSEQ;
            size = (size_t)utf8proc_encode_char(c, bytes);
            at += 5;
        } else if (*at == '\\') {
            bytes[0] = (uint8_t)escaped[strchr(escapes, *++at) - escapes];
        }

        for (size_t i = 0; i < size; i++, len++)
            if (len < space)
                to[len] = bytes[i];
    }
    return (ssize_t)len;
}

/* A member of an object, or an element of an array, which is named by its index. */
struct entry {
    char name[KHO_KEY_MAX + 1]; /* empty if it is invalid or too long, or contains a NUL */
    struct json_text value;
};

/* Reads entry number `index`. Returns false if it is invalid or incomplete. */
static bool read_entry(struct json_text *text, bool object, size_t index, struct entry *ret_entry)
{
    struct json_text quoted;
    if ((index > 0 && !skip_punctuation(text, ',')) || (object && !skip_name(text, &quoted)))
        return false;

    ssize_t len = object ? json_text_decode(quoted, (uint8_t *)ret_entry->name, KHO_KEY_MAX)
                         : snprintf(ret_entry->name, KHO_KEY_MAX, "%zu", index);
    bool usable = len >= 0 && len <= KHO_KEY_MAX && !memchr(ret_entry->name, '\0', (size_t)len);
    ret_entry->name[usable ? len : 0] = '\0';

    skip_space(text);
    ret_entry->value.begin = text->begin;
    const bool valid = skip_value(text) == NULL;
    ret_entry->value.end = text->begin;
    return valid;
}

/* Returns the rest of a member's path, which is empty or has a dot first, if that begins with
 * `name`. Otherwise it returns NULL. */
static const char *skip_path(const struct json_member *member, const char *name)
{
    const char *path = member->path;
    for (const char *rest = path; member->folds || *path == *name; rest++) {
        rest = strchrnul(rest, '.');
        char part[KHO_KEY_MAX + 1];
        *(char *)mempcpy(part, path, kho_min((size_t)(rest - path), KHO_KEY_MAX)) = '\0';
        if (member->folds ? field_names_equal(part, name) : strcmp(part, name) == 0)
            return rest;
        if (*rest == '\0')
            break;
    }
    return NULL;
}

/* Takes an entry's value, or a value within it, if the member's path begins with its name. */
static void member_match(struct json_member *member, const struct entry *entry)
{
    const char *rest = skip_path(member, entry->name);
    if (rest != NULL && *rest == '\0') {
        member->value = entry->value;
        member->exact = true;
        member->matches++;
    } else if (rest != NULL && !member->exact) {
        struct json_text value = entry->value;
        struct json_member inner = {rest + 1, member->value, .folds = member->folds};
        json_text_parse(&value, &inner, 1);
        member->value = inner.value;
        member->matches += inner.matches;
    }
}

bool json_text_parse(struct json_text *text, struct json_member *members, size_t count)
{
    bool object = skip_punctuation(text, '{');
    if (!object && !skip_byte(text, '['))
        return skip_scalar(text);

    for (size_t index = 0; !skip_punctuation(text, object ? '}' : ']'); index++) {
        struct entry entry;
        if (!read_entry(text, object, index, &entry))
            return false;
        for (size_t i = 0; i < count; i++)
            member_match(&members[i], &entry);
    }
    return true;
}

bool json_text_advise(struct json_text object, const char *prefix, char advice[FIELD_ADVICE_MAX])
{
    enum { PREFIX_MAX = 40 }; /* it also bounds the recursion */
    struct entry entry;
    char path[PREFIX_MAX + 1 + sizeof entry.name];
    bool has_array = false;
    if (strlen(prefix) > PREFIX_MAX || !skip_punctuation(&object, '{'))
        return false;

    for (size_t index = 0; read_entry(&object, true, index, &entry); index++) {
        const uint8_t first = *entry.value.begin;
        snprintf(path, sizeof path, "%.40s%s%s", prefix, *prefix != '\0' ? "." : "", entry.name);
        if (*entry.name != '\0' && (first == '"' || first == '-' || isdigit(first)))
            field_name_advise(advice, path);
        else if (*entry.name != '\0' && first == '{')
            json_text_advise(entry.value, path, advice);
        has_array |= skip_byte(&entry.value, '[') && skip_punctuation(&entry.value, '{');
    }
    return has_array;
}
