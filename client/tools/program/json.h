/* json.h: JSON strings from bytes that may not be valid UTF-8. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JSON_H
#define KHO_CLIENT_TOOLS_PROGRAM_JSON_H

#include <stddef.h>

#include <jansson.h>

/* Returns a JSON string. Bytes that are not valid UTF-8 are escaped as by bytes_escape(). */
json_t *text_json(const void *bytes, size_t len);
/* Returns a message for people as a JSON string. Only the bytes that are not valid UTF-8 are
 * escaped, as %XX, so that the rest stays readable. */
json_t *message_json(const char *message);

#endif
