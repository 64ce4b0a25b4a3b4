/* key_field.h: what spreadsheets and keyboards do to the text of a key. A person whose key arrives
 * in another form would get a second record, which no erasure of the real key reaches. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_KEY_FIELD_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_KEY_FIELD_H

#include <stddef.h>
#include <stdint.h>

/* Returns the length of the space or the invisible character at the start of a text, or 0. */
size_t key_field_space_len(const uint8_t *text, size_t len);
/* Returns a text without such characters around it, and updates *len. */
const uint8_t *key_field_trim(const uint8_t *text, size_t *len);
/* Returns NULL, or how a text of 1 to KHO_KEY_MAX bytes has evidently been altered. The result
 * continues a sentence whose subject is the key, and ends with the remedy. */
const char *key_field_problem(const uint8_t *text, size_t len);

#endif
