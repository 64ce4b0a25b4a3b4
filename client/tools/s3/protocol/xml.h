/* xml.h: writes the XML document of a response into memory.
 *
 * No function fails, because the program aborts if memory runs out. The caller bounds the size of
 * a document. Names of elements are static strings, and are not escaped. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_XML_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_XML_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define XML_DECLARATION "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"
enum { XML_DEPTH_MAX = 6 };

struct xml {
    char *text; /* not terminated; whoever sends the document frees it with free() */
    size_t len, capacity;
    const char *open[XML_DEPTH_MAX]; /* the names of the open elements */
    unsigned depth;
    bool is_altered; /* a character that XML cannot hold was replaced */
};

/* Returns true if the bytes are valid UTF-8, which may include control characters. */
bool xml_is_utf8(const void *bytes, size_t len);

/* Begins a document, and opens its root element. The root has S3's namespace, unless it is "Error",
 * for which clients expect none. */
void xml_begin(struct xml *xml, const char *root);
/* Closes all open elements. The document is then complete. */
void xml_end(struct xml *xml);

/* Opens an element that contains other elements. xml_close() closes the innermost one. */
void xml_open(struct xml *xml, const char *name);
void xml_close(struct xml *xml);

/* Appends complete elements as they are. */
void xml_markup(struct xml *xml, const char *markup);

/* Each of the functions below appends one element with a value. */

/* `text` is UTF-8, and NULL appends nothing. Markup, tabs and line breaks are escaped. XML 1.0 has
 * no form for the other characters below U+0020, nor for U+FFFE and U+FFFF. They become U+FFFD. */
void xml_text(struct xml *xml, const char *name, const char *text);
/* Like xml_text(). If `url_encoded` is set, as by the parameter encoding-type=url, it writes all
 * bytes as %XX, except '/' and the unreserved characters of RFC 3986. */
void xml_key(struct xml *xml, const char *name, const void *key, size_t len, bool url_encoded);
void xml_number(struct xml *xml, const char *name, uint64_t number);
void xml_bool(struct xml *xml, const char *name, bool value);
/* Writes milliseconds since 1970 as "2026-01-31T12:00:00.000Z". The fraction is always 0, so that
 * the time equals that in the header Last-Modified. */
void xml_time(struct xml *xml, const char *name, uint64_t at_ms);
/* Appends an element such as "Owner" with the ID and the DisplayName "kho". A gateway is one
 * service, so all buckets and objects have the same owner. */
void xml_owner(struct xml *xml, const char *name);

#endif
