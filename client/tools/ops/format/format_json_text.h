/* format_json_text.h: checks JSON text (RFC 8259) and finds a value in it, without building a tree.
 *
 * jansson cannot do this job, because it rejects valid JSON: integers above 64 bits, reals beyond a
 * double, \u0000 in a member name, unpaired surrogates, and more than 2,048 levels of nesting.
 * Any thread may call these functions. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_JSON_TEXT_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_JSON_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "client/tools/ops/format/field_name.h"

/* A range of JSON text. */
struct json_text {
    const uint8_t *begin, *end;
};

static inline bool json_text_is_space(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

/* Returns NULL if `text`, of at most KHO_VALUE_MAX bytes, is exactly one JSON value. Otherwise
 * returns a static description of the error and stores its offset. */
const char *json_text_check(struct json_text text, size_t *ret_offset);

/* A value to find. A path is a list of member names and array indexes, separated by dots. For the
 * path "a.b", a member named "a.b" takes precedence over the member "b" of "a". Of several members
 * with the same name, the last one counts. */
struct json_member {
    const char *path;
    struct json_text value; /* `begin` is NULL if there is no such value */
    bool exact;             /* the whole path is the name of the value */
    bool folds;             /* names are compared as in field_name.h, and not byte by byte */
    unsigned matches;       /* how many values have been found */
};

/* Checks the syntax of the value at the start of `text`, which has at most KHO_VALUE_MAX bytes, and
 * finds `count` members in the same pass. The caller zeroes them, and sets `path` and `folds`. It
 * does not check UTF-8. Returns true with text->begin after the value, or false with it at the
 * error, which is text->end if the value is incomplete. */
bool json_text_parse(struct json_text *text, struct json_member *members, size_t count);

/* Appends the paths of a valid object's strings and numbers to the advice of field_name.h. `prefix`
 * is the object's own path, or empty. Returns true if it has an array of objects. */
bool json_text_advise(struct json_text object, const char *prefix, char advice[FIELD_ADVICE_MAX]);

/* Decodes a valid string, given with its quotes, and copies it to `to` if it fits. Returns its
 * length, or -EILSEQ if it contains an unpaired surrogate. */
ssize_t json_text_decode(struct json_text string, uint8_t *to, size_t space);

#endif
