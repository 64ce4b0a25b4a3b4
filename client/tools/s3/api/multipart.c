/* multipart.c: the operations on a multipart upload, except those that write a part (put.c). An
 * upload's id is 32 hex digits. Its steps may go through different gateways.
 *
 * An upload's creation may choose an algorithm, which every part then has. The object's checksum
 * follows from those of its parts, so a completion reads no data. It is either *composite*, which
 * is the checksum of the parts' checksums, or the CRC of the whole object. */
#include "client/tools/s3/api/operations.h"

#include "client/tools/ops/base/escape.h"
#include "client/tools/s3/api/properties.h"
#include "client/tools/s3/api/record.h"
#include "client/tools/s3/protocol/budget.h"
#include "client/tools/s3/protocol/document.h"

enum {
    PART_SIZE_MIN = 5 << 20,
    LOOKUP_BYTES = 4 << 10,    /* the memory per part, while a batch of parts is being looked up */
    PART_ELEMENT_SIZE_MIN = 40 /* no <Part> with both of its fields is shorter */
};

static bool id_parse(const struct call *call, struct kho_id *ret_id)
{
    return call->bucket.info.objects &&
           hex_decode(call_parameter(call, "uploadId"), ret_id->bytes, sizeof ret_id->bytes);
}

int multipart_open(struct call *call)
{
    struct kho_id id;
    if (!id_parse(call, &id))
        return KHO_ENOUPLOAD;
    return object_upload_open(&call->bucket.store, call->name, &id, &call->upload);
}

static void result_begin(const struct call *call, struct xml *xml, const char *root)
{
    xml_begin(xml, root);
    xml_text(xml, "Bucket", call->bucket.name);
    xml_key(xml, "Key", call->name.bytes, call->name.len, false);
}

/* Gets the type of the checksum from the header x-amz-checksum-type, or else chooses it. */
static bool type_requested(struct call *call, enum s3_algorithm algorithm, bool *ret_composite)
{
    const char *type = s3_header(call->request, "x-amz-checksum-type");
    bool may_be_composite = algorithm != S3_NO_CHECKSUM && algorithm != S3_CRC64NVME;
    bool may_be_full = algorithm >= S3_CRC32 && algorithm <= S3_CRC64NVME;
    *ret_composite = type != NULL ? strcasecmp(type, "COMPOSITE") == 0 : may_be_composite;
    if (type == NULL ||
        (*ret_composite ? may_be_composite : may_be_full && strcasecmp(type, "FULL_OBJECT") == 0))
        return true;
    return s3_fail_with(call->request, S3_INVALID_REQUEST,
                        "x-amz-checksum-type does not suit the algorithm of the checksum.");
}

bool multipart_create(struct call *call)
{
    struct s3_checksum chosen = {0};
    struct object_metadata metadata;
    struct kho_id id;
    bool composite;
    if (!call->bucket.info.objects)
        return s3_fail_with(call->request, S3_INVALID_REQUEST,
                            "This bucket holds records, which have at most 16 MiB. Send a record "
                            "with one PutObject, by raising the client's multipart threshold. For "
                            "larger files, use a collection that was created with --objects.");

    if (!checksum_requested(call, &chosen.algorithm) ||
        !type_requested(call, chosen.algorithm, &composite) ||
        !metadata_from_headers(call, &metadata))
        return false;

    /* This checksum has no value yet. It only records the algorithm and the type for the parts. */
    const struct object_checksum checksum = checksum_store(&chosen, composite);
    if (!call_check(
            call, object_upload_create(&call->bucket.store, call->name, metadata, &checksum, &id)))
        return false;

    if (chosen.algorithm != S3_NO_CHECKSUM) {
        s3_add_header(call->request, "x-amz-checksum-algorithm", "%s",
                      s3_algorithms[chosen.algorithm].name);
        s3_add_header(call->request, "x-amz-checksum-type", "%s", checksum_type(&checksum));
    }

    char id_text[2 * sizeof id.bytes + 1];
    struct xml xml;
    hex_encode(id.bytes, sizeof id.bytes, id_text);
    result_begin(call, &xml, "InitiateMultipartUploadResult");
    xml_text(&xml, "UploadId", id_text);
    return s3_respond_xml(call->request, &xml);
}

bool multipart_abort(struct call *call)
{
    return call_check(call, multipart_open(call)) &&
           call_check(call, object_upload_abort(&call->upload)) && s3_respond(call->request, 204);
}

