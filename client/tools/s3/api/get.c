/* get.c: the operations that read one object or record.
 *
 * A download fetches its first chunk before it responds, so that most failures get an error. After
 * a later failure, the connection is closed before the declared length. */
#include "client/tools/s3/api/operations.h"

#include <inttypes.h>

#include <internal/program/logger.h>

#include "client/tools/s3/api/properties.h"
#include "client/tools/s3/api/record.h"
#include "client/tools/s3/api/transfer.h"

/* Returns the number of parts, which is 0 unless the object is from a multipart upload. */
static unsigned parts_count(const struct object_head *head)
{
    return head->run_count > 0 ? head->info.parts : 0;
}

static void validators_add(struct call *call)
{
    char date[HTTP_DATE_SIZE];
    const struct object_info *info = &call->source.head.info;
    etag_add_header(call, info);
    version_add_headers(call, call->source.version, call->source.expires_s);
    s3_add_header(call->request, "Last-Modified", "%s", http_date_format(info->time_ms, date));
}

/* Reads the request's object. Also returns false if it has responded with 304 Not Modified. */
static bool open_if_modified(struct call *call, bool with_data)
{
    if (!record_open(call, &call->bucket, call->name, with_data))
        return false;
    enum condition_result result = condition_evaluate(&call->condition, &call->source.head.info);
    if (result == CONDITION_FALSE)
        return s3_fail(call->request, S3_PRECONDITION_FAILED);
    validators_add(call);

    /* A cache replaces its stored headers by those of a 304. That must therefore repeat the headers
     * on caching, and any Content-Length must be the object's (RFC 9110, 15.4.5 and 8.6). */
    if (result == CONDITION_UNMODIFIED) {
        metadata_add_header(call, call->source.head.metadata, "cache-control");
        metadata_add_header(call, call->source.head.metadata, "expires");
        s3_respond_bytes(call->request, 304, NULL, call->source.head.info.size);
    }
    return result == CONDITION_TRUE;
}

/* Returns the checksums of the source's parts, or NULL after an error. */
static const struct object_checksum *part_checksums(struct call *call)
{
    struct object_checksum *checksums =
        call_allocate(call, call->source.head.info.parts * sizeof *checksums);
    if (checksums == NULL ||
        !call_check(call, object_part_checksums(&call->bucket.store, &call->source, checksums)))
        return NULL;
    return checksums;
}

static bool wants_checksum(const struct call *call)
{
    const char *mode = s3_header(call->request, "x-amz-checksum-mode");
    return mode != NULL && strcasecmp(mode, "ENABLED") == 0;
}

/* Narrows `range` to the part that the parameter partNumber names, and adds the part's headers. */
static bool select_part(struct call *call, struct range *range)
{
    const struct object_head *head = &call->source.head;
    unsigned number = 0, count = parts_count(head);

    /* call_number() lowers a larger number to the limit, which therefore must not be a valid
     * part. */
    if (!call_number(call, "partNumber", UINT16_MAX, &number))
        return false;
    if (s3_header(call->request, "range") != NULL)
        return s3_fail_with(call->request, S3_INVALID_REQUEST, "Use either Range or partNumber.");
    if (number < 1 || number > kho_max(count, 1))
        return s3_fail_with(call->request, S3_INVALID_PART, "The object has no such part.");

    /* An object that was not uploaded in parts is its own part 1. */
    if (count == 0)
        return true;
    for (unsigned i = 0; i + 1 < number; i++)
        range->offset += object_head_run(head, i).size;
    range->len = object_head_run(head, number - 1).size;
    s3_add_header(call->request, "x-amz-mp-parts-count", "%u", count);

    if (!wants_checksum(call))
        return true;
    const struct object_checksum *checksums = part_checksums(call);
    if (checksums != NULL)
        checksum_add_headers(call, &(struct object_info){.checksum = checksums[number - 1]},
                             checksum_type(&head->info.checksum));
    return checksums != NULL;
}

/* Chooses the bytes to send. *ret_partial is set if the request has selected them. */
static bool select_range(struct call *call, struct range *ret_range, bool *ret_partial)
{
    const struct object_info *info = &call->source.head.info;
    const char *text = s3_header(call->request, "range");
    *ret_range = (struct range){0, info->size};
    *ret_partial = call_parameter(call, "partNumber") != NULL;
    if (*ret_partial)
        return select_part(call, ret_range);

    /* HTTP says to ignore a range that is malformed, or that was meant for an earlier object. */
    if (text != NULL && condition_allows_range(s3_header(call->request, "if-range"), info)) {
        enum range_result result = range_parse(text, info->size, false, ret_range);
        *ret_partial = result == RANGE_VALID;
        if (result == RANGE_UNSATISFIABLE) {
            s3_fail(call->request, S3_INVALID_RANGE);
            s3_add_header(call->request, "Content-Range", "bytes */%" PRIu64, info->size);
            return false;
        }
    }

    /* The checksum covers the whole object, so a client could not verify a range with it. */
    if (!*ret_partial && wants_checksum(call))
        checksum_add_headers(call, info, checksum_type(&info->checksum));
    return true;
}

