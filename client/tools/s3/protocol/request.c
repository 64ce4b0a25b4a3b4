/* request.c: see request.h. It parses the target of a request, and owns the request's memory.
 *
 * The path and the query are decoded once. Handlers and a Version 4 signature both use the decoded
 * form, so two targets with the same signature mean the same. Paths are never normalised: "a//b"
 * and "a/../b" are ordinary keys. Nothing here is authenticated yet, so the memory is bounded by a
 * small multiple of the request's size. */
#include "client/tools/s3/protocol/request.h"

#include <ctype.h>
#include <strings.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/s3/protocol/budget.h"

/* A listing may name three keys of 1,024 bytes, each byte of which is escaped. */
enum { TARGET_LEN_MAX = 12 << 10 };

struct s3_allocation {
    struct s3_allocation *next;
    max_align_t bytes[];
};

void *s3_allocate(struct s3_request *request, size_t size)
{
    /* glibc's calloc() bypasses the thread's cache, and takes a lock that all threads share. */
    struct s3_allocation *allocation = abort_if_null(malloc(sizeof *allocation + size));
    allocation->next = request->allocations;
    request->allocations = allocation;
    return memset(allocation->bytes, 0, size);
}

char *s3_copy(struct s3_request *request, const void *bytes, size_t len)
{
    return memcpy(s3_allocate(request, len + 1), bytes, len);
}

/* Returns the index of the field with this name, or `count`. */
static size_t find(const struct s3_field *fields, size_t count, const char *name)
{
    size_t i = 0;
    while (i < count && strcmp(fields[i].name, name) != 0)
        i++;
    return i;
}

const char *s3_header(const struct s3_request *request, const char *name)
{
    size_t i = find(request->headers, request->header_count, name);
    return i < request->header_count ? request->headers[i].value : NULL;
}

const struct s3_field *s3_parameter(const struct s3_request *request, const char *name)
{
    size_t i = find(request->parameters, request->parameter_count, name);
    return i < request->parameter_count ? &request->parameters[i] : NULL;
}

const char *s3_parameter_or(const struct s3_request *request, const char *name,
                            const char *otherwise)
{
    const struct s3_field *field = s3_parameter(request, name);
    return field != NULL ? field->value : otherwise;
}

bool s3_parse_number(const char *text, uint64_t *ret_number)
{
    size_t len = strspn(text, "0123456789");
    if (len == 0 || len > 18 || text[len] != '\0')
        return false;
    *ret_number = strtoull(text, NULL, 10);
    return true;
}

/* --- Headers ---------------------------------------------------------------------------------- */

/* Follows RFC 9110. A line break or a colon in the wrong place would make a signature ambiguous. */
static bool header_is_valid(const char *name, const char *value)
{
    for (const char *at = name; *at != '\0'; at++)
        if (!isalnum((uint8_t)*at) && strchr("-_.!#$%&'*+^`|~", *at) == NULL)
            return false;
    return name[0] != '\0' && strpbrk(value, "\r\n") == NULL;
}

/* Each header is one allocation, in which the value follows the name. */
bool s3_request_add_header(struct s3_request *request, const char *name, const char *value,
                           bool replaces)
{
    if (!header_is_valid(name, value))
        return s3_fail_with(request, S3_INVALID_ARGUMENT, "The header '%s' is malformed.", name);

    /* In HTTP, trailing blanks are not part of a value. `i` becomes the index of the header with
     * this name, or of a new one. */
    size_t name_size = strlen(name) + 1, len = strlen(value), i = 0;
    while (len > 0 && isblank((uint8_t)value[len - 1]))
        len--;
    while (i < request->header_count && strcasecmp(request->headers[i].name, name) != 0)
        i++;
    if (i == S3_HEADERS_MAX)
        return s3_fail(request, S3_REQUEST_HEADER_SECTION_TOO_LARGE);

    /* In HTTP, a repeated header means the same as one whose values are joined by commas. */
    struct s3_field *header = &request->headers[i];
    size_t kept = i < request->header_count && !replaces ? header->value_len + 1 : 0;
    char *text = abort_if_null(realloc((char *)header->name, name_size + kept + len + 1));
    for (size_t k = 0; k < name_size; k++)
        text[k] = (char)tolower((uint8_t)name[k]);
    if (kept > 0)
        text[name_size + kept - 1] = ',';
    *(char *)mempcpy(text + name_size + kept, value, len) = '\0';

    *header = (struct s3_field){text, text + name_size, kept + len};
    request->header_count = kho_max(request->header_count, i + 1);
    return true;
}

/* --- The target ------------------------------------------------------------------------------- */

