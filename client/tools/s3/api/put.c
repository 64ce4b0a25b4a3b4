/* put.c: the operations that write an object, a record or a part: PutObject, UploadPart, and with
 * the header x-amz-copy-source, CopyObject and UploadPartCopy.
 *
 * A record is collected in memory. An object or a part streams into a writer, which is committed
 * once the body has been verified. A copy reads and writes all bytes, because objects never share
 * chunks. Its source may be in a bucket of either kind. */
#include "client/tools/s3/api/operations.h"

#include <errno.h>

#include "client/tools/s3/api/properties.h"
#include "client/tools/s3/api/record.h"
#include "client/tools/s3/api/transfer.h"

static bool is_part(const struct call *call)
{
    return call_parameter(call, "uploadId") != NULL;
}

/* Creates the writer of a part. If the upload has an algorithm, it becomes *algorithm. */
static bool part_writer_create(struct call *call, bool md5_by_caller, enum s3_algorithm *algorithm)
{
    unsigned number = 0;

    /* call_number() lowers a larger number to the limit, which therefore must not be a valid
     * part. */
    if (!call_number(call, "partNumber", UINT16_MAX, &number))
        return false;
    if (number < 1 || number > OBJECT_PARTS_MAX)
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT, "partNumber must be 1 to 10000.");

    if (!call_check(call, multipart_open(call)))
        return false;
    enum s3_algorithm chosen = checksum_load(&call->upload.marker.info.checksum).algorithm;
    if (chosen != S3_NO_CHECKSUM && *algorithm != S3_NO_CHECKSUM && *algorithm != chosen)
        return s3_fail_with(call->request, S3_INVALID_REQUEST, "The upload needs %s checksums.",
                            s3_algorithms[chosen].name);
    if (chosen != S3_NO_CHECKSUM)
        *algorithm = chosen;

    return call_check(call, object_part_writer_create(&call->upload, (uint16_t)number,
                                                      md5_by_caller, &call->writer));
}

/* Creates the writer of an object; a record needs none. If `metadata` is NULL, the request's
 * headers supply it. */
static bool writer_create(struct call *call, const struct object_metadata *metadata,
                          bool md5_by_caller)
{
    struct object_write_options options = record_write_options(call);
    options.md5_by_caller = md5_by_caller;
    if (metadata != NULL)
        options.metadata = *metadata;
    else if (!metadata_from_headers(call, &options.metadata))
        return false;
    if (!call->bucket.info.objects)
        return metadata_drop(call, options.metadata);
    return call_check(
        call, object_writer_create(&call->bucket.store, call->name, &options, &call->writer));
}

/* Makes the write visible: that of the call's writer, or else a record with these bytes. */
static bool commit(struct call *call, const void *bytes, size_t len, const uint8_t *md5,
                   const struct s3_checksum *checksum, struct object_info *ret_info)
{
    const struct object_checksum stored = checksum_store(checksum, false);
    const struct kho_item item = {.key = call->name.bytes,
                                  .key_len = call->name.len,
                                  .value = bytes,
                                  .value_len = len,
                                  .expires_s = call->expires_s};

    /* A writer already has its client. Of its data, at most an incomplete chunk is still unsent. */
    if (call->writer == NULL)
        transfer_choose_client(call, &call->bucket, len);
    transfer_begin_turn(call, call->writer != NULL ? call->unsent_len : len);
    int status = call->writer != NULL
                     ? object_writer_commit(call->writer, md5, &stored, ret_info)
                     : record_write(call, KHO_OP_PUT, item, &call->condition, ret_info);
    transfer_end_turn(call);

    /* A plain put with chunks has an upload marker too, but its caller knows of no upload. */
    if (status == KHO_ENOUPLOAD && !is_part(call))
        status = CALL_STATUS(S3_OPERATION_ABORTED);
    ret_info->checksum = stored;
    version_add_headers(call, call->written, call->expires_s);
    return call_check(call, status);
}

/* --- Copies ----------------------------------------------------------------------------------- */

