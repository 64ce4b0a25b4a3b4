/* api.c: routes a request to its operation.
 *
 * A request is refused with 501 unless a route knows all of its parameters, except those that begin
 * with "x-". Otherwise an unknown operation, such as PUT /BUCKET/KEY?retention, would be taken for
 * PutObject. Likewise, a header that asks for a condition or a protection is either honoured or
 * refused. */
#include "client/tools/s3/api/api.h"

#include <errno.h>
#include <fnmatch.h>

#include <internal/base/clock.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/s3/api/operations.h"
#include "client/tools/s3/api/properties.h"
#include "client/tools/s3/api/transfer.h"

/* After a body has taken this long, the bucket is looked up again. */
#define BUCKET_RECHECK_NS 100000000u

enum { HURRIED_RECORD_MAX = 256 << 10 }; /* a larger record may need the usual deadline */

enum scope { SERVICE, BUCKET, KEY };

/* With "metadata", mc asks for an extension of MinIO, which S3 ignores too. */
#define LIST_PARAMETERS                                                                            \
    "versions,list-type,prefix,delimiter,max-keys,encoding-type,marker,continuation-token,"        \
    "start-after,fetch-owner,key-marker,version-id-marker,metadata"
#define UPLOADS_PARAMETERS "prefix,delimiter,max-uploads,encoding-type,key-marker,upload-id-marker"
#define GET_PARAMETERS                                                                             \
    "versionId,partNumber,response-cache-control,response-content-disposition,"                    \
    "response-content-encoding,response-content-language,response-content-type,response-expires"

/* The first route with the request's scope, method and selector applies. */
static const struct route {
    enum scope scope;
    enum s3_method method;
    enum s3_right right;
    const char *selectors;             /* the request must have one of these parameters; or NULL */
    const char *parameters;            /* the others that it may have */
    bool (*begin)(struct call *call);  /* chooses where the body goes; NULL discards it */
    bool (*finish)(struct call *call); /* performs the operation, and responds */
} ROUTES[] = {
    {SERVICE, S3_GET, S3_ANY_RIGHT, NULL, "prefix,max-buckets,continuation-token", NULL,
     bucket_list},

    {BUCKET, S3_GET, S3_ANY_RIGHT, BUCKET_SETTINGS, "", NULL, setting_get},
    {BUCKET, S3_GET, S3_READ, "uploads", UPLOADS_PARAMETERS, NULL, upload_list},
    {BUCKET, S3_GET, S3_READ, NULL, LIST_PARAMETERS, NULL, list_keys},
    {BUCKET, S3_HEAD, S3_ANY_RIGHT, NULL, "", NULL, bucket_head},
    {BUCKET, S3_PUT, S3_CHANGE, BUCKET_SETTINGS, "", call_collect_document, setting_put},
    {BUCKET, S3_PUT, S3_CREATE, NULL, "", call_collect_document, bucket_create},
    {BUCKET, S3_POST, S3_CHANGE, "delete", "", call_collect_document, delete_objects},
    {BUCKET, S3_DELETE, S3_CHANGE, BUCKET_SETTINGS, "", NULL, setting_delete},
    {BUCKET, S3_DELETE, S3_CHANGE, NULL, "", NULL, bucket_delete},

    {KEY, S3_GET, S3_ANY_RIGHT, "uploadId", "max-parts,part-number-marker", NULL,
     multipart_list_parts},
    {KEY, S3_GET, S3_READ, "attributes", "versionId", NULL, get_attributes},
    {KEY, S3_GET, S3_READ, KEY_SETTINGS, "versionId", NULL, setting_get},
    {KEY, S3_GET, S3_READ, NULL, GET_PARAMETERS, NULL, get_object},
    {KEY, S3_HEAD, S3_READ, NULL, GET_PARAMETERS, NULL, get_object},
    {KEY, S3_PUT, S3_CREATE, "uploadId", "partNumber", put_begin, put_finish},
    {KEY, S3_PUT, S3_CREATE, KEY_SETTINGS, "versionId", call_collect_document, setting_put},
    {KEY, S3_PUT, S3_CREATE, NULL, "", put_begin, put_finish},
    {KEY, S3_POST, S3_CREATE, "uploads", "", NULL, multipart_create},
    {KEY, S3_POST, S3_CREATE, "uploadId", "", call_collect_document, multipart_complete},
    {KEY, S3_DELETE, S3_CREATE, "uploadId", "", NULL, multipart_abort},
    {KEY, S3_DELETE, S3_CHANGE, KEY_SETTINGS, "versionId", NULL, setting_delete},
    {KEY, S3_DELETE, S3_CHANGE, NULL, "versionId", NULL, delete_object},
};