bool multipart_list_parts(struct call *call)
{
    unsigned after = 0, max = PAGE_ENTRIES_MAX;
    if (!call_number(call, "part-number-marker", OBJECT_PARTS_MAX, &after) ||
        !call_number(call, "max-parts", PAGE_ENTRIES_MAX, &max) ||
        !s3_reserve(call->request, (size_t)OBJECT_LOOKUP_BATCH * LOOKUP_BYTES) ||
        !call_check(call, multipart_open(call)))
        return false;

    /* One part more than the page holds shows whether the list is truncated. */
    struct object_part *parts = call_allocate(call, (max + 1) * sizeof *parts);
    if (parts == NULL)
        return false;
    int found = object_parts_list(&call->upload, after, parts, max + 1);
    if (!call_check(call, found))
        return false;

    size_t count = kho_min((unsigned)found, max);
    const struct object_checksum *chosen = &call->upload.marker.info.checksum;
    enum s3_algorithm algorithm = checksum_load(chosen).algorithm;
    struct xml xml;
    result_begin(call, &xml, "ListPartsResult");
    xml_text(&xml, "UploadId", call_parameter(call, "uploadId"));
    xml_owner(&xml, "Initiator");
    xml_owner(&xml, "Owner");
    xml_text(&xml, "StorageClass", "STANDARD");
    if (algorithm != S3_NO_CHECKSUM) {
        xml_text(&xml, "ChecksumAlgorithm", s3_algorithms[algorithm].name);
        xml_text(&xml, "ChecksumType", checksum_type(chosen));
    }

    xml_number(&xml, "PartNumberMarker", after);
    xml_number(&xml, "NextPartNumberMarker", count > 0 ? parts[count - 1].number : after);
    xml_number(&xml, "MaxParts", max);
    xml_bool(&xml, "IsTruncated", (unsigned)found > max);

    for (size_t i = 0; i < count; i++) {
        xml_open(&xml, "Part");
        xml_number(&xml, "PartNumber", parts[i].number);
        xml_time(&xml, "LastModified", parts[i].info.time_ms);
        etag_add_element(&xml, &parts[i].info);
        xml_number(&xml, "Size", parts[i].info.size);
        checksum_add_elements(&xml, &parts[i].info, NULL);
        xml_close(&xml);
    }
    return s3_respond_xml(call->request, &xml);
}

/* --- Completion ------------------------------------------------------------------------------- */

/* What the client says about a part. */
struct claim {
    bool has_etag;
    uint8_t md5[OBJECT_MD5_SIZE];
    struct s3_checksum checksum;
};

struct part_list {
    size_t count, capacity;
    struct object_part *parts;
    struct claim *claims; /* parallel to `parts` */
    enum s3_error error;  /* why the list was refused */
};

static bool list_refuse(struct part_list *list, enum s3_error error)
{
    list->error = error;
    return false;
}

static bool etag_parse(const char *text, uint8_t ret_md5[OBJECT_MD5_SIZE])
{
    char digits[2 * OBJECT_MD5_SIZE + 1] = "";
    size_t len = sizeof digits - 1, quote = text[0] == '"';
    return strlen(text) == len + 2 * quote &&
           hex_decode(memcpy(digits, text + quote, len), ret_md5, OBJECT_MD5_SIZE);
}

/* Adds an element of the request to the list of parts, and ignores an unknown field of a part.
 * Returns false if the list is invalid. At the end of a part, `field` is NULL. */
static bool on_element(const char *item, const char *field, const char *text, void *arg)
{
    struct part_list *list = arg;
    if (strcmp(item, "Part") != 0 || list->count == list->capacity)
        return false;
    struct object_part *part = &list->parts[list->count];
    struct claim *claim = &list->claims[list->count];

    if (field == NULL) {
        if (part->number == 0 || !claim->has_etag)
            return false;
        bool ascending = list->count == 0 || part[-1].number < part->number;
        list->count++;
        return ascending || list_refuse(list, S3_INVALID_PART_ORDER);
    }

    uint64_t number = 0;
    bool valid = true;
    if (strcmp(field, "PartNumber") == 0) {
        valid = s3_parse_number(text, &number) && number >= 1 && number <= OBJECT_PARTS_MAX;
        part->number = (uint16_t)number;
    } else if (strcmp(field, "ETag") == 0) {
        valid = claim->has_etag = etag_parse(text, claim->md5);
    } else if (strncmp(field, "Checksum", 8) == 0 && text[0] != '\0') {
        /* A part has only one checksum, so a second one could not be verified. */
        valid = claim->checksum.algorithm == S3_NO_CHECKSUM &&
                s3_checksum_parse(s3_algorithm_find(field + 8), text, &claim->checksum);
    }
    return valid || list_refuse(list, S3_INVALID_PART);
}

