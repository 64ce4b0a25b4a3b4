/* properties.c: see properties.h. */
#include "client/tools/s3/api/properties.h"

#include <errno.h>
#include <inttypes.h>
#include <strings.h>

#include <internal/base/clock.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/s3/protocol/header_text.h"

enum { EXPIRY_LATE_MAX_S = 60 }; /* as in libkho */

/* --- Metadata --------------------------------------------------------------------------------- */

/* Returns a list of encodings without aws-chunked, which only describes this request's body. */
static const char *encodings_to_store(struct s3_request *request, const char *list)
{
    static const char transient[] = "aws-chunked";
    char *kept = s3_allocate(request, strlen(list) + 1), *end = kept;
    while (*list != '\0') {
        size_t gap = strspn(list, ", \t"), len = strcspn(list + gap, ", \t");
        size_t skip = end == kept ? gap : 0;
        if (!kho_bytes_equal(list + gap, len, transient, strlen(transient)))
            end = mempcpy(end, list + skip, gap + len - skip);
        list += gap + len;
    }
    return kept;
}

bool metadata_from_headers(struct call *call, struct object_metadata *ret_metadata)
{
    struct s3_request *request = call->request;
    char bytes[OBJECT_METADATA_MAX];
    size_t len = 0;
    int status = 0;

    for (size_t i = 0; i < KHO_COUNT_OF(OBJECT_HEADERS) && status == 0; i++) {
        const char *name = OBJECT_HEADERS[i], *value = s3_header(request, name);
        if (value != NULL && strcmp(name, "content-encoding") == 0)
            value = encodings_to_store(request, value);
        if (value != NULL && value[0] != '\0')
            status = object_metadata_add(bytes, &len, name, value);
    }

    for (size_t i = 0; i < request->header_count && status == 0; i++) {
        const struct s3_field *header = &request->headers[i];
        if (object_header_is_users(header->name))
            status = object_metadata_add(bytes, &len, header->name,
                                         header_words_decode(request, header->value));
    }

    if (status == -E2BIG)
        return s3_fail_with(request, S3_METADATA_TOO_LARGE, "The metadata exceeds 8 KiB.");
    if (status != 0)
        return s3_fail_with(request, S3_INVALID_ARGUMENT, "The metadata has control characters.");
    *ret_metadata = (struct object_metadata){s3_copy(request, bytes, len), len};
    return true;
}

bool metadata_drop(struct call *call, struct object_metadata metadata)
{
    const char *name, *value;
    while (!call->api->drops_metadata && object_metadata_next(&metadata, &name, &value))
        if (object_header_is_users(name) ||
            (strcmp(name, "content-encoding") == 0 && strcasecmp(value, "identity") != 0))
            return s3_fail_with(
                call->request, S3_INVALID_REQUEST,
                "This bucket holds records, which cannot store %s. Omit it, use a collection that "
                "was created with --objects, or start the gateway with --drop-metadata.",
                name);
    return true;
}

static const char *metadata_find(struct object_metadata metadata, const char *wanted)
{
    const char *name, *value;
    while (object_metadata_next(&metadata, &name, &value))
        if (strcmp(name, wanted) == 0)
            return value;
    return strcmp(wanted, "content-type") == 0 ? "application/octet-stream" : NULL;
}

void metadata_add_header(struct call *call, struct object_metadata metadata, const char *name)
{
    char override[40];
    snprintf(override, sizeof override, "response-%s", name);
    const char *value = call_parameter(call, override);
    if (value != NULL || (value = metadata_find(metadata, name)) != NULL)
        s3_add_header(call->request, name, "%s", header_parameters_encode(call->request, value));
}

void metadata_add_headers(struct call *call, struct object_metadata metadata)
{
    const char *name, *value;
    for (size_t i = 0; i < KHO_COUNT_OF(OBJECT_HEADERS); i++)
        metadata_add_header(call, metadata, OBJECT_HEADERS[i]);

    while (object_metadata_next(&metadata, &name, &value))
        if (object_header_is_users(name))
            s3_add_header(call->request, name, "%s", header_words_encode(call->request, value));
}

/* --- Versions and expiry times ---------------------------------------------------------------- */