#define COPY_HEADERS                                                                               \
    COPY_SOURCE "," COPY_SOURCE "-if-match," COPY_SOURCE "-if-none-match," COPY_SOURCE             \
                "-if-modified-since," COPY_SOURCE "-if-unmodified-since"
#define ENCRYPTION "x-amz-server-side-encryption"

/* The headers that may ask for something which kho does not do. The first match applies. */
static const struct feature {
    const char *pattern;   /* of the header's name, for fnmatch() */
    const char *satisfied; /* the values that ask for what is true already, or NULL */
} FEATURES[] = {
    {"x-amz-acl", "private,bucket-owner-read,bucket-owner-full-control"},
    {"x-amz-grant-*", "id=kho,id=\"kho\""},
    {"x-amz-object-ownership", "BucketOwnerEnforced,BucketOwnerPreferred,ObjectWriter"},
    {"x-amz-*expected-bucket-owner", "kho"},
    {ENCRYPTION, "AES256"},
    {ENCRYPTION "-bucket-key-enabled", "false,False"},
    {"x-amz-*server-side-encryption*", NULL},
    {"x-amz-object-lock-*", "OFF"},
    {"x-amz-bucket-object-lock-*", "false,False"},
    {"x-amz-mfa", NULL},
    {"x-amz-tagging", NULL},
    {"x-amz-storage-class", "STANDARD"},
    {"x-amz-website-redirect-location", NULL},
    {"x-amz-write-offset-bytes", NULL},
    {"content-range", NULL},
    {"content-digest", NULL},
    {"repr-digest", NULL},
    {"digest", NULL},
};

static bool is_read(const struct route *route)
{
    return route->method == S3_GET || route->method == S3_HEAD;
}

/* Returns true if the operation evaluates call->condition. */
static bool is_conditional(const struct route *route)
{
    return route->scope == KEY && (route->selectors == NULL || route->finish == get_attributes ||
                                   route->finish == multipart_complete);
}

/* Returns false if the header asks for something that the operation would not do. A header in
 * FEATURES asks for nothing if it is empty. */
static bool header_is_honoured(const struct call *call, const struct s3_field *header)
{
    const struct route *route = call->route;

    /* User metadata may have any name, even one that matches a pattern below. */
    if (fnmatch("x-amz-meta-*", header->name, 0) == 0)
        return true;

    bool writes = is_conditional(route) && !is_read(route);
    if (strcmp(header->name, IF_VERSION_HEADER) == 0)
        return writes;
    if (strcmp(header->name, EXPIRES_HEADER) == 0)
        return writes && route->method != S3_DELETE;
    if (fnmatch("x-amz-kho-*", header->name, 0) == 0) /* it may be a misspelt condition */
        return strcmp(header->name, "x-amz-kho-actor") == 0;

    for (size_t i = 0; i < KHO_COUNT_OF(FEATURES); i++)
        if (fnmatch(FEATURES[i].pattern, header->name, 0) == 0)
            return header->value_len == 0 || name_list_has(FEATURES[i].satisfied, header->value);

    /* These headers need a copy. Only that of a part, whose route has a selector, takes a range. */
    if (fnmatch(COPY_SOURCE "*", header->name, 0) == 0)
        return route->finish == put_finish && s3_header(call->request, COPY_SOURCE) != NULL &&
               (name_list_has(COPY_HEADERS, header->name) ||
                (route->selectors != NULL && strcmp(header->name, COPY_SOURCE "-range") == 0));

    /* Any other condition, such as a misspelt one, must not become an unconditional write. */
    if (fnmatch("x-amz-if-*", header->name, 0) == 0)
        return name_list_has("x-amz-if-match-size,x-amz-if-match-last-modified-time", header->name);
    return true;
}