static bool on_next(struct s3_request *request, const void **ret_bytes, size_t *ret_len)
{
    struct call *call = request->state;
    int len = call->fetched_len > 0 ? (int)call->fetched_len : transfer_read(call, &call->fetched);
    if (len < 0)
        logger_write(LEVEL_WARNING, "a download from bucket %s was cut short: %s",
                     call->bucket.name, kho_strerror(len));
    call->fetched_len = 0;
    *ret_bytes = call->fetched;
    *ret_len = (size_t)len;
    return len > 0;
}

static bool respond_chunks(struct call *call, unsigned status, struct range range)
{
    /* Whole chunks are read, also for the ends of the range. */
    uint64_t read_len =
        kho_min(call->source.head.info.size,
                kho_round_up(range.offset % OBJECT_CHUNK_SIZE + range.len, OBJECT_CHUNK_SIZE));
    if (!transfer_reserve(call, &call->bucket, read_len))
        return false;

    /* The first piece is read before the response begins, so that its error can still set the
     * status. */
    object_reader_init(&call->reader, &call->bucket.store, &call->source, range.offset, range.len);
    int len = transfer_read(call, &call->fetched);
    if (!call_check(call, len))
        return false;
    call->fetched_len = (size_t)len;

    if (call->fetched_len == range.len)
        return s3_respond_bytes(call->request, status, call->fetched, range.len);
    return s3_respond_stream(call->request, status, range.len, on_next);
}

bool get_object(struct call *call)
{
    struct s3_request *request = call->request;
    const struct object_head *head = &call->source.head;
    struct range range;
    bool partial;
    if (!open_if_modified(call, request->method == S3_GET) || !select_range(call, &range, &partial))
        return false;

    metadata_add_headers(call, head->metadata);
    s3_add_header(request, "Accept-Ranges", "bytes");

    /* Content-Range cannot describe an empty part. */
    unsigned status = partial && range.len > 0 ? 206 : 200;
    if (status == 206)
        s3_add_header(request, "Content-Range", "bytes %" PRIu64 "-%" PRIu64 "/%" PRIu64,
                      range.offset, range.offset + range.len - 1, head->info.size);

    if (request->method == S3_HEAD || range.len == 0)
        return s3_respond_bytes(request, status, NULL, range.len);

    /* Without chunks, the data has arrived with the head. */
    if (head->run_count == 0)
        return s3_respond_bytes(request, status, head->body + range.offset, range.len);
    return respond_chunks(call, status, range);
}

static void parts_add_page(struct xml *xml, const struct object_head *head,
                           const struct object_checksum *checksums, unsigned after, unsigned max)
{
    unsigned count = parts_count(head), end = (unsigned)kho_min(count, after + max);
    xml_open(xml, "ObjectParts");
    xml_number(xml, "PartsCount", count);
    xml_number(xml, "PartNumberMarker", after);
    xml_number(xml, "NextPartNumberMarker", end);
    xml_number(xml, "MaxParts", max);
    xml_bool(xml, "IsTruncated", end < count);
    for (unsigned i = after; i < end; i++) {
        xml_open(xml, "Part");
        xml_number(xml, "PartNumber", i + 1);
        xml_number(xml, "Size", object_head_run(head, i).size);
        checksum_add_elements(xml, &(struct object_info){.checksum = checksums[i]}, NULL);
        xml_close(xml);
    }
    xml_close(xml);
}

bool get_attributes(struct call *call)
{
    struct s3_request *request = call->request;
    const struct object_head *head = &call->source.head;
    const char *wanted = s3_header(request, "x-amz-object-attributes");
    unsigned after = 0, max = PAGE_ENTRIES_MAX;
    if (wanted == NULL)
        return s3_fail_with(request, S3_INVALID_REQUEST, "x-amz-object-attributes is missing.");
    if (!call_number(call, "x-amz-part-number-marker", OBJECT_PARTS_MAX, &after) ||
        !call_number(call, "x-amz-max-parts", PAGE_ENTRIES_MAX, &max) ||
        !open_if_modified(call, false))
        return false;

    const struct object_checksum *checksums = NULL;
    if (strstr(wanted, "ObjectParts") != NULL && parts_count(head) > 0 &&
        (checksums = part_checksums(call)) == NULL)
        return false;

    char etag[OBJECT_ETAG_SIZE];
    struct xml xml;
    xml_begin(&xml, "GetObjectAttributesResponse");
    if (strstr(wanted, "ETag") != NULL)
        xml_text(&xml, "ETag", object_etag(&head->info, etag));
    if (strstr(wanted, "Checksum") != NULL && head->info.checksum.len > 0) {
        xml_open(&xml, "Checksum");
        checksum_add_elements(&xml, &head->info, checksum_type(&head->info.checksum));
        xml_close(&xml);
    }
    if (checksums != NULL)
        parts_add_page(&xml, head, checksums, after, max);
    if (strstr(wanted, "StorageClass") != NULL)
        xml_text(&xml, "StorageClass", "STANDARD");
    if (strstr(wanted, "ObjectSize") != NULL)
        xml_number(&xml, "ObjectSize", head->info.size);
    return s3_respond_xml(request, &xml);
}