/* Parses the header "[/]BUCKET/KEY[?versionId=null]", and reads that object into call->source. */
static bool source_open(struct call *call, struct bucket *ret_bucket, bool *ret_is_target)
{
    struct s3_request *request = call->request;
    const char *header = s3_header(request, COPY_SOURCE);
    header += header[0] == '/';
    size_t escaped_len = strcspn(header, "?"), len = 0;
    char *path = s3_copy(request, header, escaped_len);

    /* As in Amazon's S3, "+" stands for a space here, and a plus sign is "%2B". */
    char *slash = s3_unescape(path, true, &len) ? strchr(path, '/') : NULL;
    const char *query = header + escaped_len;
    bool is_current_version = *query == '\0' || strcmp(query, "?versionId=null") == 0;
    if (slash == NULL || !is_current_version)
        return s3_fail_with(request, S3_INVALID_ARGUMENT,
                            COPY_SOURCE " must be BUCKET/KEY in URL encoding, without a version.");
    *slash = '\0';
    const struct object_name key = {slash + 1, (size_t)(path + len - slash - 1)};

    if (!call_permit(call, S3_READ, path) ||
        !call_check(call, bucket_find(call, path, CACHED_MAP, ret_bucket)) ||
        !call_check(call, bucket_check_key(ret_bucket, key)) ||
        !record_open(call, ret_bucket, key, true))
        return false;
    *ret_is_target = ret_bucket->info.id == call->bucket.info.id &&
                     kho_bytes_equal(key.bytes, key.len, call->name.bytes, call->name.len);

    const struct condition condition = {
        .match = s3_header(request, COPY_SOURCE "-if-match"),
        .none_match = s3_header(request, COPY_SOURCE "-if-none-match"),
        .modified_since = s3_header(request, COPY_SOURCE "-if-modified-since"),
        .unmodified_since = s3_header(request, COPY_SOURCE "-if-unmodified-since")};
    if (!condition_is_valid(&condition))
        return s3_fail_with(request, S3_INVALID_ARGUMENT, CONDITION_DATE_RULE);
    return condition_evaluate(&condition, &call->source.head.info) == CONDITION_TRUE ||
           s3_fail(request, S3_PRECONDITION_FAILED);
}

/* Prepares UploadPartCopy, and narrows `range` to the bytes that the request selects. */
static bool part_copy_prepare(struct call *call, struct range *range, enum s3_algorithm *algorithm)
{
    const char *text = s3_header(call->request, COPY_SOURCE "-range");
    enum range_result result =
        text != NULL ? range_parse(text, range->len, true, range) : RANGE_VALID;
    if (result == RANGE_MALFORMED)
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT,
                            COPY_SOURCE "-range must be bytes=FIRST-LAST.");
    if (result == RANGE_UNSATISFIABLE)
        return s3_fail(call->request, S3_INVALID_RANGE);
    return part_writer_create(call, false, algorithm);
}

/* Prepares CopyObject. */
static bool copy_prepare(struct call *call, bool onto_itself, enum s3_algorithm *algorithm)
{
    const struct object_head *source = &call->source.head;
    const char *directive = s3_header(call->request, "x-amz-metadata-directive");
    bool replace = directive != NULL && strcasecmp(directive, "REPLACE") == 0;
    if (directive != NULL && !replace && strcasecmp(directive, "COPY") != 0)
        return s3_fail_with(call->request, S3_INVALID_ARGUMENT,
                            "x-amz-metadata-directive must be COPY or REPLACE.");

    if (!checksum_requested(call, algorithm))
        return false;
    bool sets_expiry = s3_header(call->request, EXPIRES_HEADER) != NULL;

    /* As in S3, a request for encryption also counts as a change. */
    if (onto_itself && !replace && !sets_expiry && *algorithm == S3_NO_CHECKSUM &&
        s3_header(call->request, "x-amz-server-side-encryption") == NULL)
        return s3_fail_with(call->request, S3_INVALID_REQUEST,
                            "A copy onto itself must change the metadata, checksum or expiry.");

    /* Unless the request names an algorithm, the copy keeps that of its source. */
    if (*algorithm == S3_NO_CHECKSUM)
        *algorithm = checksum_load(&source->info.checksum).algorithm;
    if (!call->bucket.info.objects && source->info.size > KHO_VALUE_MAX)
        return call_check(call, KHO_EVALUESIZE);

    /* A copy onto itself must not undo a write or a deletion that happens meanwhile, whatever
     * conditions the request has. */
    if (onto_itself)
        call->condition.source = &call->source;

    /* If the bucket allows expiry times, a copy onto itself keeps its own, unless the request sets
     * another. */
    if (onto_itself && !sets_expiry && call->bucket.info.expiry)
        call->expires_s = call->source.expires_s;

    return writer_create(call, replace ? NULL : &source->metadata, false);
}