static bool list_parse(struct call *call, struct part_list *ret_list)
{
    const struct s3_body *body = &call->request->body;
    size_t capacity = kho_min(body->len / PART_ELEMENT_SIZE_MIN, OBJECT_PARTS_MAX);
    *ret_list = (struct part_list){.capacity = capacity, .error = S3_MALFORMED_XML};
    if ((ret_list->parts = call_allocate(call, capacity * sizeof *ret_list->parts)) == NULL ||
        (ret_list->claims = call_allocate(call, capacity * sizeof *ret_list->claims)) == NULL)
        return false;
    bool valid = document_parse((const char *)body->bytes, body->len, "CompleteMultipartUpload",
                                on_element, ret_list);
    return (valid && ret_list->count > 0) || s3_fail(call->request, ret_list->error);
}

/* Compares the stored parts with what the client says about them, and adds up their sizes. */
static bool list_check(struct call *call, const struct part_list *list, uint64_t *size)
{
    for (size_t i = 0; i < list->count; i++) {
        const struct object_part *part = &list->parts[i];
        const struct claim *claim = &list->claims[i];
        const struct s3_checksum checksum = checksum_load(&part->info.checksum);
        if (!part->present || memcmp(part->info.md5, claim->md5, sizeof claim->md5) != 0 ||
            (claim->checksum.algorithm != S3_NO_CHECKSUM &&
             !s3_checksum_equal(&claim->checksum, &checksum)))
            return s3_fail_with(call->request, S3_INVALID_PART,
                                "Part %u does not exist, or has another ETag or checksum.",
                                (unsigned)part->number);
        if (i + 1 < list->count && part->info.size < PART_SIZE_MIN)
            return s3_fail(call->request, S3_ENTITY_TOO_SMALL);
        *size += part->info.size;
    }
    return true;
}

/* Returns the checksum of the object, or none unless all parts have this algorithm. */
static struct object_checksum list_checksum(const struct part_list *list,
                                            enum s3_algorithm algorithm, bool composite)
{
    struct s3_checksum whole = {.algorithm = algorithm};
    struct s3_hasher hasher;
    size_t i = 0;
    s3_hasher_init(&hasher, algorithm);

    for (; i < list->count && algorithm != S3_NO_CHECKSUM; i++) {
        const struct object_info *info = &list->parts[i].info;
        const struct s3_checksum part = checksum_load(&info->checksum);
        if (part.algorithm != algorithm)
            break;

        /* A composite checksum hashes the parts' checksums. Otherwise their CRCs are combined. */
        if (composite)
            s3_hasher_update(&hasher, part.bytes, info->checksum.len);
        else
            s3_checksum_append(&whole, &part, info->size);
    }

    const struct s3_checksum of_parts = s3_hasher_fini(&hasher);
    if (i < list->count)
        return (struct object_checksum){0};
    return checksum_store(composite ? &of_parts : &whole, composite);
}

/* Computes the object's checksum, with the upload's algorithm or else with the request's. */
static struct object_checksum checksum_settle(const struct call *call, const struct part_list *list)
{
    const struct object_checksum *chosen = &call->upload.marker.info.checksum;
    enum s3_algorithm algorithm = checksum_load(chosen).algorithm;
    for (enum s3_algorithm claimed = S3_CRC32; claimed <= S3_SHA256; claimed++) {
        const char *header = s3_header(call->request, s3_algorithms[claimed].header);
        if (header != NULL && algorithm == S3_NO_CHECKSUM)
            return list_checksum(list, claimed, claimed >= S3_SHA1 || strchr(header, '-') != NULL);
    }
    return list_checksum(list, algorithm, chosen->composite || algorithm >= S3_SHA1);
}

/* Compares a claim with the result of checksum_format(). Some clients omit the number of parts. */
static bool checksum_text_matches(const char *claim, const char *text)
{
    return strcmp(claim, text) == 0 ||
           kho_bytes_equal(claim, strlen(claim), text, strcspn(text, "-"));
}

