/* response.h: builds the response to a request. The server sends it when the handler has returned.
 * It adds Date, Content-Length and x-amz-request-id, and omits the body in response to HEAD. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_RESPONSE_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_RESPONSE_H

#include <stdbool.h>
#include <stdint.h>

#include "client/tools/s3/protocol/error.h"
#include "client/tools/s3/protocol/xml.h"

struct s3_request;

/* Lends the next bytes of a streamed body until its next call, or until the request ends. It must
 * return at least one byte; bytes beyond the declared length are ignored. If it returns false, the
 * server closes the connection, so that the client notices the short body. */
typedef bool (*s3_next_cb)(struct s3_request *request, const void **ret_bytes, size_t *ret_len);

struct s3_response_header {
    struct s3_response_header *next;
    const char *name, *value;
};

/* Only the functions below change a response. */
struct s3_response {
    unsigned status;     /* 0 until there is a response */
    enum s3_error error; /* S3_OK unless s3_fail() has been called */
    const char *message; /* of the error */
    struct s3_response_header *headers, *last_header;
    uint64_t len;
    const void *bytes;
    s3_next_cb next;
    char *document; /* the XML that `bytes` points to, or NULL */
};

/* Responds with an error, and returns false. It replaces any response and headers so far, unless
 * those are an error too. Headers may be added afterwards. */
bool s3_fail(struct s3_request *request, enum s3_error error);
/* Like s3_fail(), with a message instead of the default one. The message may quote the client's
 * input. That of a status 500 is logged, so it must not contain a key. */
bool s3_fail_with(struct s3_request *request, enum s3_error error, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Adds a header, and copies its name. Control characters in the value become spaces. */
void s3_add_header(struct s3_request *request, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The following functions return true, so that a handler can return their result. */

/* Responds without a body. */
bool s3_respond(struct s3_request *request, unsigned status);
/* Responds with bytes that stay valid until the request ends. For HEAD, they may be NULL. */
bool s3_respond_bytes(struct s3_request *request, unsigned status, const void *bytes, uint64_t len);
/* Responds with `len` bytes from `next`, which is never called for HEAD. */
bool s3_respond_stream(struct s3_request *request, unsigned status, uint64_t len, s3_next_cb next);
/* Calls xml_end(), takes over the document, and responds with it and the status 200. Returns false
 * after s3_fail() if the budget has no room for a large document. */
bool s3_respond_xml(struct s3_request *request, struct xml *xml);
/* Like s3_respond_xml(), but fails if the document is altered, because clients act on its keys. */
bool s3_respond_listing(struct s3_request *request, struct xml *xml);

#endif
