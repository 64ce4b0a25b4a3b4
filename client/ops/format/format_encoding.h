/* format_encoding.h: detects the character encoding of a file from its first bytes. */
#ifndef KHO_CLIENT_OPS_FORMAT_FORMAT_ENCODING_H
#define KHO_CLIENT_OPS_FORMAT_FORMAT_ENCODING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Returns the length of the longest prefix that is valid UTF-8 and contains no NUL. */
size_t detect_utf8_prefix(const uint8_t *bytes, size_t len);

/* Chooses the sample for the functions below, given the first `len` bytes of a file. `ended` says
 * that the file has no more bytes. Returns false if more bytes are needed, and otherwise stores the
 * sample's length. A first line of plain text is enough, so that a slow pipe is not held up. The
 * result does not depend on the chunks in which the bytes arrive. */
bool detect_sample(const uint8_t *bytes, size_t len, bool ended, size_t *ret_len);

/* Returns the static iconv name of the encoding if the sample is UTF-16, with or without a byte
 * order mark; else NULL. */
const char *detect_utf16(const uint8_t *sample, size_t len);

/* Returns true if a sample, which must not be UTF-16, is binary data rather than 8-bit text. */
bool detect_binary(const uint8_t *sample, size_t len);

#endif
