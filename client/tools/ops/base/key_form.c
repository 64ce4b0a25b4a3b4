/* key_form.c: see key_form.h. */
#include "client/tools/ops/base/key_form.h"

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

bool key_stray_form(const void *key, size_t key_len, int separator, uint8_t ret_bytes[UUID_SIZE])
{
    uint8_t group[UUID_SIZE];
    return !key_binary_form(key, key_len, separator, group) &&
           key_binary_form(key, key_len, -1, ret_bytes);
}