bool version_from_headers(struct call *call)
{
    const char *version = s3_header(call->request, IF_VERSION_HEADER);
    const char *expires = s3_header(call->request, EXPIRES_HEADER);
    uint64_t expires_s = 0;
    if (version != NULL && !version_parse(version, &call->condition.version))
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT,
                            IF_VERSION_HEADER " must be a value of x-amz-kho-version.");
    if (expires != NULL && (!s3_parse_number(expires, &expires_s) || expires_s > UINT32_MAX))
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT,
                            EXPIRES_HEADER " must be whole seconds since 1970, or 0 for never.");

    call->expires_s = (uint32_t)expires_s;
    if (expires_s == 0 || expires_s + EXPIRY_LATE_MAX_S >= wall_clock_ms() / 1000)
        return true;

    /* A time in the past would delete the record. It is allowed only if a conditional write keeps
     * the record's present time, which condition_check() verifies. */
    call->condition.expired_s = call->expires_s;
    return call_check(call, condition_is_set(&call->condition) ? 0 : -ETIME);
}

void version_add_headers(struct call *call, struct kho_version version, uint32_t expires_s)
{
    struct small_text text;
    if (version.counter == 0)
        return;
    s3_add_header(call->request, "x-amz-kho-version", "%s", version_text(version, &text));
    if (expires_s != 0)
        s3_add_header(call->request, EXPIRES_HEADER, "%" PRIu32, expires_s);
}

/* --- ETags ------------------------------------------------------------------------------------ */

void etag_add_header(struct call *call, const struct object_info *info)
{
    char etag[OBJECT_ETAG_SIZE];
    s3_add_header(call->request, "ETag", "\"%s\"", object_etag(info, etag));
}

void etag_add_element(struct xml *xml, const struct object_info *info)
{
    char etag[OBJECT_ETAG_SIZE], quoted[OBJECT_ETAG_SIZE + 2];
    snprintf(quoted, sizeof quoted, "\"%s\"", object_etag(info, etag));
    xml_text(xml, "ETag", quoted);
}

/* --- Checksums -------------------------------------------------------------------------------- */

bool checksum_requested(struct call *call, enum s3_algorithm *algorithm)
{
    const char *name = s3_header(call->request, "x-amz-checksum-algorithm");
    if (name == NULL)
        name = s3_header(call->request, "x-amz-sdk-checksum-algorithm");
    if (name != NULL && (*algorithm = s3_algorithm_find(name)) == S3_NO_CHECKSUM)
        return s3_fail_with(call->request, S3_NOT_IMPLEMENTED,
                            "The checksum must be CRC32, CRC32C, CRC64NVME, SHA1 or SHA256.");
    return true;
}

struct object_checksum checksum_store(const struct s3_checksum *checksum, bool composite)
{
    struct object_checksum stored = {.algorithm = (uint8_t)checksum->algorithm,
                                     .len = (uint8_t)s3_algorithms[checksum->algorithm].size,
                                     .composite = composite};
    memcpy(stored.bytes, checksum->bytes, stored.len);
    return stored;
}

struct s3_checksum checksum_load(const struct object_checksum *stored)
{
    struct s3_checksum checksum = {0};
    if (stored->algorithm <= S3_SHA256 && stored->len == s3_algorithms[stored->algorithm].size) {
        checksum.algorithm = stored->algorithm;
        memcpy(checksum.bytes, stored->bytes, stored->len);
    }
    return checksum;
}

const char *checksum_type(const struct object_checksum *checksum)
{
    return checksum->composite ? "COMPOSITE" : "FULL_OBJECT";
}

const char *checksum_format(const struct object_info *info, char ret_text[CHECKSUM_TEXT_SIZE])
{
    struct s3_checksum checksum = checksum_load(&info->checksum);
    size_t len = strlen(s3_checksum_format(&checksum, ret_text));
    if (info->checksum.composite)
        snprintf(ret_text + len, CHECKSUM_TEXT_SIZE - len, "-%u", (unsigned)info->parts);
    return ret_text;
}

void checksum_add_headers(struct call *call, const struct object_info *info, const char *type)
{
    char text[CHECKSUM_TEXT_SIZE];
    enum s3_algorithm algorithm = checksum_load(&info->checksum).algorithm;
    if (algorithm == S3_NO_CHECKSUM)
        return;
    s3_add_header(call->request, s3_algorithms[algorithm].header, "%s",
                  checksum_format(info, text));
    if (type != NULL)
        s3_add_header(call->request, "x-amz-checksum-type", "%s", type);
}

void checksum_add_elements(struct xml *xml, const struct object_info *info, const char *type)
{
    char text[CHECKSUM_TEXT_SIZE];
    enum s3_algorithm algorithm = checksum_load(&info->checksum).algorithm;
    if (algorithm == S3_NO_CHECKSUM)
        return;
    xml_text(xml, s3_algorithms[algorithm].element, checksum_format(info, text));
    xml_text(xml, "ChecksumType", type);
}
