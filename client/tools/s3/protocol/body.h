/* body.h: decodes the body of a request, and verifies its length, signatures and checksums.
 *
 * Before the body is read, a handler may choose to collect it or to stream it. Otherwise it is
 * verified and discarded. Streamed bytes are not verified yet, so the handler must make nothing
 * visible before the server calls api_finish(). */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_BODY_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_BODY_H

#include "client/tools/s3/protocol/checksum.h"

struct s3_request;
struct s3_signer;

#define S3_LENGTH_UNKNOWN UINT64_MAX

/* Takes the next decoded bytes, which are borrowed. Returns false after s3_fail(). */
typedef bool (*s3_body_cb)(struct s3_request *request, const void *bytes, size_t len);

struct s3_body {
    /* The declared length after decoding. It is unknown only with Transfer-Encoding: chunked. */
    uint64_t declared_len;
    uint64_t len;         /* the decoded bytes so far */
    const uint8_t *bytes; /* the collected body, followed by a zero byte */
    /* The algorithm is that of the x-amz-checksum-* header or trailer, if there is one. Before the
     * body is read, a handler may set an algorithm if there is none. In api_finish(), the bytes are
     * the body's checksum. The checksum headers of CompleteMultipartUpload (a POST with uploadId)
     * describe the object, so they are left to the handler. */
    struct s3_checksum checksum;
    /* Likewise, the algorithm is S3_MD5 if the request has Content-MD5 or if a handler sets it. */
    struct s3_checksum md5;
    struct s3_decoder *decoder; /* private */
};

/* These two choose where the body goes. A body of more than `len_max` bytes gets EntityTooLarge, at
 * once if its length is declared. They return false after s3_fail(). */

/* Keeps the body in memory, which it reserves with s3_reserve(). */
bool s3_body_collect(struct s3_request *request, size_t len_max);
/* Passes the body to `on_bytes`, in pieces of any size. */
bool s3_body_stream(struct s3_request *request, uint64_t len_max, s3_body_cb on_bytes);

/* --- For the server --------------------------------------------------------------------------- */

/* The first three functions return false after s3_fail(). Only s3_body_fini() may follow then. */

/* Reads the headers that describe the body. `signer` has authenticated the request, and is borrowed
 * until the request ends. */
bool s3_body_begin(struct s3_request *request, struct s3_signer *signer);
/* Takes the next bytes, from which HTTP's own chunked encoding has been removed. */
bool s3_body_feed(struct s3_request *request, const void *bytes, size_t len);
/* Verifies the body after its last byte. */
bool s3_body_end(struct s3_request *request);
void s3_body_fini(struct s3_body *body);

#endif
