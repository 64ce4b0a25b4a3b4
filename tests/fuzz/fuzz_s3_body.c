/* fuzz_s3_body.c: checks the decoder of S3 bodies, with aws-chunked, trailers and checksums. The
 * result must not depend on how the bytes arrive, and an accepted body must have its declared
 * length.
 *
 * Input: the size of the pieces (1 byte), the request as for fuzz_s3_target.c, an empty line, and
 * the body. The signer has a fixed state, for which the signatures of the seeds are right. */
#include "tests/fuzz/lib/fuzz.h"

#include <stdio.h>

#include "tests/lib/client/s3_examples.h"

static void decode(struct s3_request *request, const uint8_t *bytes, size_t len, size_t step)
{
    struct s3_signer signer = {.scope = "scope", .time = "time", .previous = "seed"};
    const uint8_t *end = bytes + len, *at = memmem(bytes, len, "\n\n", 2);
    bool good = example_parse(request, bytes, at != NULL ? (size_t)(at - bytes) : len) &&
                s3_body_begin(request, &signer) && s3_body_collect(request, 256);
    for (at = at != NULL ? at + 2 : end; good && at < end;) {
        size_t piece_len = kho_min(step, (size_t)(end - at));
        uint8_t *piece = fuzz_copy(at, piece_len);
        good = s3_body_feed(request, piece, piece_len);
        free(piece);
        at += piece_len;
    }
    good = good && s3_body_end(request);
    const struct s3_body *body = &request->body;
    KHO_ASSERT(good == (request->response.error == S3_OK));
    KHO_ASSERT(!good || body->len == body->declared_len || body->declared_len == S3_LENGTH_UNKNOWN);
    KHO_ASSERT(!good || (body->len <= 256 && body->bytes[body->len] == '\0'));
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static struct s3_request whole, pieces;
    if (len == 0)
        return 0;
    decode(&whole, bytes + 1, len - 1, len);
    decode(&pieces, bytes + 1, len - 1, bytes[0] + 1u);
    KHO_ASSERT(whole.response.error == pieces.response.error);
    KHO_ASSERT(
        whole.response.error != S3_OK ||
        (kho_bytes_equal(whole.body.bytes, whole.body.len, pieces.body.bytes, pieces.body.len) &&
         s3_checksum_equal(&whole.body.checksum, &pieces.body.checksum)));
    s3_request_fini(&whole);
    s3_request_fini(&pieces);
    return 0;
}

#define STREAMING "\2PUT /b/k\nx-amz-content-sha256:STREAMING-"
#define SIGNED_CHUNKS                                                                              \
    "x-amz-decoded-content-length:9\n\n"                                                           \
    "9;chunk-signature=292730122c01e65baa09718989627926e5b8ecf8819b50f3b2d683896b193088\r\n"       \
    "123456789\r\n"                                                                                \
    "0;chunk-signature=681271359702469efd9149675c92f647ef547f353b9aabefe0029c145de017b3\r\n"

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "\1PUT /b/k\ncontent-length:9\ncontent-md5:JfnnlDI7RTiF9RgfG2JNCw==\n"
        "x-amz-checksum-crc64nvme:rosUhgp5mIg=\nx-amz-content-sha256:"
        "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225\n\n123456789",
        STREAMING "UNSIGNED-PAYLOAD-TRAILER\ntransfer-encoding:chunked\n"
                  "x-amz-trailer:x-amz-checksum-crc32\n\n"
                  "4\r\n1234\r\n5\r\n56789\r\n0\r\nx-amz-checksum-crc32:y/Q5Jg==\r\n\r\n",
        STREAMING "AWS4-HMAC-SHA256-PAYLOAD\n" SIGNED_CHUNKS "\r\n",
        STREAMING
        "AWS4-HMAC-SHA256-PAYLOAD-TRAILER\nx-amz-trailer:x-amz-checksum-crc32c\n" SIGNED_CHUNKS
        "x-amz-checksum-crc32c:4waSgw==\n\r\nx-amz-trailer-signature:"
        "5c9c47c60b565e6ef692df48d9b6b7c7f265ca998e818a7982ee967ca73bfcdc\r\n\r\n",
    };
    static struct s3_request request;
    if (n >= KHO_COUNT_OF(seeds))
        return 0;
    size_t len = (size_t)snprintf((char *)to, max, "%s", seeds[n]);
    decode(&request, to + 1, len - 1, len);
    KHO_ASSERT(request.response.error == S3_OK);
    s3_request_fini(&request);
    return len;
}
