/* format_encoding.h: checks that the text of a file is UTF-8. */
#ifndef KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_ENCODING_H
#define KHO_CLIENT_TOOLS_OPS_FORMAT_FORMAT_ENCODING_H

#include <stddef.h>
#include <stdint.h>

/* Returns the length of the longest prefix that is valid UTF-8 and contains no NUL. */
size_t detect_utf8_prefix(const uint8_t *bytes, size_t len);

#endif
