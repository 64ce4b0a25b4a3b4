/* printable.h: keeps text from a file or from the network from controlling a terminal. */
#ifndef KHO_INTERNAL_PROGRAM_PRINTABLE_H
#define KHO_INTERNAL_PROGRAM_PRINTABLE_H

#include <string.h>

#include <internal/base/utf8.h>

/* Replaces each byte that is not printable UTF-8 with '?', unless it is one of `kept`. */
static inline void make_printable(char *text, const char *kept)
{
    const uint8_t *end = (const uint8_t *)text + strlen(text);
    for (size_t len; *text != '\0'; text += len > 0 ? len : 1)
        if ((len = utf8_length((const uint8_t *)text, end)) == 0 && strchr(kept, *text) == NULL)
            *text = '?';
}

#endif