/* Compares the object's size and checksum with the request's headers. */
static bool whole_check(struct s3_request *request, const struct object_info *info)
{
    const char *declared = s3_header(request, "x-amz-mp-object-size");
    const char *type = s3_header(request, "x-amz-checksum-type");
    char text[CHECKSUM_TEXT_SIZE];
    uint64_t size;
    if (declared != NULL && !(s3_parse_number(declared, &size) && size == info->size))
        return s3_fail_with(request, S3_INVALID_REQUEST,
                            "The parts do not add up to x-amz-mp-object-size.");
    if (type != NULL && strcasecmp(type, checksum_type(&info->checksum)) != 0)
        return s3_fail_with(request, S3_BAD_DIGEST, "The upload has another x-amz-checksum-type.");

    checksum_format(info, text);

    /* In the enum, this range has the algorithms that an x-amz-checksum-* header can name. */
    for (enum s3_algorithm claimed = S3_CRC32; claimed <= S3_SHA256; claimed++) {
        const char *header = s3_header(request, s3_algorithms[claimed].header);
        if (header == NULL)
            continue;
        if (info->checksum.algorithm != claimed || !checksum_text_matches(header, text))
            return s3_fail_with(request, S3_BAD_DIGEST, "The parts do not match %s.",
                                s3_algorithms[claimed].header);
    }
    return true;
}

/* Checks that the object is what this request describes, as another one may have completed it. */
static bool result_check(struct s3_request *request, const struct part_list *list,
                         const struct object_info *info)
{
    struct s3_hasher hasher;
    s3_hasher_init(&hasher, S3_MD5);
    for (size_t i = 0; i < list->count; i++)
        s3_hasher_update(&hasher, list->claims[i].md5, OBJECT_MD5_SIZE);
    if (memcmp(s3_hasher_fini(&hasher).bytes, info->md5, OBJECT_MD5_SIZE) != 0)
        return s3_fail_with(request, S3_INVALID_PART, "The upload was completed with other parts.");
    return whole_check(request, info);
}

/* Checks that the object has the requested expiry time, if another request has completed it. */
static bool expiry_check(struct call *call)
{
    if (call->written.counter != 0 || s3_header(call->request, EXPIRES_HEADER) == NULL)
        return true;
    return record_open(call, &call->bucket, call->name, false) &&
           (call->source.expires_s == call->expires_s ||
            s3_fail_with(call->request, S3_INVALID_REQUEST,
                         "The upload was completed with another expiry time. To change that, copy "
                         "the object onto itself."));
}

static bool list_lacks_part(const struct part_list *list)
{
    for (size_t i = 0; i < list->count; i++)
        if (!list->parts[i].present)
            return true;
    return false;
}

bool multipart_complete(struct call *call)
{
    const struct object_write_options options = record_write_options(call);
    struct object_info info;
    struct part_list list;
    struct kho_id id;
    if (!id_parse(call, &id))
        return s3_fail(call->request, S3_NO_SUCH_UPLOAD);
    if (!list_parse(call, &list) ||
        !s3_reserve(call->request, kho_min(list.count, OBJECT_LOOKUP_BATCH) * LOOKUP_BYTES))
        return false;

    int status = multipart_open(call);
    if (status == 0)
        status = object_parts_get(&call->upload, list.parts, list.count);

    /* A completion deletes the part records, so a repetition may find the marker without them. */
    bool already_completed =
        status == 0 && list_lacks_part(&list) &&
        object_upload_completed(&call->bucket.store, call->name, &id, &info) == 0;
    if (status == 0 && !already_completed) {
        struct object_info whole = {.parts = (uint16_t)list.count,
                                    .checksum = checksum_settle(call, &list)};
        if (!list_check(call, &list, &whole.size) || !whole_check(call->request, &whole))
            return false;
        status = object_upload_complete(&call->upload, list.parts, list.count, &whole.checksum,
                                        &options, &info);
    }

    /* The upload may be gone because an earlier request has completed it. */
    if (status == KHO_ENOUPLOAD)
        status = object_upload_completed(&call->bucket.store, call->name, &id, &info);
    if (!call_check(call, status) || !result_check(call->request, &list, &info) ||
        !expiry_check(call))
        return false;

    version_add_headers(call, call->written, call->expires_s);
    struct xml xml;
    result_begin(call, &xml, "CompleteMultipartUploadResult");
    xml_text(&xml, "Location", call->request->raw_path);
    etag_add_element(&xml, &info);
    checksum_add_elements(&xml, &info, checksum_type(&info.checksum));
    return s3_respond_xml(call->request, &xml);
}
