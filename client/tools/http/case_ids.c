/* case_ids.c: see case_ids.h. */
#include "client/tools/http/case_ids.h"

#include <ctype.h>
#include <string.h>

#include <internal/api/admin.h>

enum { PREFIX_LEN = sizeof KHO_HOLD_PREFIX - 1, TAG_DIGITS = 12 };

static bool is_name_byte(char byte)
{
    return isalnum((unsigned char)byte) || byte == '.' || byte == '_' || byte == '-';
}

/* Returns the length of the case id, with its dot, at the start of `rest`. An id may have dots, and
 * a file's name goes on after the tag, so the last tag ends the id. */
static size_t case_len(const char *rest, const char *end)
{
    const char *tag = nullptr, *at = rest;
    for (; at < end && is_name_byte(*at); at++) {
        size_t digits = 0;
        while (*at == '.' && at + 1 + digits < end && isxdigit((unsigned char)at[1 + digits]))
            digits++;
        if (digits == TAG_DIGITS)
            tag = at + 1;
    }
    return (size_t)((tag != nullptr ? tag : at) - rest);
}

size_t case_ids_remove(char *text, size_t len)
{
    const char *from = text, *end = text + len;
    char *to = text;
    while (from < end) {
        const char *name = memmem(from, (size_t)(end - from), KHO_HOLD_PREFIX, PREFIX_LEN);
        const char *id = name != nullptr ? name + PREFIX_LEN : end;
        memmove(to, from, (size_t)(id - from));
        to += id - from;
        from = id + case_len(id, end);
    }
    return (size_t)(to - text);
}
