/* format_file_type.h: recognises the encoding of a file, and the kinds of file that an import
 * cannot read, from the first bytes. A function that "describes" a file returns text that completes
 * the sentence "the file appears to be ...". That text includes the remedy. All returned strings
 * are static. */
#ifndef KHO_CLIENT_OPS_FORMAT_FORMAT_ENCODING_H
#define KHO_CLIENT_OPS_FORMAT_FORMAT_ENCODING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct format;

/* Returns the length of the longest prefix that is valid UTF-8 and contains no NUL. */
size_t detect_utf8_prefix(const uint8_t *bytes, size_t len);

/* Chooses the sample for the functions below, given the first `len` bytes of a file. `ended` says
 * that the file has no more bytes. Returns false if more bytes are needed, and otherwise stores the
 * sample's length. A first line of plain text is enough, so that a slow pipe is not held up. The
 * result does not depend on the chunks in which the bytes arrive. */
bool detect_sample(const uint8_t *bytes, size_t len, bool ended, size_t *ret_len);

/* Describes a file that has the signature of an archive, a document or a database; else NULL. */
const char *detect_signature(const uint8_t *sample, size_t len);

/* Returns the iconv name of the encoding if the sample is UTF-16, with or without a byte order
 * mark; else NULL. */
const char *detect_utf16(const uint8_t *sample, size_t len);

/* Describes a sample that is neither UTF-16 nor text in any 8-bit encoding; else NULL. */
const char *detect_binary(const uint8_t *sample, size_t len);

/* Describes a text file whose first line shows that it is not in the format `expected`, which may
 * be NULL. Returns NULL if the line shows nothing of the kind. */
const char *detect_other_text(const struct format *expected, const uint8_t *line, size_t len);

#endif