/* Opens the source and the target of a copy, and reserves the memory for copy_step(). */
static bool copy_begin(struct call *call)
{
    /* The reader refers to this bucket in later steps, so it must live as long as the request. */
    struct bucket *from = s3_allocate(call->request, sizeof *from);
    enum s3_algorithm algorithm = S3_NO_CHECKSUM;
    bool onto_itself = false;
    if (!source_open(call, from, &onto_itself))
        return false;

    struct range range = {0, call->source.head.info.size};

    /* A source without chunks has arrived with its head, so reading it needs no more memory. */
    if (call->source.head.run_count > 0 && !transfer_reserve(call, from, range.len))
        return false;
    bool prepared = is_part(call) ? part_copy_prepare(call, &range, &algorithm)
                                  : copy_prepare(call, onto_itself, &algorithm);
    if (!prepared)
        return false;

    s3_hasher_init(&call->hasher, algorithm);
    object_reader_init(&call->reader, &from->store, &call->source, range.offset, range.len);
    if (call->writer != NULL)
        return transfer_reserve(call, &call->bucket, range.len);

    /* A record is written in one piece, so the source's chunks, if it has any, must be joined. */
    return call->source.head.run_count == 0 ||
           (call->copied = call_allocate(call, range.len)) != NULL;
}

/* Copies one chunk. If none is left, it commits the copy and responds. */
static bool copy_step(struct call *call)
{
    const void *bytes;
    struct object_info info;
    int len = transfer_read(call, &bytes);
    if (len > 0) {
        s3_hasher_update(&call->hasher, bytes, (size_t)len);
        if (call->writer != NULL)
            return call_check(call, transfer_write(call, bytes, (size_t)len));

        /* A source without chunks needs no buffer, because the commit takes the data from its
         * head. */
        if (call->copied != NULL)
            memcpy(call->copied + call->copied_len, bytes, (size_t)len);
        call->copied_len += (size_t)len;
        return true;
    }

    const struct s3_checksum checksum = s3_hasher_fini(&call->hasher);
    if (!call_check(call, len) ||
        !commit(call, call->copied != NULL ? call->copied : call->source.head.body,
                call->copied_len, NULL, &checksum, &info))
        return false;

    struct xml xml;
    xml_begin(&xml, is_part(call) ? "CopyPartResult" : "CopyObjectResult");
    etag_add_element(&xml, &info);
    xml_time(&xml, "LastModified", info.time_ms);
    checksum_add_elements(&xml, &info, is_part(call) ? NULL : checksum_type(&info.checksum));
    return s3_respond_xml(call->request, &xml);
}

/* --- Uploads ---------------------------------------------------------------------------------- */

static bool on_bytes(struct s3_request *request, const void *bytes, size_t len)
{
    struct call *call = request->state;
    return call_check(call, transfer_write(call, bytes, len));
}

bool put_begin(struct call *call)
{
    struct s3_request *request = call->request;
    struct s3_body *body = &request->body;
    if (s3_header(request, COPY_SOURCE) != NULL)
        return s3_body_collect(request, 0); /* A copy has no use for a body, so it refuses one. */

    if (body->checksum.algorithm == S3_NO_CHECKSUM &&
        !checksum_requested(call, &body->checksum.algorithm))
        return false;

    if (!call->bucket.info.objects && !is_part(call)) {
        if (body->declared_len > KHO_VALUE_MAX && body->declared_len != S3_LENGTH_UNKNOWN)
            return call_check(call, KHO_EVALUESIZE);

        /* A record gets no writer. For it, writer_create() only checks the request's metadata. */
        return writer_create(call, NULL, true) && s3_body_collect(request, KHO_VALUE_MAX);
    }

    /* The ETag of an object or a part is its MD5, so the decoder must always compute that. */
    body->md5.algorithm = S3_MD5;
    return s3_body_stream(request, OBJECT_SIZE_MAX, on_bytes) &&
           transfer_reserve(call, &call->bucket, body->declared_len) &&
           (is_part(call) ? part_writer_create(call, true, &body->checksum.algorithm)
                          : writer_create(call, NULL, true));
}

bool put_finish(struct call *call)
{
    const struct s3_body *body = &call->request->body;
    struct object_info info;
    if (s3_header(call->request, COPY_SOURCE) != NULL)
        return call->reader.object == NULL ? copy_begin(call) : copy_step(call);
    if (!commit(call, body->bytes, body->len, body->md5.bytes, &body->checksum, &info))
        return false;
    etag_add_header(call, &info);
    checksum_add_headers(call, &info, is_part(call) ? NULL : checksum_type(&info.checksum));
    return s3_respond(call->request, 200);
}