/* Unless it has sent a checksum, Amazon's SDK 2 for Java takes the ETag of a put for an MD5,
 * whatever its shape, and throws if that is wrong. A record's ETag is no MD5. The SDK omits the
 * check if the response has the header for a customer's encryption, even one that says "none". */
static void encryption_add_header(const struct call *call)
{
    struct s3_request *request = call->request;
    const char *agent = s3_header(request, "user-agent");
    bool expects_md5 = request->method == S3_PUT && s3_header(request, COPY_SOURCE) == NULL &&
                       request->body.checksum.algorithm == S3_NO_CHECKSUM && agent != NULL &&
                       strstr(agent, "aws-sdk-java/2.") != NULL;

    if (expects_md5 && !call->bucket.info.objects)
        s3_add_header(request, ENCRYPTION "-customer-algorithm", "none");
    if (call->api->is_encrypted)
        s3_add_header(request, ENCRYPTION, "AES256");
}

static bool headers_check(const struct call *call)
{
    struct s3_request *request = call->request;
    for (size_t i = 0; i < request->header_count; i++)
        if (!header_is_honoured(call, &request->headers[i]))
            return s3_fail_with(request, S3_NOT_IMPLEMENTED,
                                "The gateway does not support what the header %s asks for.",
                                request->headers[i].name);

    if (s3_header(request, ENCRYPTION) != NULL && !call->api->is_encrypted)
        return s3_fail_with(
            request, S3_NOT_IMPLEMENTED,
            "This cluster does not encrypt. Use a secured cluster, or omit " ENCRYPTION ".");

    /* A full response is always a correct answer to a cache that revalidates its copy. */
    struct condition binding = call->condition;
    if (is_read(call->route))
        binding.none_match = binding.modified_since = NULL;
    if (condition_is_set(&binding) && !is_conditional(call->route))
        return s3_fail_with(request, S3_NOT_IMPLEMENTED,
                            "Only a request that gets, puts, completes or deletes one object can "
                            "have a condition.");
    return condition_is_valid(&binding) ||
           s3_fail_with(request, S3_INVALID_ARGUMENT, CONDITION_DATE_RULE);
}

/* Returns the name of the first parameter that is one of the route's selectors, or NULL. */
static const char *selector_find(const struct route *route, const struct s3_request *request)
{
    for (size_t i = 0; i < request->parameter_count; i++)
        if (name_list_has(route->selectors, request->parameters[i].name))
            return request->parameters[i].name;
    return NULL;
}

/* Returns the request's route, or NULL after s3_fail(). */
static const struct route *route_find(struct s3_request *request)
{
    enum scope scope = request->bucket == NULL ? SERVICE : request->key == NULL ? BUCKET : KEY;
    for (const struct route *route = ROUTES; route < ROUTES + KHO_COUNT_OF(ROUTES); route++) {
        if (route->scope != scope || route->method != request->method)
            continue;
        const char *selector = selector_find(route, request);
        if (route->selectors != NULL && selector == NULL)
            continue;

        for (size_t i = 0; i < request->parameter_count; i++) {
            const char *name = request->parameters[i].name;

            /* S3 ignores parameters that begin with "x-", with which clients label requests.
             * `selector` points to a parameter's own name, so the addresses can be compared. */
            if (strncmp(name, "x-", 2) != 0 && name != selector &&
                !name_list_has(route->parameters, name)) {
                s3_fail_with(request, S3_NOT_IMPLEMENTED,
                             "The gateway does not support the parameter '%s' here.", name);
                return NULL;
            }
        }
        return route;
    }

    s3_fail(request, S3_NOT_IMPLEMENTED);
    return NULL;
}

static bool writes_to_mirror(const struct call *call)
{
    return !is_read(call->route) && call->bucket.info.state == KHO_COLLECTION_MIRRORED;
}

