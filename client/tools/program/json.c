/* json.c: see json.h. */
#include "client/tools/program/json.h"

#include <stdio.h>
#include <string.h>

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/escape.h"

json_t *text_json(const void *bytes, size_t len)
{
    json_t *json = json_stringn(bytes, len);
    if (json != NULL)
        return json;
    struct key_text text;
    return json_string(bytes_escape(bytes, len, &text));
}

json_t *message_json(const char *message)
{
    char escaped[3 * OPS_MESSAGE_MAX], *to = escaped;
    const uint8_t *at = (const uint8_t *)message, *end = at + strnlen(message, OPS_MESSAGE_MAX - 1);
    json_t *json = json_string(message);
    if (json != NULL)
        return json;

    /* jansson refuses invalid UTF-8, so each byte that is not part of a character becomes %XX. */
    while (at < end) {
        size_t len = *at < 0x80 ? 1 : utf8_length(at, end);
        if (len == 0) {
            to += snprintf(to, sizeof "%XX", "%%%02X", *at++);
        } else {
            to = mempcpy(to, at, len);
            at += len;
        }
    }
    return json_stringn(escaped, (size_t)(to - escaped));
}
