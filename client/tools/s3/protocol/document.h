/* document.h: parses the XML document of a request, with expat.
 *
 * The documents that the gateway accepts have one shape. The root contains *items*, and an item
 * contains either text or *fields*, which contain text:
 *
 *     <Delete> <Quiet>true</Quiet> <Object> <Key>a</Key> </Object> </Delete>
 *
 * Attributes and namespaces are ignored. A DTD is refused, so no entity can be defined. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_DOCUMENT_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_DOCUMENT_H

#include <stdbool.h>
#include <stddef.h>

enum {
    DOCUMENT_SIZE_MAX = 4 << 20, /* enough for 10,000 parts with their checksums */
    DOCUMENT_TEXT_MAX = 2048     /* the most bytes of text in an element */
};

/* Runs at the end of each field, and then at the end of its item, with NULL as `field`. `text` is
 * UTF-8, and is valid during the call. Returns false to refuse the document. */
typedef bool (*document_cb)(const char *item, const char *field, const char *text, void *arg);

/* Parses a document whose root must have the name `root`. It uses at most 1 MiB of memory. Returns
 * false if the document is malformed, has another shape, or was refused by `cb`. */
bool document_parse(const char *bytes, size_t len, const char *root, document_cb cb, void *arg);
/* Like document_parse(), but fields may contain further fields. */
bool document_parse_nested(const char *bytes, size_t len, const char *root, document_cb cb,
                           void *arg);

#endif