bool s3_unescape(char *text, bool plus_is_space, size_t *ret_len)
{
    uint8_t *to = (uint8_t *)text;
    for (const char *from = text; *from != '\0'; from++, to++) {
        if (*from != '%') {
            *to = (uint8_t)(*from == '+' && plus_is_space ? ' ' : *from);
            continue;
        }
        if (from[1] == '\0' || !hex_decode((const char[]){from[1], from[2], '\0'}, to, 1))
            return false;
        from += 2;
    }
    *to = '\0';
    *ret_len = (size_t)(to - (uint8_t *)text);
    return true;
}

int s3_field_compare(const void *a, const void *b)
{
    return strcmp(((const struct s3_field *)a)->name, ((const struct s3_field *)b)->name);
}

static bool parse_query(struct s3_request *request, char *query)
{
    for (char *value; (value = strsep(&query, "&")) != NULL;) {
        size_t name_len, value_len = 0;
        if (*value == '\0')
            continue;
        char *name = strsep(&value, "=");

        /* Names are compared as C strings, so an escaped zero byte would hide the rest of one. */
        if (!s3_unescape(name, true, &name_len) || name_len != strlen(name) ||
            (value != NULL && !s3_unescape(value, true, &value_len)))
            return s3_fail(request, S3_INVALID_URI);

        if (s3_parameter(request, name) != NULL)
            return s3_fail_with(request, S3_INVALID_ARGUMENT, "The parameter '%s' occurs twice.",
                                name);
        if (request->parameter_count == S3_PARAMETERS_MAX)
            return s3_fail(request, S3_REQUEST_HEADER_SECTION_TOO_LARGE);
        request->parameters[request->parameter_count++] =
            (struct s3_field){name, value != NULL ? value : "", value_len};
    }

    /* A signature covers the parameters in sorted order. */
    qsort(request->parameters, request->parameter_count, sizeof(struct s3_field), s3_field_compare);
    return true;
}

/* Returns the length of BUCKET if `host` is BUCKET.DOMAIN, with or without a port, or else 0. */
static size_t bucket_in_host(const char *host, const char *domain)
{
    if (host == NULL || domain == NULL)
        return 0;
    size_t host_len = strcspn(host, ":/"), domain_len = strlen(domain);
    if (host_len <= domain_len)
        return 0;
    size_t len = host_len - domain_len - 1;
    return host[len] == '.' && strncasecmp(host + len + 1, domain, domain_len) == 0 ? len : 0;
}

/* Finds the bucket, which is in the host name or begins the path, and the key. Both may be
 * absent. */
static bool split_path(struct s3_request *request, const char *domain)
{
    const char *bucket = s3_header(request, "host");
    const char *key = request->path + 1, *end = request->path + request->path_len;
    size_t bucket_len = bucket_in_host(bucket, domain);
    request->is_virtual_host = bucket_len > 0;

    if (!request->is_virtual_host) {
        if (key == end)
            return true;
        bucket = key;
        bucket_len = strcspn(bucket, "/");
        key += bucket_len;

        /* If the bucket's name ends with neither a slash nor the path, it contains a zero byte. */
        if (bucket_len == 0 || (key < end && *key++ != '/'))
            return s3_fail(request, S3_INVALID_URI);
    }

    request->bucket = s3_copy(request, bucket, bucket_len);
    request->key = key < end ? key : NULL;
    request->key_len = (size_t)(end - key);
    return true;
}

const char *const s3_methods[] = {"GET", "HEAD", "PUT", "POST", "DELETE", "OPTIONS"};

bool s3_request_parse(struct s3_request *request, const char *method, const char *target,
                      const char *domain)
{
    size_t len = strlen(target), path_len = strcspn(target, "?"), i = 0;
    while (i < KHO_COUNT_OF(s3_methods) && strcmp(method, s3_methods[i]) != 0)
        i++;
    if (i == KHO_COUNT_OF(s3_methods))
        return s3_fail(request, S3_METHOD_NOT_ALLOWED);
    request->method = (enum s3_method)i;

    if (len > TARGET_LEN_MAX)
        return s3_fail_with(request, S3_INVALID_URI, "The path and the query exceed 12 KiB.");
    request->raw_path = s3_copy(request, target, path_len);
    char *query = s3_copy(request, target, len), *path = strsep(&query, "?");
    request->path = path;
    if (path[0] != '/' || !s3_unescape(path, false, &request->path_len))
        return s3_fail(request, S3_INVALID_URI);

    return parse_query(request, query) && split_path(request, domain);
}

void s3_request_fini(struct s3_request *request)
{
    if (request->release != NULL)
        request->release(request);
    s3_body_fini(&request->body);
    free(request->response.document);
    for (size_t i = 0; i < request->header_count; i++)
        free((char *)request->headers[i].name);
    for (struct s3_allocation *next, *at = request->allocations; at != NULL; at = next) {
        next = at->next;
        free(at);
    }
    s3_unreserve(request, request->reserved);
    memset(request, 0, sizeof *request);
}
