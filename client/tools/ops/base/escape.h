/* escape.h: reversible text forms of keys and other bytes: %XX escapes, UUIDs and hex digits. */
#ifndef KHO_CLIENT_TOOLS_OPS_BASE_ESCAPE_H
#define KHO_CLIENT_TOOLS_OPS_BASE_ESCAPE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <internal/base/utf8.h>
#include <kho/limits.h>

/* A buffer for the printable form of a key or of other bytes. */
enum { KEY_TEXT_MAX = 3 * KHO_KEY_MAX + 1 };
struct key_text {
    char text[KEY_TEXT_MAX];
};
/* Formats bytes reversibly. If they are printable UTF-8 text, only '%' is escaped, as %25.
 * Otherwise every byte is escaped as %XX, except letters, digits, '_', '.' and a '-' that is not
 * the first byte. */
const char *bytes_escape(const void *bytes, size_t len, struct key_text *text);
/* Like bytes_escape(), but a key of 16 bytes that is not text is formatted as a UUID. So that no
 * two keys look the same, a text key that looks like a UUID gets %2D for its first hyphen. */
const char *key_escape(const void *key, size_t len, struct key_text *text);

enum { UUID_SIZE = 16, UUID_TEXT_LEN = 36 };
/* Formats UUID_SIZE bytes, in order, as lower-case hex digits in groups of 8-4-4-4-12. */
const char *uuid_format(const uint8_t *bytes, struct key_text *text);
/* Parses the form of uuid_format(), in upper or lower case. Returns false for any other text. */
bool uuid_parse(const char *text, uint8_t *ret_bytes);
/* Formats a key as one shell word. Sets *ret_escaped if the word needs --escaped. */
const char *key_shell_word(const void *key, size_t len, struct key_text *text, bool *ret_escaped);
/* Formats text as one shell word, in quotes if it needs them. Every printed command must use this
 * for free text, such as a path or a purpose. A word that does not fit is cut short. */
struct key_text shell_word(const char *text);
/* Does the same for a path. One that begins with '-' gets "./", so that it is no option. */
struct key_text shell_path(const char *path);
/* Returns the "-- " that must precede a command's argument if it begins with '-', or else "". The
 * command's options must come before it. */
static inline const char *shell_dashes(const char *argument)
{
    return *argument == '-' ? "-- " : "";
}
/* Joins a command's argument and its options. If the argument begins with '-', it comes last. */
struct key_text shell_with_options(const char *argument, const char *options);
/* Reverses key_escape(). Returns the key's length, -EINVAL if a '%' lacks its two hex digits, or
 * -E2BIG if the key has more than `max` bytes. */
int key_unescape(const char *text, uint8_t *to, size_t max);

/* Writes 2 * len hex digits and a NUL to `to`. */
void hex_encode(const uint8_t *bytes, size_t len, char *to);
/* Returns false unless the text is exactly 2 * len hex digits. */
bool hex_decode(const char *text, uint8_t *to, size_t len);

#endif
