/* format_json_text.c: see format_json_text.h. The skip_ functions advance text->begin over what
 * they are named after. If they return false, text->begin is at the error. */
#include "client/tools/ops/format/format_json_text.h"

#include <ctype.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "client/tools/ops/format/format.h"
#include "client/tools/ops/format/format_encoding.h"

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
    if (!skip_byte(text, '+'))
        skip_byte(text, '-');
    return skip_digits(text);
}

/* Skips the characters of a string up to a quote, an escape or a control character. */
static void skip_characters(struct json_text *text)
{
    const uint8_t *at = text->begin;
    while (at < text->end && *at != '"' && *at != '\\' && *at >= 0x20)
        at++;
    text->begin = at;
}

static bool skip_string(struct json_text *text)
{
    if (!skip_byte(text, '"'))
        return false;
    for (skip_characters(text); !skip_byte(text, '"'); skip_characters(text)) {
        if (!skip_byte(text, '\\') || peek(text) == 0 || strchr("\"\\/bfnrtu", peek(text)) == NULL)
            return false;
        for (int digits = *text->begin++ == 'u' ? 4 : 0; digits > 0; digits--, text->begin++)
            if (!isxdigit(peek(text)))
                return false;
    }
    return true;
}

static bool skip_word(struct json_text *text, const char *word)
{
    size_t len = strlen(word);
    bool found = (size_t)(text->end - text->begin) >= len && memcmp(text->begin, word, len) == 0;
    text->begin += found ? len : 0;
    return found;
}

static bool skip_scalar(struct json_text *text)
{
    if (peek(text) == '"')
        return skip_string(text);
    if (peek(text) == '-' || isdigit(peek(text)))
        return skip_number(text);
    return skip_word(text, "true") || skip_word(text, "false") || skip_word(text, "null");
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

/* jansson may report a failed allocation as a syntax error, so such failures are recorded here. */
static _Thread_local bool out_of_memory;

static void *json_allocate(size_t size)
{
    void *memory = malloc(size);
    out_of_memory = out_of_memory || memory == NULL;
    return memory;
}

static void json_release(void *memory)
{
    free(memory);
}

static void json_watch_allocations(void)
{
    json_set_alloc_funcs(json_allocate, json_release);
}

ssize_t json_text_decode(struct json_text string, uint8_t *to, size_t space)
{
    const void *bytes = string.begin + 1;
    size_t len = (size_t)(string.end - string.begin) - 2;
    json_t *json = NULL;

    /* Only a string with escapes needs jansson. Any other is just the bytes between its quotes. */
    if (memchr(bytes, '\\', len) != NULL) {
        static pthread_once_t once = PTHREAD_ONCE_INIT;
        pthread_once(&once, json_watch_allocations);
        out_of_memory = false;
        json =
            json_loadb((const char *)string.begin, len + 2, JSON_ALLOW_NUL | JSON_DECODE_ANY, NULL);
        if (json == NULL || out_of_memory) {
            json_decref(json);
            return out_of_memory ? -ENOMEM : -EILSEQ;
        }
        bytes = json_string_value(json);
        len = json_string_length(json);
    }

    if (len <= space)
        memcpy(to, bytes, len);
    json_decref(json);
    return (ssize_t)len;
}

/* Takes `value`, or a value within it, if the member's path begins with `name`. Returns 0 or
 * -ENOMEM. */
static int member_match(struct json_member *member, const char *name, size_t len,
                        struct json_text value)
{
    const char *rest = member->path;
    for (size_t i = 0; i < len; i++, rest++)
        if (*rest != name[i] || *rest == '\0')
            return 0;

    if (*rest == '\0') {
        member->value = value;
        member->exact = true;
    } else if (*rest == '.' && !member->exact) {
        struct json_member inner = {.path = rest + 1, .value = member->value};
        if (json_text_parse(&value, &inner, 1) < 0)
            return -ENOMEM;
        member->value = inner.value;
    }
    return 0;
}

int json_text_parse(struct json_text *text, struct json_member *members, size_t count)
{
    bool object = skip_punctuation(text, '{');
    if (!object && !skip_byte(text, '['))
        return skip_scalar(text);

    for (size_t index = 0; !skip_punctuation(text, object ? '}' : ']'); index++) {
        char name[KHO_KEY_MAX];
        struct json_text quoted, value;
        if ((index > 0 && !skip_byte(text, ',')) || (object && !skip_name(text, &quoted)))
            return 0;

        /* An array's element is named by its index, so that a path can select it like a member. */
        ssize_t len = object ? json_text_decode(quoted, (uint8_t *)name, sizeof name)
                             : snprintf(name, sizeof name, "%zu", index);
        if (len == -ENOMEM)
            return -ENOMEM;

        skip_space(text);
        value.begin = text->begin;
        if (skip_value(text) != NULL)
            return 0;
        value.end = text->begin;

        /* A name that could not be decoded, or did not fit, is valid JSON but matches no path. */
        for (size_t i = 0; i < count && len >= 0 && (size_t)len <= sizeof name; i++)
            if (member_match(&members[i], name, (size_t)len, value) != 0)
                return -ENOMEM;
    }
    return 1;
}

bool json_text_wraps_array(struct json_text text)
{
    size_t depth = 0;
    uint8_t last = 0;
    bool in_string = false;
    for (const uint8_t *at = text.begin; at < text.end; at++) {
        if (in_string) {
            in_string = *at != '"';
            at += *at == '\\';
        } else if (!json_text_is_space(*at)) {
            if (depth == 0 && *at != '{')
                return false;

            /* At depth 2, the bracket before this brace has opened a member of the outer object. */
            if (depth == 2 && last == '[' && *at == '{')
                return true;
            depth += *at == '{' || *at == '[';
            depth -= *at == '}' || *at == ']';
            in_string = *at == '"';
            last = *at;
        }
    }
    return false;
}