/* Looks up the request's bucket, and checks its key. Returns a status. */
static int target_find(struct call *call)
{
    const struct route *route = call->route;
    if (route->scope == SERVICE || route->finish == bucket_create)
        return 0;

    /* These operations send no request to a node, so nothing else would reveal an outdated map. */
    bool fresh = route->finish == bucket_head ||
                 (route->scope == BUCKET &&
                  (route->finish == setting_get || route->finish == setting_delete));
    int status =
        bucket_find(call, call->request->bucket, fresh ? NEWEST_MAP : CACHED_MAP, &call->bucket);

    /* The nodes would let an admin change a mirror's copy, which would then differ for good. Only a
     * fresh map shows whether the copy has been promoted. */
    if (status == 0 && writes_to_mirror(call))
        status = bucket_find(call, call->request->bucket, NEWEST_MAP, &call->bucket);
    if (status == 0 && writes_to_mirror(call))
        status = -EROFS;

    if (status == 0 && route->scope == KEY)
        status = bucket_check_key(&call->bucket, call->name);
    return status != 0 ? status : call_check_version(call_parameter(call, "versionId"));
}

/* Shortens the deadline of the first call for one key during an overload (overload.h). */
static void hurry_if_overloaded(struct call *call)
{
    const struct s3_request *request = call->request;
    struct api *api = call->api;

    /* The first call on the target of a copy is not the first one of the request. */
    if (call->route->scope != KEY || s3_header(request, COPY_SOURCE) != NULL ||
        (!call->bucket.info.objects && request->body.declared_len > HURRIED_RECORD_MAX))
        return;

    call->bucket.store.next_deadline_ms =
        overload_first_deadline_ms(&api->overload, request->caller, api->target->deadline_ms);
    call->is_hurried = call->bucket.store.next_deadline_ms != 0;
}

void api_init(struct api *api)
{
    api->client = api->clients[0];
    sem_init(&api->turns, 0, TRANSFER_TURNS_PER_CLIENT * api->client_count);
}

void api_begin(struct api *api, struct s3_request *request)
{
    const struct route *route = route_find(request);
    if (route == NULL)
        return;

    struct call *call = s3_allocate(request, sizeof *call);
    *call = (struct call){
        .api = api,
        .request = request,
        .route = route,
        .name = {request->key, request->key_len},
        .condition = {.match = s3_header(request, "if-match"),
                      .none_match = s3_header(request, "if-none-match"),
                      .modified_since = s3_header(request, "if-modified-since"),
                      .unmodified_since = s3_header(request, "if-unmodified-since"),
                      .size = s3_header(request, "x-amz-if-match-size"),
                      .modified_at = s3_header(request, "x-amz-if-match-last-modified-time")}};
    request->state = call;
    request->release = call_release;

    if (!call_permit(call, route->right, request->bucket) || !headers_check(call) ||
        !version_from_headers(call))
        return;

    /* An access key that may only create must not replace what exists. */
    if (request->credential->only == S3_CREATE)
        call->condition.none_match = "*";

    if (!call_check(call, target_find(call)))
        return;
    if (route->scope == KEY)
        encryption_add_header(call);
    hurry_if_overloaded(call);
    if (route->begin != NULL)
        route->begin(call);

    /* bucket_recheck() looks the bucket up again if the body takes long from here. */
    call->bucket_found_ns = clock_ns();
}

/* While a body arrives, its bucket's name may pass to another collection, even of the other kind.
 * Returns 0 if it has not, and otherwise a status. */
static int bucket_recheck(struct call *call)
{
    struct bucket now;
    if (call->bucket.info.name == NULL || clock_ns() - call->bucket_found_ns < BUCKET_RECHECK_NS)
        return 0;
    int status = bucket_find(call, call->bucket.name, CACHED_MAP, &now);
    return status == 0 && now.info.id != call->bucket.info.id ? KHO_ECOLLECTIONGONE : status;
}

void api_finish(struct s3_request *request)
{
    struct call *call = request->state;
    if (!call_check(call, bucket_recheck(call)) || !call_check(call, call_admit(call)))
        return;
    call->route->finish(call);

    /* A read may have waited, and have seen what was written after its authority had ended. */
    if (is_read(call->route) && call_check(call, call_admit(call)))
        request->expires_s = 0;
}
