/* request.h: one S3 request, from its headers to the end of its response. A request stays on one
 * thread, which may block. Every string and buffer here is valid until the request has ended. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_REQUEST_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_REQUEST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "client/tools/s3/protocol/body.h"
#include "client/tools/s3/protocol/response.h"

enum s3_method { S3_GET, S3_HEAD, S3_PUT, S3_POST, S3_DELETE, S3_OPTIONS, S3_METHOD_COUNT };

/* A header or a query parameter. A decoded value may contain zero bytes, and ends with one. */
struct s3_field {
    const char *name, *value;
    size_t value_len;
};

enum { S3_HEADERS_MAX = 128, S3_PARAMETERS_MAX = 48 };

struct s3_request {
    enum s3_method method;
    const char *bucket; /* from the path or the host, and not validated; NULL for "/" */
    const char *key;    /* decoded like a field's value, and not validated; NULL if there is none */
    size_t key_len;
    /* The decoded parameters, sorted by name. No name occurs twice. A parameter without a value has
     * the value "". Those of a presigned URL's signature have been removed. */
    struct s3_field parameters[S3_PARAMETERS_MAX];
    size_t parameter_count;
    /* The names are in lower case, and the values of a repeated header are joined by commas. The
     * x-amz-* parameters of a presigned URL have been moved here. */
    struct s3_field headers[S3_HEADERS_MAX];
    size_t header_count;
    const char *access_key;                 /* its name */
    const struct s3_credential *credential; /* as it was when the request began */
    const char *actor; /* "ACCESS_KEY", or "ACCESS_KEY: TEXT" with x-amz-kho-actor; not validated */
    /* When its signature expires, or 0 for never. The handler clears this once it has chosen what
     * to send, so that a download may outlast its URL. */
    int64_t expires_s;
    struct s3_body body;
    struct s3_response response;
    /* The handler's own state. If `release` is set, it runs exactly once when the request ends:
     * after the response has been sent, or earlier if the request fails or the connection
     * breaks. */
    void *state;
    void (*release)(struct s3_request *request);
    /* The rest is private. */
    const char *path; /* decoded, with the bucket only if the client has put it there */
    size_t path_len;
    const char *raw_path; /* as the client has sent it */
    bool is_virtual_host;
    /* What the request was authenticated with; see s3_is_authorized(). */
    const struct s3_signer *signer;
    struct s3_allocation *allocations;
    struct s3_budget *budget; /* NULL, or where the server lets it reserve memory as `caller` */
    unsigned caller;
    size_t reserved;
};

/* Returns the value of a header, or NULL. `name` is in lower case. */
const char *s3_header(const struct s3_request *request, const char *name);
/* Returns a query parameter, or NULL. */
const struct s3_field *s3_parameter(const struct s3_request *request, const char *name);
/* Returns the value of a query parameter, or `otherwise` if the request lacks it. */
const char *s3_parameter_or(const struct s3_request *request, const char *name,
                            const char *otherwise);
/* Returns false unless `text` consists of 1 to 18 decimal digits. */
bool s3_parse_number(const char *text, uint64_t *ret_number);
/* Decodes the %XX escapes of a string in place. Returns false if one is malformed. */
bool s3_unescape(char *text, bool plus_is_space, size_t *ret_len);
/* Returns `size` zeroed bytes that are freed when the request ends, after `release` has run. It
 * cannot fail. For more than a few KiB, call s3_reserve() first. */
void *s3_allocate(struct s3_request *request, size_t size);
/* Returns such an allocation with a copy of the bytes, followed by a zero byte. */
char *s3_copy(struct s3_request *request, const void *bytes, size_t len);

/* --- For the server --------------------------------------------------------------------------- */

extern const char *const s3_methods[S3_METHOD_COUNT];
/* Orders two fields by name, for qsort(). */
int s3_field_compare(const void *a, const void *b);

/* These two functions build a request that starts zeroed. They return false after s3_fail(). */

/* Adds a copy of a header. An earlier value is kept in front of it, unless `replaces` is set. */
bool s3_request_add_header(struct s3_request *request, const char *name, const char *value,
                           bool replaces);
/* Parses the method and the target ("/PATH?QUERY"), after the headers have been added. If the host
 * is BUCKET.`domain`, the whole path is the key. `domain` may be NULL. */
bool s3_request_parse(struct s3_request *request, const char *method, const char *target,
                      const char *domain);

/* Ends the request, frees all that it holds, and zeroes it. */
void s3_request_fini(struct s3_request *request);

#endif
