/* s3_examples.h: the example requests of the Amazon S3 API Reference ("Authenticating Requests"),
 * with their published signatures, and a parser for requests in that form. */
#ifndef KHO_TESTS_LIB_CLIENT_S3_EXAMPLES_H
#define KHO_TESTS_LIB_CLIENT_S3_EXAMPLES_H

#include <string.h>

#include "client/tools/s3/protocol/signature.h"

#define EXAMPLE_NAME   "AKIAIOSFODNN7EXAMPLE"
#define EXAMPLE_SECRET "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
#define EXAMPLE_DOMAIN "s3.amazonaws.com"
enum { EXAMPLE_TIME_S = 1369353600, EXAMPLE_VERSION2_EXPIRES_S = 1175139620 };

/* clang-format off */
#define EXAMPLE_HOST "Host:examplebucket." EXAMPLE_DOMAIN "\n"
#define EXAMPLE_EMPTY "x-amz-content-sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855\n"
#define EXAMPLE_SIGNED(headers, signature) \
    "x-amz-date:20130524T000000Z\n" \
    "Authorization:AWS4-HMAC-SHA256 Credential=" EXAMPLE_NAME "/20130524/us-east-1/s3/aws4_request," \
    "SignedHeaders=" headers ",Signature=" signature "\n"

#define EXAMPLE_GET \
    "GET /test.txt\n" EXAMPLE_HOST "Range:bytes=0-9\n" EXAMPLE_EMPTY \
    EXAMPLE_SIGNED("host;range;x-amz-content-sha256;x-amz-date", \
                   "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41")
#define EXAMPLE_PUT \
    "PUT /test$file.text\n" EXAMPLE_HOST "Date:Fri, 24 May 2013 00:00:00 GMT\nContent-Length:21\n" \
    "x-amz-storage-class:REDUCED_REDUNDANCY\n" \
    "x-amz-content-sha256:44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072\n" \
    EXAMPLE_SIGNED("date;host;x-amz-content-sha256;x-amz-date;x-amz-storage-class", \
                   "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd")
#define EXAMPLE_LIFECYCLE \
    "GET /?lifecycle\n" EXAMPLE_HOST EXAMPLE_EMPTY \
    EXAMPLE_SIGNED("host;x-amz-content-sha256;x-amz-date", \
                   "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543")
#define EXAMPLE_LIST \
    "GET /?prefix=J&max-keys=2\n" EXAMPLE_HOST EXAMPLE_EMPTY \
    EXAMPLE_SIGNED("host;x-amz-content-sha256;x-amz-date", \
                   "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7")
#define EXAMPLE_PRESIGNED \
    "GET /test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=" EXAMPLE_NAME \
    "%2F20130524%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400" \
    "&X-Amz-SignedHeaders=host" \
    "&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404\n" EXAMPLE_HOST
#define EXAMPLE_VERSION2 \
    "GET /photos/puppy.jpg?AWSAccessKeyId=" EXAMPLE_NAME \
    "&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D&Expires=1175139620\nHost:johnsmith." EXAMPLE_DOMAIN "\n"

/* The body of both uploads is 65 KiB of 'a', in chunks of 64 KiB and 1 KiB. */
#define EXAMPLE_UPLOAD \
    "PUT /examplebucket/chunkObject.txt\nHost:" EXAMPLE_DOMAIN "\nContent-Encoding:aws-chunked\n" \
    "x-amz-storage-class:REDUCED_REDUNDANCY\nx-amz-decoded-content-length:66560\n"
#define EXAMPLE_CHUNKED \
    EXAMPLE_UPLOAD "Content-Length:66824\nx-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD\n" \
    EXAMPLE_SIGNED("content-encoding;content-length;host;x-amz-content-sha256;x-amz-date;" \
                   "x-amz-decoded-content-length;x-amz-storage-class", \
                   "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9")
#define EXAMPLE_TRAILER \
    EXAMPLE_UPLOAD "x-amz-trailer:x-amz-checksum-crc32c\n" \
    "x-amz-content-sha256:STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER\n" \
    EXAMPLE_SIGNED("content-encoding;host;x-amz-content-sha256;x-amz-date;" \
                   "x-amz-decoded-content-length;x-amz-storage-class;x-amz-trailer", \
                   "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e")
/* clang-format on */

static inline bool example_find_credential(const char *name, struct s3_credential *ret_credential,
                                           void *arg)
{
    (void)arg;
    *ret_credential = (struct s3_credential){.secret = EXAMPLE_SECRET};
    return strcmp(name, EXAMPLE_NAME) == 0;
}

/* Builds a zeroed request from a line "METHOD TARGET" and lines "NAME:VALUE". */
static inline bool example_parse(struct s3_request *request, const void *text, size_t len)
{
    char *rest = memcpy(s3_allocate(request, len + 1), text, len);
    char *target = strsep(&rest, "\n"), *method = strsep(&target, " ");
    for (char *value; (value = strsep(&rest, "\n")) != NULL;) {
        const char *name = strsep(&value, ":");
        if (value != NULL && !s3_request_add_header(request, name, value, false))
            return false;
    }
    return s3_request_parse(request, method, target != NULL ? target : "", EXAMPLE_DOMAIN);
}

#endif
