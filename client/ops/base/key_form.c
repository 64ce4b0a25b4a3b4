/* key_form.c: see key_form.h. */
#include "client/ops/base/key_form.h"

#include <string.h>

bool key_binary_form(const void *key, size_t key_len, int separator, uint8_t ret_bytes[UUID_SIZE])
{
    char text[UUID_TEXT_LEN + 1] = "";
    uint8_t bytes[UUID_SIZE];
    if (key_len != UUID_TEXT_LEN)
        return false;

    memcpy(text, key, key_len);
    if (!uuid_parse(text, bytes) ||
        (separator >= 0 && memchr(bytes, separator, sizeof bytes) != NULL))
        return false;

    memcpy(ret_bytes, bytes, sizeof bytes);
    return true;
}
