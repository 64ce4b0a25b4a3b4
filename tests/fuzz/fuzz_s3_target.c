/* fuzz_s3_target.c: checks the parser of an S3 request's target, query and headers. A target that
 * is accepted must mean the same after it has been written again with every byte escaped.
 *
 * Input: a line "METHOD TARGET", and lines "NAME:VALUE". */
#include "tests/fuzz/lib/fuzz.h"

#include <stdio.h>

#include "tests/lib/client/s3_examples.h"

static void write_escaped(FILE *out, char separator, const char *bytes, size_t len)
{
    fputc(separator, out);
    for (size_t i = 0; i < len; i++)
        fprintf(out, "%%%02x", (uint8_t)bytes[i]);
}

/* Returns the request in path style, for the caller to free. */
static char *write_request(const struct s3_request *request, size_t *ret_len)
{
    char *text;
    FILE *out = open_memstream(&text, ret_len);
    fprintf(out, "%s ", s3_methods[request->method]);
    write_escaped(out, '/', request->bucket, request->bucket != NULL ? strlen(request->bucket) : 0);
    if (request->key != NULL)
        write_escaped(out, '/', request->key, request->key_len);
    for (size_t i = 0; i < request->parameter_count; i++) {
        const struct s3_field *field = &request->parameters[i];
        KHO_ASSERT(field->value[field->value_len] == '\0');
        KHO_ASSERT(i == 0 || s3_field_compare(field - 1, field) < 0);
        write_escaped(out, i == 0 ? '?' : '&', field->name, strlen(field->name));
        write_escaped(out, '=', field->value, field->value_len);
    }
    fclose(out);
    return text;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    static struct s3_request request, again;
    size_t first_len, second_len;
    bool good = example_parse(&request, bytes, kho_min(len, 2048));
    KHO_ASSERT(good == (request.response.error == S3_OK));
    if (good) {
        KHO_ASSERT(request.key == NULL || (request.bucket != NULL && request.key_len > 0));
        char *first = write_request(&request, &first_len);
        KHO_ASSERT(example_parse(&again, first, first_len));
        char *second = write_request(&again, &second_len);
        KHO_ASSERT(strcmp(first, second) == 0 && again.key_len == request.key_len);
        free(first);
        free(second);
    }
    s3_request_fini(&request);
    s3_request_fini(&again);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    static const char *const seeds[] = {
        "GET /",
        "PUT /bucket/H%C3%A0%20N%E1%BB%99i/a+b//../%00?partNumber=1&uploadId=ab%2Fc\nA:1\na: 2 ",
        "GET /?list-type=2&prefix=a+b&delimiter=%2F&&fetch-owner\n" EXAMPLE_HOST,
        "DELETE /key\nHost:a.b." EXAMPLE_DOMAIN ":7790",
    };
    return n < KHO_COUNT_OF(seeds) ? (size_t)snprintf((char *)to, max, "%s", seeds[n]) : 0;
}
