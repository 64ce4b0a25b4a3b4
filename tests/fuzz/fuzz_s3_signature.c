/* fuzz_s3_signature.c: checks the parsers of the header Authorization and of presigned URLs. The
 * seeds are correctly signed, and the fuzzer cannot sign. So every request that is accepted must
 * have the method, the bucket, the key, the parameters and the x-amz-* headers of a seed.
 *
 * Input: a line "METHOD TARGET", and lines "NAME:VALUE". */
#include "tests/fuzz/lib/fuzz.h"

#include <stdio.h>

#include "tests/lib/client/s3_examples.h"

static const char *const seeds[] = {EXAMPLE_GET,       EXAMPLE_PUT,     EXAMPLE_LIFECYCLE,
                                    EXAMPLE_LIST,      EXAMPLE_CHUNKED, EXAMPLE_TRAILER,
                                    EXAMPLE_PRESIGNED, EXAMPLE_VERSION2};

static bool authenticate(struct s3_request *request, const void *text, size_t len)
{
    struct s3_signer signer = {.find_credential = example_find_credential};
    bool good =
        example_parse(request, text, len) &&
        s3_authenticate(request, &signer,
                        s3_parameter(request, "Expires") != NULL ? EXAMPLE_VERSION2_EXPIRES_S - 1
                                                                 : EXAMPLE_TIME_S);
    KHO_ASSERT(good == (request->response.error == S3_OK));
    return good;
}

/* Returns true if `seed` has each x-amz-* header of `request`, but for that of the payload's hash,
 * which a presigned URL may repeat. */
static bool has_headers(const struct s3_request *seed, const struct s3_request *request)
{
    for (size_t i = 0; i < request->header_count; i++) {
        const struct s3_field *header = &request->headers[i];
        const char *value = s3_header(seed, header->name);
        if (strncmp(header->name, "x-amz-", 6) == 0 &&
            strcmp(value != NULL ? value : "UNSIGNED-PAYLOAD", header->value) != 0)
            return false;
    }
    return true;
}

static bool means_the_same(const struct s3_request *seed, const struct s3_request *request)
{
    bool same = seed->method == request->method && request->bucket != NULL &&
                strcmp(seed->bucket, request->bucket) == 0 &&
                kho_bytes_equal(seed->key, seed->key_len, request->key, request->key_len) &&
                seed->parameter_count == request->parameter_count;
    for (size_t i = 0; same && i < seed->parameter_count; i++) {
        const struct s3_field *a = &seed->parameters[i], *b = &request->parameters[i];
        same = strcmp(a->name, b->name) == 0 &&
               kho_bytes_equal(a->value, a->value_len, b->value, b->value_len);
    }
    return same && has_headers(seed, request);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static struct s3_request request, seed;
    bool is_forged = authenticate(&request, bytes, len);
    for (size_t i = 0; is_forged && i < KHO_COUNT_OF(seeds); i++) {
        KHO_ASSERT(authenticate(&seed, seeds[i], strlen(seeds[i])));
        is_forged = !means_the_same(&seed, &request);
        s3_request_fini(&seed);
    }
    KHO_ASSERT(!is_forged);
    s3_request_fini(&request);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    return n < KHO_COUNT_OF(seeds) ? (size_t)snprintf((char *)to, max, "%s", seeds[n]) : 0;
}
